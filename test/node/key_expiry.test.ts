/** Tests that the leader eventually deletes expired keys, even if its first attempt fails. */
import * as assert from 'uvu/assert';
import { compareKeys, type ScanRequest } from '../../src/foundation/record.ts';
import { expiryRowKey } from '../../src/kv/expiry.ts';
import type { CommandResult } from '../../src/kv/model/command.ts';
import { type DueKey, KeyExpiry, type KeyExpiryOptions } from '../../src/node/background/expiry.ts';

import { decodeCommand } from '../../src/wire/commands/command_codec.ts';
import { test } from '../support/suite.ts';

test('deletes an expired key once the alarm that blocked its deletion is cleared', async () => {
  const key = Uint8Array.of(1, 97);
  let row: Uint8Array | undefined = expiryRowKey(1_000, key);
  let nowMs = 2_000;
  const outcomes: CommandResult[] = [
    { type: 'failed', code: 'ALARM_CORRUPT', message: 'nodes differ', revision: 5 },
    { type: 'done', revision: 6 },
  ];
  let proposed = 0;
  const stateMachine = {
    revision: 5,
    get timeMs() {
      return nowMs;
    },
    alarms: { has: () => false },
  };
  const options = {
    engine: {
      scan: async ({ start, end }: ScanRequest) => {
        const rows = row === undefined ? [] : [row];
        const due = rows.filter((one) => compareKeys(one, start) >= 0 && (!end || compareKeys(one, end) < 0));
        return { records: due.map((key) => ({ key })), more: false };
      },
    },
    stateMachine,
    storeClock: { nowMs: () => nowMs },
    hasNoPeers: () => false,
    logs: { takeOver: async (due: DueKey[]) => due.map((one) => one.key) },
    propose: async (command: Uint8Array) => {
      proposed++;
      assert.equal(decodeCommand(command), { type: 'expire', keys: [key] });
      const outcome = outcomes.shift()!;
      if (outcome.type === 'done') row = undefined;
      return outcome;
    },
    warn: (message: string) => assert.unreachable(message),
  };
  const expiry = new KeyExpiry(options as unknown as KeyExpiryOptions);
  await expiry.run();
  nowMs = 3_000;
  await expiry.run();
  assert.is(proposed, 2);
  assert.is(row, undefined);
  await expiry.run();
  assert.is(proposed, 2, 'nothing is left to do');
});

test.run();

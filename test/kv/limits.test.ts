/**
 * Tests that apply takes a command's limits from constants and from its log entry, never from the local
 * node's settings.
 */

import * as assert from 'uvu/assert';
import type { KvError } from '../../src/foundation/errors.ts';
import { parseConfig } from '../../src/foundation/settings/config.ts';
import type { Command, CommandResult } from '../../src/kv/model/command.ts';
import {
  MAX_KEY_BYTES,
  MAX_SESSION_RESULTS,
  MAX_TXN_DEPTH,
  MAX_TXN_OPERATIONS,
  MAX_VALUE_BYTES,
  type StateMachineLimits,
} from '../../src/kv/model/limits.ts';
import { StateMachine } from '../../src/kv/state_machine.ts';
import { KEPT_RESULTS } from '../../src/wire/commands/result_codec.ts';
import { test } from '../support/suite.ts';
import { code, LIMITS, NO_ID, put, remove, txn, write } from './commands.ts';
import { PlainEngine } from './plain_engine.ts';

test('allows no configured limit above what the state machine can apply', () => {
  const bounds = {
    maxKeyBytes: MAX_KEY_BYTES,
    maxValueBytes: MAX_VALUE_BYTES,
    maxTxnOperations: MAX_TXN_OPERATIONS,
    maxTxnDepth: MAX_TXN_DEPTH,
    maxSessionResults: MAX_SESSION_RESULTS,
  };
  parseConfig({ limits: bounds });
  for (const [name, most] of Object.entries(bounds)) {
    const parse = (): unknown => parseConfig({ limits: { [name]: most + 1 } });
    assert.throws(parse, (error: KvError) => error.message.includes(`limits.${name}`));
  }
});

/** Applies the commands, one per entry, as in an old log whose entries record no limits. */
function replay(settings: StateMachineLimits, commands: readonly Command[]): CommandResult[] {
  const machine = new StateMachine({ results: KEPT_RESULTS, engine: new PlainEngine(), limits: settings });
  return commands.map((command, at) => machine.apply({ index: at + 1, term: 1, timeMs: 1_000 }, command));
}

const { limits: defaults } = parseConfig({});
const grant = (lease: bigint): Command => ({ type: 'leaseGrant', id: NO_ID, lease, ttlMs: 5_000 });

test('keeps sessions, leases and users when replaying old entries under lower limits', () => {
  const sessions = Array.from({ length: 20 }, (_, i) => i + 1);
  const users = sessions.map((n) => `user ${n}`);
  const commands = [
    ...sessions.map((): Command => ({ type: 'openSession' })),
    ...sessions.map((session) => write(put('a', ''), { session, sequence: 1, acknowledgedBelow: 1 })),
    ...sessions.map((n) => grant(BigInt(n))),
    ...sessions.map((n) => write(put(`k${n}`, '', { lease: BigInt(n) }))),
    ...users.map(
      (user): Command => ({ type: 'authChange', change: { type: 'userAdd', user, passwordHash: undefined } }),
    ),
  ];
  const expected = replay(defaults, commands);
  assert.equal([...new Set(expected.map(code))], ['fine']);
  assert.equal(replay({ ...LIMITS, minLeaseTtlMs: defaults.minLeaseTtlMs }, commands), expected);
});

test('applies the configured transaction limits when replaying entries that record no limits', () => {
  const leased = Array.from({ length: 6 }, (_, i) => put(`k${i}`, '', { lease: 1n }));
  const puts = Array.from({ length: 17 }, (_, i) => put(`k${i}`, ''));
  const commands = [grant(1n), txn(leased), txn(puts), write(remove('k', 'l'))];
  assert.equal(replay(LIMITS, commands).map(code), ['fine', 'LEASE_FULL', 'fine', 'REQUEST_TOO_LARGE']);
  assert.equal(replay(defaults, commands).map(code), ['fine', 'fine', 'fine', 'fine']);
});

test.run();

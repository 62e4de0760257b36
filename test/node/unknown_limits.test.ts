/** Tests the offline replay of entries that name no limits, as release 0.1.0 wrote them. */
import { writeFileSync } from 'node:fs';
import * as assert from 'uvu/assert';
import { offlineConfig } from '../../src/cli/config/setting_options.ts';
import { realPorts } from '../../src/foundation/real_ports.ts';
import { parseConfig } from '../../src/foundation/settings/config.ts';
import type { Command } from '../../src/kv/model/command.ts';
import { type OfflineConfig, OfflineStore } from '../../src/node/offline/offline_store.ts';
import { scanPrefix } from '../../src/node/offline/past_store.ts';
import { ENTRY_COMMAND } from '../../src/raft/types.ts';
import { MemoryDisk } from '../../src/storage/disk/memory_disk.ts';
import { encodeCommand } from '../../src/wire/commands/command_codec.ts';
import { EntryBuilder, encodeLimits } from '../../src/wire/commands/entry_codec.ts';
import { NO_ID, put, range, remove, txn, write } from '../kv/commands.ts';
import { rejects } from '../support/outcomes.ts';
import { temporaryDirectory } from '../support/processes.ts';
import { test } from '../support/suite.ts';

const UNKNOWN = parseConfig({});
const configuration = { voters: [], votersOutgoing: [], learners: [], members: [], lastId: 0 };
const grant = (ttlMs: number): Command => ({ type: 'leaseGrant', id: NO_ID, lease: 7n, ttlMs });
const DELETE_ALL = write(remove('a', 'z'));

/** Writes the keys a, b and c, replays `commands`, and counts the keys. */
async function keysAfter(
  config: OfflineConfig,
  commands: readonly (Command | Uint8Array)[],
): Promise<number> {
  const options = { disk: new MemoryDisk(), path: '/tree', ports: realPorts(), config, configuration };
  const store = await OfflineStore.open(options);
  try {
    const builder = new EntryBuilder();
    for (const command of [...['a', 'b', 'c'].map((name) => write(put(name, 'x'.repeat(600)))), ...commands])
      builder.add(command instanceof Uint8Array ? command : encodeCommand(command));
    await store.apply({ index: 1, term: 1, kind: ENTRY_COMMAND, data: builder.finish(1) });
    let count = 0;
    for await (const _ of scanPrefix(store, new Uint8Array(0))) count++;
    return count;
  } finally {
    await store.close();
  }
}

test('refuses to replay a command when its outcome depends on limits that are unknown', async () => {
  const leased = ['a', 'b'].map((name) => write(put(name, 'x', { lease: 7n })));
  const cases = [
    [DELETE_ALL],
    [txn([range('a'), range('b'), remove('c')])],
    [grant(5_000)],
    [grant(7_200_000), ...leased],
  ];
  for (const commands of cases)
    assert.match((await rejects(keysAfter(UNKNOWN, commands), 'CONFIG_INVALID')).message, '--config');
});

test('replays a command without settings when limits do not matter or its entry names them', async () => {
  assert.is(await keysAfter(UNKNOWN, [write(remove('a', 'b')), txn([remove('b'), put('d', 'x')])]), 2);
  assert.is(await keysAfter(UNKNOWN, [encodeLimits(UNKNOWN.limits), DELETE_ALL]), 0);
});

test('replays commands with the limits from a settings file or the environment', async () => {
  const file = `${temporaryDirectory()}/settings.json`;
  writeFileSync(file, '{}');
  assert.is(await keysAfter(await offlineConfig({ config: file }), [DELETE_ALL]), 0);
  await rejects(keysAfter(await offlineConfig({}), [DELETE_ALL]), 'CONFIG_INVALID');
  process.env['KVORUM_LIMITS_MAX_DELETE_RANGE_KEYS'] = '2';
  assert.is(await keysAfter(await offlineConfig({}), [DELETE_ALL]), 3);
});

test.run();

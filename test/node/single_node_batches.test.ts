/** Tests the fast path that executes several commands as one entry, which reader threads' writes take. */
import * as assert from 'uvu/assert';
import type { Operation } from '../../src/kv/model/command.ts';
import { storedKey, USER_SPACE_END } from '../../src/kv/model/keyspace.ts';
import { MemoryDisk } from '../../src/storage/disk/memory_disk.ts';
import { encodeCommand, encodePut } from '../../src/wire/commands/command_codec.ts';
import { NO_WRITE_ID } from '../../src/wire/commands/write_id.ts';
import { text } from '../bytes.ts';
import { failureOfSync } from '../outcomes.ts';
import { test } from '../suite.ts';
import { startSingleNode } from './single_node.ts';

const put = (key: string, value: string | Uint8Array) => encodePut(key, value, 0, 0, 0, 0);

function deleteFrom(key: string): Uint8Array {
  const operation: Operation = {
    type: 'delete',
    key: storedKey(Buffer.from(key)),
    end: USER_SPACE_END,
    prevKv: false,
  };
  return encodeCommand({ type: 'txn', id: NO_WRITE_ID, compares: [], success: [operation], failure: [] });
}

test('commands share one entry, run in order, and leave their bytes to the caller', async () => {
  const { node, store } = await startSingleNode(new MemoryDisk());
  const { revision, appliedIndex } = node.service.status();
  const commands = [
    put('a', '1'),
    put('b', 'x'.repeat(1_000)),
    put('a', '2'),
    put('c', '3'),
    deleteFrom('c'),
  ];
  const results = node.service.writeAllAtOnce(commands);
  for (const command of commands) command.fill(0);
  assert.equal(
    results?.map((result) => [result.type, result.revision - revision]),
    [
      ['put', 1],
      ['put', 2],
      ['put', 3],
      ['put', 4],
      ['txn', 5],
    ],
  );
  assert.is(node.service.status().appliedIndex, appliedIndex + 1);
  const entry = await store.getEntry('a');
  assert.equal([text(entry?.value), entry?.version], ['2', 2]);
  assert.is(text(await store.get('b')), 'x'.repeat(1_000));
  assert.is(await store.get('c'), undefined);
  await store.close();
});

test('a replay after a crash gives the same state, under the limits of the time of writing', async () => {
  const disk = new MemoryDisk();
  const { node } = await startSingleNode(disk, { limits: { maxDeleteRangeKeys: 2 } });
  const results = node.service.writeAllAtOnce([
    put('a', '1'),
    put('b', '2'),
    put('c', '3'),
    deleteFrom('a'),
    deleteFrom('c'),
  ]);
  assert.equal(
    results?.map(({ type }) => type),
    ['put', 'put', 'put', 'failed', 'txn'],
  );
  const { revision } = node.service.status();
  node.halt();
  disk.crash('none', () => 0);
  const again = await startSingleNode(disk);
  assert.is(again.node.service.status().revision, revision);
  assert.equal(
    (await again.store.range()).entries.map(({ key }) => text(key)),
    ['a', 'b'],
  );
  await again.store.close();
});

test('what the fast path cannot take has no effect', async () => {
  const { node, store } = await startSingleNode(new MemoryDisk(), { limits: { maxKeyBytes: 10 } });
  const { revision } = node.service.status();
  const large = new Uint8Array(200 * 1024);
  for (const second of [put('k'.repeat(11), 'v'), Uint8Array.of(1, 1), put('b', large)])
    assert.is(node.service.writeAllAtOnce([put('a', large), second]), undefined);
  assert.is(node.service.status().revision, revision);
  const queued = store.put('a', new Uint8Array(300 * 1024));
  assert.is(node.service.writeAllAtOnce([put('a', 'overtakes')]), undefined);
  assert.is((await queued).revision, revision + 1);
  await store.close();

  const synced = await startSingleNode(new MemoryDisk(), { storage: { durability: 'fsync' } });
  assert.is(synced.node.service.writeAllAtOnce([put('a', '1')]), undefined);
  await synced.store.close();
});

test('after a failed log write nothing is applied, and the outcome is called unknown', async () => {
  const disk = new MemoryDisk();
  const { node, store } = await startSingleNode(disk);
  const { revision } = await store.put('a', '1');
  disk.failWrite(1);
  const error = failureOfSync(() => node.service.writeAllAtOnce([put('a', '2'), put('b', '2')]));
  assert.equal([error.code, error.maybeApplied], ['UNAVAILABLE', true]);
  assert.is(node.service.status().revision, revision);
  await store.close();
});

test.run();

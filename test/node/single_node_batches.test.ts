/** Tests that a single node logs writes marked `moreFollow` as one entry, as reader threads send them. */

import * as assert from 'uvu/assert';
import type { Operation } from '../../src/kv/model/command.ts';
import { storedKey, USER_SPACE_END } from '../../src/kv/model/keyspace.ts';
import type { KvorumNode } from '../../src/node/node.ts';
import { MemoryDisk } from '../../src/storage/disk/memory_disk.ts';
import { encodeCommand, encodePut } from '../../src/wire/commands/command_codec.ts';
import { NO_WRITE_ID } from '../../src/wire/commands/operation_codec.ts';
import { text } from '../support/bytes.ts';
import { failureOf } from '../support/outcomes.ts';
import { test } from '../support/suite.ts';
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

function writeAll(node: KvorumNode, commands: readonly Uint8Array[]) {
  return commands.map(async (command, i) =>
    node.service.write(command, { moreFollow: i + 1 < commands.length }),
  );
}

test('batches commands into one log entry, applies them in order and copies their bytes', async () => {
  const { node, store } = await startSingleNode(new MemoryDisk());
  const { revision, appliedIndex } = node.service.status();
  const commands = [
    put('a', '1'),
    put('b', 'x'.repeat(1_000)),
    put('a', '2'),
    put('c', '3'),
    deleteFrom('c'),
  ];
  const results = await Promise.all(writeAll(node, commands));
  for (const command of commands) command.fill(0);
  assert.equal(
    results.map((result) => [result.type, result.revision - revision]),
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

test('replays the log to the same state after a crash, using the limits at the time of writing', async () => {
  const disk = new MemoryDisk();
  const { node } = await startSingleNode(disk, { limits: { maxDeleteRangeKeys: 2 } });
  const results = await Promise.all(
    writeAll(node, [put('a', '1'), put('b', '2'), put('c', '3'), deleteFrom('a'), deleteFrom('c')]),
  );
  assert.equal(
    results.map(({ type }) => type),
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

test('rejects only the invalid command when it is batched with valid ones', async () => {
  const { node, store } = await startSingleNode(new MemoryDisk(), { limits: { maxKeyBytes: 10 } });
  const { revision } = node.service.status();
  const [first, tooLong, malformed, last] = writeAll(node, [
    put('a', '1'),
    put('k'.repeat(11), 'v'),
    Uint8Array.of(1, 1),
    put('a', '2'),
  ]);
  const errors = await Promise.all([failureOf(tooLong!), failureOf(malformed!)]);
  assert.equal(
    errors.map(({ code }) => code),
    ['KEY_TOO_LARGE', 'PROTOCOL'],
  );
  assert.equal([(await first!).revision, (await last!).revision], [revision + 1, revision + 2]);
  await store.close();
});

test('applies writes in call order on a single node when an earlier write is queued', async () => {
  const { node, store } = await startSingleNode(new MemoryDisk());
  const { revision } = node.service.status();
  const queued = store.put('a', new Uint8Array(300 * 1024));
  const [later] = writeAll(node, [put('a', 'later')]);
  assert.is(node.service.status().revision, revision);
  assert.is((await queued).revision, revision + 1);
  assert.is((await later!).revision, revision + 2);
  await store.close();
});

test('applies nothing and reports an unknown outcome when the log write of a batch fails', async () => {
  const disk = new MemoryDisk();
  const { node, store } = await startSingleNode(disk);
  const { revision } = await store.put('a', '1');
  disk.failWrite(1);
  const errors = await Promise.all(
    writeAll(node, [put('a', '2'), put('b', '2')]).map((write) => failureOf(write)),
  );
  for (const error of errors) assert.equal([error.code, error.maybeApplied], ['UNAVAILABLE', true]);
  assert.is(node.service.status().revision, revision);
  await store.close();
});

test.run();

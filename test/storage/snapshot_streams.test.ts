/** Tests snapshots that are read from a pinned view and received without a file. */

import { buffer } from 'node:stream/consumers';
import * as assert from 'uvu/assert';
import { KvError } from '../../src/foundation/errors.ts';
import { ByteSemaphore } from '../../src/foundation/pacing/byte_semaphore.ts';
import { MemoryDisk } from '../../src/storage/disk/memory_disk.ts';
import { IncomingSnapshot } from '../../src/storage/snapshot/incoming_snapshot.ts';
import { OutgoingSnapshot } from '../../src/storage/snapshot/outgoing_snapshot.ts';
import { readNewestSnapshotState, removeSnapshotFiles } from '../../src/storage/snapshot/snapshot_files.ts';
import { SnapshotReader, verifyBlocks } from '../../src/storage/snapshot/snapshot_reader.ts';
import type { TreeSnapshot } from '../../src/storage/tree.ts';
import { codeOrMessageOf } from '../support/outcomes.ts';
import { test } from '../support/suite.ts';
import { turns } from '../support/waiting.ts';
import { plainRecord } from './record_model.ts';

const CHUNK_BYTES = 30_000;
const APPLIED = { index: 5, term: 3, state: Uint8Array.of(1) };
const RECORDS = Array.from({ length: 100 }, (_, i) =>
  plainRecord(`\u0001${100 + i}`, 1 + i, new Uint8Array(10_000).fill(i)),
);

async function pinned(reopens = true, memory = new ByteSemaphore(Number.POSITIVE_INFINITY)) {
  const tree = { views: new Set<TreeSnapshot>(), opened: 0, keepsDeleted: false, isDamaged: false };
  const errors: unknown[] = [];
  const open = (): TreeSnapshot => {
    const rest = [...RECORDS];
    const pageRecords = ++tree.opened;
    const view: TreeSnapshot = {
      applied: APPLIED,
      next: () =>
        tree.isDamaged ? Promise.reject(new KvError('CORRUPT', 'bad')) : rest.splice(0, pageRecords),
      release: () => void tree.views.delete(view),
      keepsDeletedFiles: () => tree.keepsDeleted,
      ...(reopens && { reopen: open }),
    };
    tree.views.add(view);
    return view;
  };
  const snapshot = await OutgoingSnapshot.pin(
    { snapshot: async () => open() },
    (error) => errors.push(error),
    memory,
  );
  await snapshot.measure();
  const sweep = (rounds: number, each: () => unknown = () => undefined): void => {
    for (let round = 0; round < rounds; round++) {
      each();
      snapshot.sweep(1_000, false);
    }
  };
  return { tree, snapshot, errors, sweep };
}

async function* chunksOf(source: Pick<OutgoingSnapshot, 'read'>, from = 0): AsyncGenerator<Uint8Array> {
  for (let at = from; ;) {
    const chunk = (await source.read(at, CHUNK_BYTES, 0))!;
    if (chunk.length === 0) return;
    at += chunk.length;
    yield chunk;
  }
}

test('gives each reader the same bytes from any offset, however the tree pages them', async () => {
  for (const reopens of [true, false]) {
    const { snapshot, tree } = await pinned(reopens);
    const whole = await buffer(chunksOf(snapshot));
    assert.is(whole.length, snapshot.sizeBytes);
    assert.ok(whole.equals(await buffer(chunksOf(snapshot.claim()))));
    await Promise.all(
      [700_001, 0, 1, 40_000].map(async (from) =>
        assert.ok(whole.subarray(from).equals(await buffer(chunksOf(snapshot, from))), `from ${from}`),
      ),
    );
    snapshot.drop();
    assert.is(tree.views.size, 0);
  }
});

test('unpins the tree when its last reader has finished, unless a peer reads it', async () => {
  for (const hasPeer of [false, true]) {
    const { snapshot, tree } = await pinned();
    const [one, other] = [snapshot.claim(), snapshot.claim()];
    if (hasPeer) snapshot.readNow(0, 10);
    one.release();
    assert.is((await other.read(0, 10))?.length, 10);
    other.release();
    assert.is(tree.views.size, hasPeer ? 1 : 0);
    assert.is(await other.read(0, 10), undefined);
  }
});

test('unpins the tree when its readers are idle', async () => {
  const { snapshot, tree, sweep } = await pinned();
  snapshot.claim();
  const reader = snapshot.claim();
  sweep(200, () => reader.read(0, 1));
  sweep(200, () => snapshot.readNow(100, 1));
  assert.not(snapshot.isDropped);
  sweep(61);
  assert.is(tree.views.size, 0);
});

test('expires by the time that has passed, however often it is swept', async () => {
  const { snapshot } = await pinned();
  for (let round = 0; round < 1_200; round++) snapshot.sweep(50, false);
  assert.not(snapshot.isDropped);
  snapshot.sweep(50, false);
  assert.ok(snapshot.isDropped);
});

test('keeps an offer that nobody takes only while it costs no disk space', async () => {
  const { snapshot, tree, sweep } = await pinned();
  sweep(200, () => snapshot.readNow(0, CHUNK_BYTES));
  assert.equal([tree.opened, snapshot.isDropped], [1, false]);
  tree.keepsDeleted = true;
  sweep(1, () => snapshot.readNow(0, CHUNK_BYTES));
  assert.ok(snapshot.isDropped);
});

test('drops a snapshot and reports it when a table turns out damaged', async () => {
  const { snapshot, tree, errors } = await pinned();
  tree.isDamaged = true;
  assert.is(await snapshot.read(1_000, 10, 0), undefined);
  assert.equal([errors.length, tree.views.size], [1, 0]);
});

test('ignores unordered and duplicate chunks, and rejects oversized ones', async () => {
  const { snapshot } = await pinned();
  const incoming = new IncomingSnapshot({ ...APPLIED, sizeBytes: snapshot.sizeBytes });
  const verified = SnapshotReader.start(incoming).then(verifyBlocks);
  assert.throws(() => incoming.add(snapshot.sizeBytes - 1, new Uint8Array(2)), /outside the snapshot/);
  for await (const chunk of chunksOf(snapshot)) {
    const at = incoming.receivedBytes;
    incoming.add(at + 1, chunk.subarray(1));
    incoming.add(at, chunk);
    incoming.add(at, chunk);
  }
  await verified;
});

test('holds back the sender while the reader is behind, and fails the reader when aborted', async () => {
  const chunk = new Uint8Array(1024 * 1024);
  const incoming = new IncomingSnapshot({ ...APPLIED, sizeBytes: 100 * chunk.length });
  const sent = (async () => {
    while (await incoming.wantsMore()) incoming.add(incoming.receivedBytes, chunk);
  })();
  await turns(2);
  assert.is(incoming.receivedBytes, 0);
  await incoming.bytesAt(0, 1);
  await turns(2);
  assert.is(incoming.receivedBytes, chunk.length);
  incoming.readAhead();
  await turns(2);
  assert.is(incoming.receivedBytes, 5 * chunk.length);
  incoming.abort('the test ends');
  await sent;
  assert.is(await codeOrMessageOf(incoming.bytesAt(1, 1)), 'CLOSED');
});

test('removes the files of older releases, and leaves those of a later release alone', async () => {
  const disk = new MemoryDisk();
  const bytes = await buffer(chunksOf((await pinned()).snapshot));
  const name = (index: number): string => `snapshot-${`${index}`.padStart(16, '0')}-${'0'.repeat(16)}.kvsnap`;
  await disk.makeDirectory('/s');
  for (const file of [name(1), name(2), name(5), `${name(6)}.tmp`, 'incoming-7-1-9'])
    await (await disk.open(`/s/${file}`, 'create')).write([bytes], 0);
  disk.damage(`/s/${name(1)}`, 30, 1);
  disk.damage(`/s/${name(2)}`, 8, 3);
  disk.damage(`/s/${name(2)}`, 33, 1);
  assert.equal(await readNewestSnapshotState(disk, '/s'), APPLIED);
  await removeSnapshotFiles(disk, '/s');
  assert.equal(await disk.list('/s'), [name(2)]);
});

test('opens no pass for a claim that is not read, or that is released while it waits', async () => {
  const { snapshot, tree } = await pinned(true, new ByteSemaphore(1));
  for (let unread = 0; unread < 70; unread++) snapshot.claim();
  const [first, last, ...leaving] = Array.from({ length: 70 }, () => snapshot.claim());
  const expected = await first!.read(500, 10);
  const openedBefore = tree.opened;
  const reads = leaving.map((claim) => claim.read(500, 10));
  const waiting = last!.read(500, 10);
  for (const claim of [first!, ...leaving]) claim.release();
  assert.equal([...new Set(await Promise.all(reads))], [undefined]);
  assert.equal([await waiting, tree.opened - openedBefore], [expected, 1]);
});

test('lends the pass of an idle claim to a waiting one, and ends the wait when dropped', async () => {
  const { snapshot, tree, sweep } = await pinned(true, new ByteSemaphore(1));
  const [first, second] = [snapshot.claim(), snapshot.claim()];
  const reads = [first.read(500, 10), second.read(500, 10)];
  const chunk = await reads[0];
  assert.is(chunk?.buffer.byteLength, 10, 'a chunk keeps no more of the pass alive');
  sweep(2);
  await turns(1);
  sweep(1);
  assert.equal(await reads[1], chunk);
  const resumed = first.read(500_000, 10);
  const expected = await second.read(500_000, 10);
  sweep(3);
  assert.equal([await resumed, expected?.length], [expected, 10]);
  const waiting = second.read(500_010, 10);
  snapshot.drop();
  assert.equal([await waiting, tree.views.size], [undefined, 0]);
});

test('serves the claims of all snapshots within their shared memory, or one at a time', async () => {
  for (const limitBytes of [1, 10e6]) {
    const memory = new ByteSemaphore(limitBytes);
    const all = [await pinned(true, memory), await pinned(true, memory)];
    const whole = await buffer(chunksOf(all[0]!.snapshot));
    const viewsBefore = all[0]!.tree.views.size + all[1]!.tree.views.size;
    let mostPasses = 0;
    const downloads = Array.from({ length: 12 }, async (_, at) => {
      const claim = all[at % 2]!.snapshot.claim();
      assert.ok(whole.equals(await buffer(chunksOf(claim))));
      mostPasses = Math.max(mostPasses, all[0]!.tree.views.size + all[1]!.tree.views.size - viewsBefore);
      claim.release();
    });
    await Promise.all(downloads);
    // A pass reads 2 MiB ahead.
    assert.ok(mostPasses <= Math.ceil(limitBytes / 2 ** 21), `${mostPasses} passes`);
    assert.is(memory.heldBytes, 0);
  }
});

test('lends the pass of an idle claim to one that waits for another snapshot', async () => {
  const memory = new ByteSemaphore(1);
  const [first, second] = [await pinned(true, memory), await pinned(true, memory)];
  const expected = await first.snapshot.claim().read(500, 10);
  const waiting = second.snapshot.claim().read(500, 10);
  for (let round = 0; round < 3; round++) for (const { sweep } of [second, first]) sweep(1);
  assert.equal(await waiting, expected);
});

test.run();

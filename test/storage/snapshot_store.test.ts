/** Tests a node's snapshot store: creation, chunked sending and receiving, and crash recovery. */

import * as assert from 'uvu/assert';
import type { KvError } from '../../src/foundation/errors.ts';
import { copyRecord, type StoredRecord } from '../../src/foundation/record.ts';
import { MemoryDisk } from '../../src/storage/disk/memory_disk.ts';
import { LOSS_RULES } from '../../src/storage/disk/memory_disk_nodes.ts';
import { SnapshotStore } from '../../src/storage/snapshot/snapshot_store.ts';
import type { TreeSnapshot } from '../../src/storage/tree.ts';
import { codeOrMessageOf } from '../outcomes.ts';
import { seeded } from '../seeded.ts';
import { test } from '../suite.ts';
import { turns } from '../waiting.ts';
import { formatRecords, plainRecord } from './record_model.ts';

const CHUNK_BYTES = 3_000;

function recordsFor(index: number): StoredRecord[] {
  return Array.from({ length: 40 }, (_, i) =>
    plainRecord(`\u0001${100 + i}`, index + i, new Uint8Array(500).fill(index)),
  );
}

function viewAt(index: number): TreeSnapshot {
  let rest = recordsFor(index);
  return {
    applied: { index, term: 3, state: Uint8Array.of(index) },
    next: () => {
      const page = rest.slice(0, 7);
      rest = rest.slice(7);
      return page;
    },
    release: () => {},
  };
}

const open = (disk: MemoryDisk): Promise<SnapshotStore> => SnapshotStore.open({ disk, path: '/snapshots' });

/** Reads the snapshot at `index` in chunks, as a sender does. */
function bytesOfSnapshot(store: SnapshotStore, index: number): Uint8Array {
  const parts: Uint8Array[] = [];
  for (let offset = 0; ; ) {
    const part = store.readSync(index, offset, CHUNK_BYTES);
    assert.ok(part);
    if (part.length === 0) return Buffer.concat(parts);
    parts.push(part);
    offset += part.length;
  }
}

/** Sends the chunks that `target` requests until it has `until` bytes. */
function send(
  target: SnapshotStore,
  key: { index: number; term: number; sizeBytes: number },
  bytes: Uint8Array,
  until = key.sizeBytes,
): void {
  let offset = target.receive(key, 0, new Uint8Array(0));
  while (offset < until) offset = target.receive(key, offset, bytes.subarray(offset, offset + CHUNK_BYTES));
}

async function sourceAt(
  index: number,
): Promise<{ key: { index: number; term: number; sizeBytes: number }; bytes: Uint8Array }> {
  const store = await open(new MemoryDisk());
  const { term, sizeBytes } = await store.create(viewAt(index));
  const bytes = bytesOfSnapshot(store, index);
  assert.is(bytes.length, sizeBytes);
  await store.close();
  return { key: { index, term, sizeBytes }, bytes };
}

test('creates a snapshot once and keeps it across a restart', async () => {
  const disk = new MemoryDisk();
  const store = await open(disk);
  assert.is(store.latest(), undefined);
  const made = await store.create(viewAt(5));
  assert.equal([made.index, made.term, made.state], [5, 3, Uint8Array.of(5)]);
  assert.is(await store.create(viewAt(5)), made);
  assert.is(store.readSync(6, 0, 10), undefined);
  await store.close();
  disk.crash('none', Math.random);
  const again = await open(disk);
  assert.is(again.latest()?.index, 5);
  const reader = await again.open(5);
  const records: StoredRecord[] = [];
  for await (const page of reader.records()) records.push(...page.map(copyRecord));
  assert.equal(formatRecords(records), formatRecords(recordsFor(5)));
  assert.is(await codeOrMessageOf(again.open(4)), 'NOT_FOUND');
  await again.close();
});

test('keeps an older snapshot only while it is being read, and bounds the number kept', async () => {
  const disk = new MemoryDisk();
  const store = await open(disk);
  await store.create(viewAt(1));
  const before = bytesOfSnapshot(store, 1);
  await Promise.all([store.create(viewAt(2)), store.create(viewAt(3))]);
  assert.is(store.latest()?.index, 3);
  assert.is(store.readSync(1, 0, 10), undefined, 'not read since 2 came');
  await store.create(viewAt(4));
  assert.is(store.readSync(3, 0, 10), undefined);
  for (let index = 5; index < 10; index++) {
    for (let older = 1; older < index; older++) store.readSync(older, 0, 10);
    await store.create(viewAt(index));
  }
  assert.equal((await disk.list('/snapshots')).length, 3);
  assert.ok(before.length > 0);
  await store.close();
  const again = await open(disk);
  assert.equal((await disk.list('/snapshots')).length, 1);
  await again.close();
});

test('ignores unordered, duplicate or oversized snapshot chunks and returns the next offset', async () => {
  const { key, bytes } = await sourceAt(8);
  const disk = new MemoryDisk();
  const store = await open(disk);
  assert.is(store.receive(key, 100, bytes.subarray(100, 200)), 0);
  assert.is(store.receive(key, 0, bytes.subarray(0, 100)), 100);
  assert.is(store.receive(key, 0, bytes.subarray(0, 100)), 100);
  assert.is(store.receive(key, 300, bytes.subarray(300, 400)), 100);
  assert.throws(() => store.receive(key, key.sizeBytes - 1, new Uint8Array(2)), /outside the snapshot/);
  assert.is(await codeOrMessageOf(store.finishIncoming()), 'INVALID_ARGUMENT');
  send(store, key, bytes);
  const file = await store.finishIncoming();
  assert.is(file.index, 8);
  assert.is(store.latest()?.index, 8);
  assert.equal(bytesOfSnapshot(store, 8), Buffer.from(bytes));
  assert.equal((await disk.list('/snapshots')).length, 1);
  assert.is(store.receive(key, 0, new Uint8Array(0)), 0, 'the next transfer begins anew');
  await store.close();
  assert.throws(() => store.receive(key, 0, new Uint8Array(0)), /closed/);
  assert.is(await codeOrMessageOf(store.create(viewAt(9))), 'CLOSED');
});

test('resumes a snapshot transfer after a restart, and starts over for another snapshot', async () => {
  const { key, bytes } = await sourceAt(8);
  const disk = new MemoryDisk();
  const store = await open(disk);
  send(store, key, bytes, CHUNK_BYTES * 3);
  await store.close();
  const again = await open(disk);
  assert.is(again.receive(key, 0, new Uint8Array(0)), CHUNK_BYTES * 3);
  const other = await sourceAt(9);
  assert.is(again.receive(other.key, 0, other.bytes.subarray(0, 10)), 10);
  assert.is(again.receive(key, 0, new Uint8Array(0)), 0, 'the first one is forgotten');
  send(again, key, bytes);
  assert.is((await again.finishIncoming()).index, 8);
  await again.close();
});

test('discards a corrupt snapshot transfer and accepts it when it is sent again', async () => {
  const { key, bytes } = await sourceAt(8);
  const store = await open(new MemoryDisk());
  const wrong = Uint8Array.from(bytes);
  wrong[5_000]! ^= 1;
  send(store, key, wrong);
  assert.is(await codeOrMessageOf(store.finishIncoming()), 'CORRUPT');
  send(store, { ...key, index: 7 }, bytes);
  assert.is(await codeOrMessageOf(store.finishIncoming()), 'CORRUPT', 'announced as another one');
  send(store, key, bytes);
  assert.is((await store.finishIncoming()).index, 8);
  await store.close();
});

test('rejects a snapshot or a chunk temporarily when the disk is full', async () => {
  const { key, bytes } = await sourceAt(8);
  const disk = new MemoryDisk({ capacityBytes: 5_000 });
  const store = await open(disk);
  assert.is(await codeOrMessageOf(store.create(viewAt(3))), 'NO_SPACE');
  send(store, key, bytes);
  assert.is(await codeOrMessageOf(store.finishIncoming()), 'NO_SPACE');
  assert.is(store.receive(key, 0, new Uint8Array(0)), 0);
  store.receive(key, 0, bytes.subarray(0, 20_000));
  while ((await disk.list('/snapshots')).length === 0) await new Promise((resolve) => setImmediate(resolve));
  await new Promise((resolve) => setImmediate(resolve));
  assert.throws(() => store.receive(key, 20_000, bytes.subarray(20_000, 20_001)), /no space/);
  disk.capacityBytes = 1_000_000;
  send(store, key, bytes);
  assert.is((await store.finishIncoming()).index, 8);
  await store.close();
});

test('bounds the buffered snapshot bytes when the disk is slow', async () => {
  let letGo = (): void => {};
  const slow = new Promise<void>((resolve) => {
    letGo = resolve;
  });
  const disk = new MemoryDisk({ delay: (operation) => (operation === 'write' ? slow : undefined) });
  const store = await open(disk);
  const key = { index: 1, term: 1, sizeBytes: 100 * 1024 * 1024 };
  const chunk = new Uint8Array(4 * 1024 * 1024);
  let wanted = 0;
  for (let i = 0; i < 10; i++) wanted = store.receive(key, wanted, chunk);
  assert.is(wanted, 16 * 1024 * 1024);
  letGo();
  await store.close();
});

test('keeps the complete old or new snapshot after a crash at any disk operation', async () => {
  const { key, bytes } = await sourceAt(8);
  for (const rule of LOSS_RULES) {
    for (let operation = 1; ; operation++) {
      const disk = new MemoryDisk();
      const store = await open(disk);
      await store.create(viewAt(2));
      disk.crashAt(operation);
      const work = async (): Promise<void> => {
        await store.create(viewAt(4));
        send(store, key, bytes);
        await store.finishIncoming();
      };
      const failed = (await codeOrMessageOf(work())) !== 'fine';
      disk.crash(rule, seeded(operation));
      const again = await open(disk);
      const latest = again.latest()!;
      assert.ok(
        [2, 4, 8].includes(latest.index) && (failed || latest.index === 8),
        `operation ${operation}, rule ${rule}`,
      );
      const reader = await again.open(latest.index);
      const records: StoredRecord[] = [];
      for await (const page of reader.records()) records.push(...page.map(copyRecord));
      assert.equal(formatRecords(records), formatRecords(recordsFor(latest.index)));
      if (latest.index < 8) {
        // The transfer can complete regardless of what arrived before the crash, though it may have to
        // restart.
        send(again, key, bytes);
        if ((await codeOrMessageOf(again.finishIncoming())) !== 'fine') {
          send(again, key, bytes);
          assert.is((await again.finishIncoming()).index, 8);
        }
      }
      await again.close();
      if (!failed) {
        assert.ok(operation > 10);
        break;
      }
    }
  }
});

test('discards a corrupt snapshot when it is requested a second time', async () => {
  const disk = new MemoryDisk();
  const store = await open(disk);
  const reasons: unknown[] = [];
  store.onDiscarded = (error) => reasons.push(error);
  const { path, index, sizeBytes } = await store.create(viewAt(7));
  const whole = bytesOfSnapshot(store, index);
  bytesOfSnapshot(store, index);
  await turns(100);
  assert.is(store.latest()?.index, 7, 'a whole one stays, however often it is asked for');

  disk.damage(path, sizeBytes >> 1, 4);
  for (let beginning = 0; beginning < 4 && store.latest() !== undefined; beginning++) {
    const bytes = bytesOfSnapshot(store, index);
    assert.is.not(Buffer.compare(bytes, whole), 0);
    await turns(100);
  }
  assert.is(store.latest(), undefined);
  assert.is(store.readSync(index, 0, 10), undefined);
  assert.is(reasons.length, 1);
  assert.is((reasons[0] as KvError).code, 'CORRUPT');
  assert.not(await disk.exists(path));
  const again = await store.create(viewAt(7));
  assert.is(again.index, 7);
  assert.is(Buffer.compare(bytesOfSnapshot(store, 7), whole), 0);
  await store.close();
});

test('deletes a snapshot when its last reader has finished', async () => {
  const disk = new MemoryDisk();
  const store = await open(disk);
  const names = (): Promise<string[]> => disk.list('/snapshots');
  await store.create(viewAt(5));
  const [one, other] = [store.claim(5)!, store.claim(5)!];
  assert.is(one.read(0, 10)?.length, 10);
  one.release();
  await turns(100);
  assert.is((await names()).length, 1);
  other.release();
  await turns(100);
  assert.equal(await names(), []);
  assert.is(store.latest(), undefined);
  assert.is(other.read(0, 10), undefined);

  await store.create(viewAt(6));
  const third = store.claim(6)!;
  store.readSync(6, 0, 10);
  third.release();
  await turns(100);
  assert.is((await names()).length, 1);
  await store.close();
});

test('deletes a snapshot whose readers are idle, and sooner when disk space is low', async () => {
  for (const [isShort, rounds] of [
    [false, 130],
    [true, 25],
  ] as const) {
    const disk = new MemoryDisk();
    const store = await open(disk);
    await store.create(viewAt(5));
    store.claim(5);
    const reader = store.claim(5)!;
    for (let round = 0; round < 200; round++) {
      store.sweep(isShort);
      assert.ok(reader.read(0, 1));
      if (round < 30) store.readSync(5, 0, 1);
    }
    assert.is(store.latest()?.index, 5);
    for (let round = 0; round < rounds; round++) store.sweep(isShort);
    await turns(100);
    assert.equal(await disk.list('/snapshots'), []);
    assert.is((await store.create(viewAt(5))).index, 5, 'it is made again when it is needed');
    await store.close();
  }
});

test('opens despite a corrupt snapshot, and leaves a snapshot of a later release alone', async () => {
  const disk = new MemoryDisk();
  let store = await open(disk);
  const { path } = await store.create(viewAt(5));
  await store.close();
  disk.damage(path, 30, 1);
  store = await open(disk);
  assert.is(store.latest(), undefined);
  assert.equal(await disk.list('/snapshots'), []);
  await store.close();
  disk.crash('all', () => 0);
  assert.equal(await disk.list('/snapshots'), [], 'nor is it back after a loss of power');
  store = await open(disk);
  await store.create(viewAt(6));
  await store.close();
  const [name] = await disk.list('/snapshots');
  // The checksum matches neither under the current format version nor under the other one.
  disk.damage(`/snapshots/${name}`, 8, 3);
  disk.damage(`/snapshots/${name}`, 33, 1);
  store = await open(disk);
  assert.is(store.latest(), undefined);
  assert.equal(await disk.list('/snapshots'), [name]);
  await store.close();
});

test('syncs a large snapshot in steps while it is created and while it is received', async () => {
  const megabytes = 20;
  const value = new Uint8Array(1024 * 1024);
  let pages = 0;
  const next = (): StoredRecord[] =>
    pages < megabytes ? [plainRecord(`\u0001${100 + pages++}`, 1, value)] : [];
  const syncsOf = (disk: MemoryDisk): number => disk.counts.get('sync') ?? 0;
  const [sourceDisk, targetDisk] = [new MemoryDisk(), new MemoryDisk()];
  const [source, target] = [await open(sourceDisk), await open(targetDisk)];
  const file = await source.create({ ...viewAt(5), next });
  for (let offset = 0; offset < file.sizeBytes; await turns(1))
    offset = target.receive(file, offset, source.readSync(5, offset, value.length)!);
  await target.finishIncoming();
  assert.equal(
    [sourceDisk, targetDisk].map((disk) => syncsOf(disk) >= megabytes / 4),
    [true, true],
  );
  await Promise.all([source.close(), target.close()]);
});

test.run();

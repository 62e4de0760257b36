/**
 * Tests restores of a snapshot of many blocks, from a file and from an archive's parts. They read it only
 * once, and so find most damage after they have begun to write.
 */
import { buffer } from 'node:stream/consumers';
import * as assert from 'uvu/assert';
import { ArchiveReader } from '../../src/backup/archive/archive_reader.ts';
import { encryptionKeyOf, type SealOptions } from '../../src/backup/archive/sealed_object.ts';
import { writeSnapshot } from '../../src/backup/archiver/snapshot_writer.ts';
import { KvError } from '../../src/foundation/errors.ts';
import { realPorts } from '../../src/foundation/real_ports.ts';
import { parseConfig } from '../../src/foundation/settings/config.ts';
import { restoreDirectory, restoreToPointInTime } from '../../src/node/offline/restore.ts';
import { MemoryDisk } from '../../src/storage/disk/memory_disk.ts';
import { type SnapshotChunks, saveSnapshot } from '../../src/storage/snapshot/portable_file.ts';
import { withTrailer } from '../../src/storage/snapshot/trailer.ts';
import { MemoryTarget } from '../backup/archive_lab.ts';
import { text } from '../support/bytes.ts';
import { rejects } from '../support/outcomes.ts';
import { seeded } from '../support/seeded.ts';
import { test } from '../support/suite.ts';
import { resealSnapshot } from '../system/bad_input/mutated/resealed.ts';
import { startSingleNode } from './single_node.ts';

const CHUNK_BYTES = 50_000;
const KEYS = Array.from({ length: 6_000 }, (_, i) => `key/${10_000 + i}`);
const isDeleted = (i: number): boolean => i % 7 === 0;
/** Every tenth is separated. */
const textOf = (i: number, round: number): string => `${round}/${i}`.padEnd(i % 10 === 1 ? 600 : 90, '.');
const CONTENT = KEYS.flatMap((key, i) => (isDeleted(i) ? [] : [`${key}=${textOf(i, 1)}`]));

const ports = realPorts();
const OPTIONS = {
  ports,
  config: parseConfig({ storage: { memtableSizeBytes: 1 << 20, preallocateBytes: 4096 } }),
  members: [{ id: 1, peerAddress: 'lone:0', clientAddress: 'lone:0' }],
  nodeId: 1,
  bumpRevision: 10,
  path: 'node',
};

/** Has two or three versions of each key, so that some keys span two blocks. */
async function takeSnapshot(): Promise<Buffer> {
  const { node, store } = await startSingleNode(new MemoryDisk());
  for (const round of [0, 1]) await Promise.all(KEYS.map((key, i) => store.put(key, textOf(i, round))));
  await Promise.all(KEYS.filter((_, i) => isDeleted(i)).map((key) => store.delete(key)));
  const bytes = await buffer((await node.service.snapshot()).chunks);
  await store.close();
  return bytes;
}

function chunked(bytes: Uint8Array, onChunk = (_at: number): void => undefined): SnapshotChunks {
  async function* chunks(): AsyncGenerator<Uint8Array> {
    for (let at = 0; at < bytes.length; at += CHUNK_BYTES) {
      onChunk(at);
      yield bytes.subarray(at, at + CHUNK_BYTES);
    }
  }
  return { sizeBytes: bytes.length, chunks: chunks() };
}

const plain = await takeSnapshot();
const whole = await buffer(withTrailer(chunked(plain).chunks));

function flipped(bytes: Uint8Array, at: number): Uint8Array<ArrayBuffer> {
  const copy = new Uint8Array(bytes);
  copy[at]! ^= 1;
  return copy;
}

const DAMAGED: Readonly<Record<string, Uint8Array>> = {
  'a bit in the header': flipped(whole, 20),
  'a bit in the first block': flipped(whole, 5_000),
  'a bit in the middle': flipped(whole, plain.length >> 1),
  'a bit in the footer': flipped(whole, plain.length - 10),
  'a bit in the digest': flipped(whole, whole.length - 1),
  'a changed value that only the digest reveals': Buffer.concat([
    resealSnapshot(flipped(plain, plain.indexOf('.'.repeat(50), plain.length >> 1))),
    whole.subarray(plain.length),
  ]),
  'no second half': whole.subarray(0, plain.length >> 1),
  'half a footer': whole.subarray(0, plain.length - 10),
  'half a digest': whole.subarray(0, -16),
};

function fromChunks(disk: MemoryDisk, snapshot: SnapshotChunks): Promise<unknown> {
  const entries = (async function* () {})();
  return restoreToPointInTime({ ...OPTIONS, disk }, { snapshot, entries, moment: {} });
}

async function fromFile(disk: MemoryDisk, bytes: Uint8Array): Promise<unknown> {
  const file = await disk.open('/backup', 'open');
  await file.truncate(0);
  await file.write([bytes], 0);
  await file.close();
  return restoreDirectory({ ...OPTIONS, disk, file: '/backup' });
}

async function contentOf(disk: MemoryDisk): Promise<string[]> {
  const { store } = await startSingleNode(disk);
  try {
    return await Array.fromAsync(
      store.scan({ prefix: '' }),
      ({ key, value }) => `${text(key)}=${text(value)}`,
    );
  } finally {
    await store.close();
  }
}

const SOURCES = {
  'a file': fromFile,
  chunks: (disk: MemoryDisk, bytes: Uint8Array) => fromChunks(disk, chunked(bytes)),
};

for (const [source, restore] of Object.entries(SOURCES))
  test(`leaves no directory when a snapshot from ${source} is damaged, and restores a sound one`, async () => {
    const disk = new MemoryDisk();
    for (const [damage, bytes] of Object.entries(DAMAGED)) {
      const { message } = await rejects(restore(disk, bytes), 'CORRUPT');
      assert.is(message.includes('SHA-256'), /the digest/.test(damage), `${damage}: ${message}`);
      assert.not(await disk.exists('node'), damage);
    }
    await restore(disk, whole);
    assert.equal(await contentOf(disk), CONTENT);
  });

test('saves no file when a snapshot arrives damaged', async () => {
  const disk = new MemoryDisk();
  for (const [damage, bytes] of Object.entries(DAMAGED)) {
    await rejects(saveSnapshot(disk, { path: '/saved', directory: '/', ...chunked(bytes) }), 'CORRUPT');
    assert.equal(await disk.list('/'), [], damage);
  }
});

test('starts no node and allows a retry when a restore is killed while it reads the snapshot', async () => {
  const disk = new MemoryDisk();
  const moments: MemoryDisk[] = [];
  await fromChunks(
    disk,
    chunked(whole, () => moments.push(disk.fork())),
  );
  const chosen = [moments[0]!, moments[moments.length >> 1]!, moments.at(-1)!];
  for (const [i, moment] of chosen.entries())
    for (const rule of ['all', 'none'] as const) {
      const killed = moment.fork();
      killed.crash(rule, seeded(i));
      assert.match((await rejects(contentOf(killed), 'CORRUPT')).message, 'restore');
      await fromChunks(killed, chunked(whole));
      assert.equal(await contentOf(killed), CONTENT);
    }
});

const { random } = ports;
const SEALS: Readonly<Record<string, SealOptions>> = {
  plain: { compress: false, random },
  'compressed and encrypted': { compress: true, key: encryptionKeyOf(new Uint8Array(32)), random },
};
const PLACE = {
  generation: '00000001-0123456789abcdef',
  leaseTerm: 1,
  confirm: async () => undefined,
  partBytes: 200_000,
};
const namesIn = (target: MemoryTarget, end: string): string[] =>
  [...target.objects.keys()].filter((name) => name.endsWith(end));

for (const [kind, seal] of Object.entries(SEALS))
  test(`restores ${kind} parts, and leaves no directory when one is damaged or lost`, async () => {
    const sound = new MemoryTarget();
    const snapshot = await writeSnapshot(sound, seal, chunked(whole), PLACE);
    const disk = new MemoryDisk();
    const restore = (target: MemoryTarget): Promise<unknown> =>
      fromChunks(disk, {
        sizeBytes: whole.length,
        chunks: new ArchiveReader(target, seal.key).snapshot(snapshot),
      });
    const parts = namesIn(sound, '.part');
    assert.ok(parts.length > 5);
    for (const name of [parts[0]!, parts[4]!, parts.at(-1)!]) {
      const target = new MemoryTarget(new Map(sound.objects));
      target.objects.set(name, { bytes: flipped(sound.objects.get(name)!.bytes, 70), modifiedMs: 0 });
      // The name lets a restore fall back to an older snapshot.
      assert.is((await rejects(restore(target), 'CORRUPT')).details['file'], name);
      target.objects.delete(name);
      assert.is((await rejects(restore(target), 'NOT_FOUND')).details['file'], name);
      assert.not(await disk.exists('node'), name);
    }
    await restore(sound);
    assert.equal(await contentOf(disk), CONTENT);
  });

test('lists no snapshot in an archive when it arrives damaged', async () => {
  for (const [damage, bytes] of Object.entries(DAMAGED)) {
    const target = new MemoryTarget();
    await rejects(writeSnapshot(target, SEALS['plain']!, chunked(bytes), PLACE), 'CORRUPT');
    assert.equal(namesIn(target, '.snapshot'), [], damage);
  }
});

test('lists no snapshot in an archive when storing any of its parts fails', async () => {
  const partCount = Math.ceil(whole.length / PLACE.partBytes);
  for (const failing of [0, 3, partCount - 1]) {
    const target = new MemoryTarget();
    let count = 0;
    target.beforePut = () => {
      if (count++ === failing) throw new KvError('NO_SPACE', 'the target is full');
    };
    await rejects(writeSnapshot(target, SEALS['plain']!, chunked(whole), PLACE), 'NO_SPACE');
    assert.equal([target.objects.size, count], [failing, failing + 1]);
  }
});

test.run();

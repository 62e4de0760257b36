/**
 * Tests a store that fills its own disk. History alone never keeps the disk full, and deletes recover space
 * for any value size.
 */
import * as assert from 'uvu/assert';
import { KvError } from '../../src/foundation/errors.ts';
import type { ConfigInput } from '../../src/foundation/settings/config.ts';
import { MemoryDisk } from '../../src/storage/disk/memory_disk.ts';
import { test } from '../support/suite.ts';
import { useVirtualTime } from '../support/virtual_time.ts';
import { sleep, until } from '../support/waiting.ts';
import { ClusterLab, type LabNode, WAIT_MS } from './cluster_lab.ts';

useVirtualTime();

const KIB = 1024;
const MIB = 1024 * KIB;
const DISK_BYTES = 24 * MIB;
const SPEEDUP = 20;
/**
 * Housekeeping truncates the log on a timer. A writer that fills the disk within one round is rejected early,
 * because the log and the tables both hold its data.
 */
const WRITE_BYTES_PER_MS = 32 * KIB;
/** Use the default sizes, which are too large for this disk. The store must scale them down itself. */
const CONFIG: ConfigInput = {
  storage: { memtableSizeBytes: 64 * MIB, segmentSizeBytes: 64 * MIB, preallocateBytes: 8 * MIB },
};

async function start(): Promise<{ lab: ClusterLab; node: LabNode; disk: MemoryDisk }> {
  const disk = new MemoryDisk({ capacityBytes: DISK_BYTES });
  const lab = await ClusterLab.start(1, CONFIG, new Map([[1, disk]]), SPEEDUP);
  return { lab, node: lab.node(1), disk };
}

/** Returns false if the call fails with NO_SPACE. */
async function isAccepted(call: Promise<unknown>): Promise<boolean> {
  try {
    await call;
    return true;
  } catch (error) {
    if (error instanceof KvError && error.code === 'NO_SPACE') return false;
    throw error;
  }
}

test('never fills the disk permanently when one key is overwritten repeatedly', async () => {
  const { lab, node } = await start();
  try {
    const value = new Uint8Array(512 * KIB);
    for (let i = 0; i < 100; i++)
      await until(
        () => isAccepted(node.store.put('key', value)),
        `put ${i} of ${(100 * value.length) / DISK_BYTES} disks`,
        WAIT_MS,
      );
    await until(() => node.node.service.status().health === 'ok', 'the store to be well', WAIT_MS);
  } finally {
    await lab.stop();
  }
});

for (const [valueBytes, keepEvery] of [
  [1 * KIB, 0],
  [100 * KIB, 0],
  [1024 * KIB, 0],
  [20 * KIB, 3],
] as const) {
  const what = keepEvery === 0 ? 'everything' : 'two keys of three';
  test(`frees a disk full of ${valueBytes / KIB} KiB values by deleting ${what}`, async () => {
    const { lab, node, disk } = await start();
    const { store } = node;
    try {
      const value = new Uint8Array(valueBytes);
      let count = 0;
      for (let refused = 0; refused < 3;) {
        const batch = Array.from({ length: Math.max(1, (64 * KIB) / valueBytes) }, () => count++);
        const results = await Promise.all(batch.map((i) => isAccepted(store.put(`key-${i}`, value))));
        if (!results.every((taken) => taken)) refused++;
        await sleep((batch.length * valueBytes) / WRITE_BYTES_PER_MS);
      }
      assert.ok(count * valueBytes > DISK_BYTES / 2, `${(count * valueBytes) / MIB} MiB were taken`);
      const fullBytes = disk.usedBytes();
      const doomed = Array.from({ length: count }, (_, i) => i).filter(
        (i) => keepEvery === 0 || i % keepEvery > 0,
      );
      while (doomed.length > 0) {
        const batch = doomed.splice(0, 64);
        const remove = (i: number): Promise<void> =>
          until(() => isAccepted(store.delete(`key-${i}`)), `delete ${i} of ${count}`, WAIT_MS);
        await Promise.all(batch.map(remove));
      }
      await until(() => isAccepted(store.put('after', value)), 'writes to go on', WAIT_MS);
      // History may use a third of the free space.
      const leftBytes = keepEvery === 0 ? fullBytes / 2 : (2 * fullBytes) / 3;
      await until(() => disk.usedBytes() < leftBytes, `the room to come back, from ${fullBytes} B`, WAIT_MS);
      if (keepEvery > 0) assert.is((await store.get('key-3'))?.length, valueBytes);
    } finally {
      await lab.stop();
    }
  });
}

test.run();

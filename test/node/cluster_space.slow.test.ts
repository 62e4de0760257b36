/**
 * Tests that a leader learns of its followers' full disks. condition/scenarios/space.txt has the rules, and
 * slow_node.slow.test.ts a full leader.
 */
import type { ConfigInput } from '../../src/foundation/settings/config.ts';
import type { MemoryDisk } from '../../src/storage/disk/memory_disk.ts';
import { codeOf } from '../support/outcomes.ts';
import { test } from '../support/suite.ts';
import { useVirtualTime } from '../support/virtual_time.ts';
import { until } from '../support/waiting.ts';
import { ClusterLab, putWithRetry } from './cluster_lab.ts';

useVirtualTime();

const KIB = 1024;
const MIB = 1024 * KIB;
const SPEEDUP = 20;
const CONFIG: ConfigInput = {
  storage: { memtableSizeBytes: MIB, segmentSizeBytes: 256 * KIB, tableSizeBytes: MIB },
  node: { requestTimeoutMs: 1_000 },
};
const VALUE = 'x'.repeat(40 * KIB);

/** Simulates another program using all free space except `leftBytes`. */
function limitFreeSpace(disk: MemoryDisk, leftBytes: number): void {
  disk.capacityBytes = disk.usedBytes() + leftBytes;
}

test('accepts only deletes while a majority of disks is full, even when the leader has space', async () => {
  const lab = await ClusterLab.start(3, CONFIG, new Map(), SPEEDUP);
  try {
    const leader = await lab.leader();
    for (let i = 0; i < 100; i++) await putWithRetry(lab, `key-${i}`, VALUE);
    const others = [...lab.disks].filter(([id]) => id !== leader.id).map(([, disk]) => disk);
    for (const disk of others) limitFreeSpace(disk, 2 * MIB);
    await until(
      async () => (await codeOf(leader.store.put('more', VALUE))) === 'NO_SPACE',
      'puts to be refused',
    );
    await until(async () => (await codeOf(leader.store.delete('key-1'))) === 'fine', 'a delete to be taken');
    for (const disk of others) disk.capacityBytes = Number.POSITIVE_INFINITY;
    await until(async () => (await codeOf(leader.store.put('more', VALUE))) === 'fine', 'puts to be taken');
  } finally {
    await lab.stop();
  }
});

test.run();

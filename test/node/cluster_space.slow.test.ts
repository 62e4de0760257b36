/**
 * Tests that a leader learns of its followers' full disks. condition/scenarios/space.txt has the rules, and
 * slow_node.slow.test.ts a full leader.
 */
import * as assert from 'uvu/assert';
import type { ConfigInput } from '../../src/foundation/settings/config.ts';
import type { MemoryDisk } from '../../src/storage/disk/memory_disk.ts';
import { codeOf } from '../support/outcomes.ts';
import { test } from '../support/suite.ts';
import { testPorts, useVirtualTime } from '../support/virtual_time.ts';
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
  await using lab = await ClusterLab.start(3, CONFIG, new Map(), SPEEDUP);
  const leader = await lab.leader();
  for (let i = 0; i < 100; i++) await putWithRetry(lab, `key-${i}`, VALUE);
  const others = [...lab.disks].filter(([id]) => id !== leader.id).map(([, disk]) => disk);
  for (const disk of others) limitFreeSpace(disk, 2 * MIB);
  // New keys, because the leader keeps the history of overwrites within the followers' space.
  let count = 0;
  await until(
    async () => (await codeOf(leader.store.put(`more-${count++}`, VALUE))) === 'NO_SPACE',
    'puts to be refused',
  );
  await until(async () => (await codeOf(leader.store.delete('key-1'))) === 'fine', 'a delete to be taken');
  for (const disk of others) disk.capacityBytes = Number.POSITIVE_INFINITY;
  await until(async () => (await codeOf(leader.store.put('more', VALUE))) === 'fine', 'puts to be taken');
});

test('catches up about as fast on a small disk as on a large one', async () => {
  await using lab = await ClusterLab.start(3, {}, new Map(), 1);
  const leader = await lab.leader();
  const { id } = lab.follower(leader);
  const catchUpMs = async (capacityBytes: number): Promise<number> => {
    await lab.stopNode(id);
    for (let i = 0; i < 250; i++) await leader.store.put(`key-${i}`, VALUE);
    lab.disks.get(id)!.capacityBytes = capacityBytes;
    const { log } = (await lab.startNode(id)).node.parts.replication;
    const before = log.lastIndex();
    await until(() => log.lastIndex() > before, 'the first append');
    const startMs = testPorts.clock.monotonicMs();
    await until(() => log.lastIndex() >= before + 250, 'the follower to catch up', 60_000);
    return testPorts.clock.monotonicMs() - startMs;
  };
  const [smallMs, largeMs] = [await catchUpMs(64 * MIB), await catchUpMs(Number.POSITIVE_INFINITY)];
  assert.ok(smallMs < largeMs + 500, `${smallMs} virtual ms, and ${largeMs} on the large disk`);
});

test.run();

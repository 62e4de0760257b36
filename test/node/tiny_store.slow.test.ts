/** Tests that a store of any size can delete after another program has taken all of its disk. */
import { randomBytes } from 'node:crypto';
import * as assert from 'uvu/assert';
import { MemoryDisk } from '../../src/storage/disk/memory_disk.ts';
import { codeOf } from '../support/outcomes.ts';
import { test } from '../support/suite.ts';
import { useVirtualTime } from '../support/virtual_time.ts';
import { sleep, until } from '../support/waiting.ts';
import { ClusterLab, health } from './cluster_lab.ts';

useVirtualTime({ turnMs: 1 });

const KIB = 1024;
const MIB = 1024 * KIB;
const DEFAULT_SIZES = { memtableSizeBytes: 64 * MIB, segmentSizeBytes: 64 * MIB, preallocateBytes: 8 * MIB };

for (const [nodes, durability, valueBytes, isFlushed] of [
  [1, 'fsync', 100, false],
  [1, 'os', 100, false],
  [1, 'fsync', 100 * KIB, false],
  [1, 'os', 100 * KIB, true],
  [1, 'fsync', 100 * KIB, true],
  [3, 'fsync', 100 * KIB, false],
] as const)
  test(`deletes values of ${valueBytes} bytes from a disk that another program has filled (${nodes}, ${durability}, flushed: ${isFlushed})`, async () => {
    const disks = Array.from({ length: nodes }, () => new MemoryDisk({ capacityBytes: 4096 * MIB }));
    const config = { storage: { ...DEFAULT_SIZES, durability } };
    await using lab = await ClusterLab.start(nodes, config, new Map(disks.map((disk, at) => [at + 1, disk])));
    const first = await lab.leader();
    for (let i = 0; i < 30; i++) await first.store.put(`k${i}`, randomBytes(valueBytes));
    await sleep(2_500);
    if (isFlushed) await first.store.maintenance.reclaim();
    for (const disk of disks) disk.capacityBytes = disk.usedBytes();
    await until(() => [...lab.nodes.values()].every((node) => health(node) === 'NO_SPACE'), 'full disks');
    const { store } = await lab.leader();
    assert.is(await codeOf(store.put('more', 'x')), 'NO_SPACE');
    for (let i = 0; i < 30; i++) {
      assert.is(await codeOf(store.delete(`k${i}`)), 'fine', `delete ${i}`);
      await sleep(100);
    }
    assert.is(await store.count({ prefix: 'k' }), 0);
    if (valueBytes <= KIB) return;
    await until(() => disks.every((disk) => disk.freeBytes() > 2 * MIB), 'the space of the values');
    await until(async () => (await codeOf(store.put('more', 'x'))) === 'fine', 'a put');
  });

test.run();

/**
 * Tests checkpoints and log truncation. The log must stay short under any workload, even after the disk was
 * temporarily full.
 */

import * as assert from 'uvu/assert';
import { followersNeedAfter } from '../../src/node/background/housekeeping.ts';
import type { Facts } from '../../src/node/condition/facts.ts';
import { codeOf } from '../support/outcomes.ts';
import { test } from '../support/suite.ts';
import { useVirtualTime } from '../support/virtual_time.ts';
import { until } from '../support/waiting.ts';
import { ClusterLab } from './cluster_lab.ts';

useVirtualTime();

const KIB = 1024;
const MIB = 1024 * KIB;
const SPEEDUP = 50;
const STORAGE = {
  checkpointLogBytes: MIB,
  logRetainBytes: 0,
  segmentSizeBytes: 256 * KIB,
  preallocateBytes: 32 * KIB,
};

async function logBytes(lab: ClusterLab): Promise<number> {
  const disk = lab.disks.get(1)!;
  const files = await disk.list('node-1/log');
  let bytes = 0;
  for (const file of files) bytes += (await disk.readFile(`node-1/log/${file}`)).length;
  return bytes;
}

test('keeps the Raft log short by flushing regularly when the store only grows', async () => {
  await using lab = await ClusterLab.start(1, { storage: STORAGE }, new Map(), SPEEDUP);
  const { store } = await lab.leader();
  const value = 'v'.repeat(40 * KIB);
  const flushed = new Set<string>();
  for (let i = 0; i < 600; i++) {
    await store.put(`insert/${i}`, value);
    if (i % 20 !== 0) continue;
    for (const table of await lab.disks.get(1)!.list('node-1/tree/tables')) flushed.add(table);
    await new Promise((resolve) => setImmediate(resolve));
  }
  assert.ok(flushed.size >= 3, `${flushed.size} tables of 24 MiB`);
  await until(async () => (await logBytes(lab)) < 4 * MIB, 'the log to be cut');
});

test('retries a flush when disk space becomes free, even without new writes', async () => {
  await using lab = await ClusterLab.start(1, { storage: STORAGE }, new Map(), SPEEDUP);
  const { store, node } = await lab.leader();
  const disk = lab.disks.get(1)!;
  const put = (i: number) => store.put(`k/${i}`, 'v'.repeat(30 * KIB));
  // These writes make a checkpoint due. Then another program takes the space that its table needs.
  await Promise.all(Array.from({ length: 40 }, (_, i) => put(i)));
  disk.capacityBytes = disk.usedBytes();
  await until(() => node.parts.storage.engine.noSpace, 'the flush to fail');
  let code = 'fine';
  for (let i = 40; i < 400 && code === 'fine'; i++) code = await codeOf(put(i));
  assert.is(code, 'NO_SPACE');
  const firstSegment = async (): Promise<string> => (await disk.list('node-1/log'))[0]!;
  const before = await firstSegment();
  disk.capacityBytes = Number.POSITIVE_INFINITY;
  await until(async () => (await firstSegment()) !== before, 'the log to be cut');
  await until(
    () =>
      store.put('again', '1').then(
        () => true,
        () => false,
      ),
    'writes to go on',
  );
});

test('retains log entries for a briefly silent follower, but not for a long-silent one', () => {
  const needed = (peer: object, isLeader = true) => {
    const peers = [
      { match: 40, silentMs: 0, ...peer },
      { match: 70, silentMs: 0 },
    ];
    return followersNeedAfter({ isLeader, peers } as unknown as Facts, 55);
  };
  assert.is(needed({ silentMs: 5_000 }), 40);
  assert.is(needed({ silentMs: 5_200 }), 70, 'silent for too long');
  assert.is(needed({ state: 'snapshot' }), 55, 'it will go on after the snapshot');
  assert.is(needed({}, false), undefined);
});

test.run();

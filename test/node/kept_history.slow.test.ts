/**
 * Tests that the history before a large delete survives restarts and leader changes for an hour. On these
 * small disks, the deleted data is more than history may otherwise take.
 */
import * as assert from 'uvu/assert';
import type { Store } from '../../src/client/types/store_types.ts';
import { MemoryDisk } from '../../src/storage/disk/memory_disk.ts';
import { codeOf } from '../support/outcomes.ts';
import { test } from '../support/suite.ts';
import { blockFor, useVirtualTime } from '../support/virtual_time.ts';
import { sleep, until } from '../support/waiting.ts';
import { ClusterLab } from './cluster_lab.ts';

useVirtualTime();

const MIB = 1024 * 1024;
const MINUTE_MS = 60_000;
const KEYS = 28;
const SPEEDUP = 20;
/** Many rounds of the leader's duties and of housekeeping. */
const SETTLE_MS = 200;

function start(count: number): Promise<ClusterLab> {
  const disk = (): MemoryDisk => new MemoryDisk({ capacityBytes: 48 * MIB });
  const disks = new Map(Array.from({ length: count }, (_, i) => [i + 1, disk()]));
  return ClusterLab.start(count, { storage: { tableSizeBytes: MIB } }, disks, SPEEDUP);
}

/** Writes 14 MiB under app/ and returns the last revision. */
async function fill(store: Store, lease?: bigint): Promise<number> {
  let revision = 0;
  for (let i = 0; i < KEYS; i++) {
    ({ revision } = await store.put(`app/${i}`, new Uint8Array(MIB / 2), { lease }));
    await sleep(10);
  }
  return revision;
}

async function countAfter(ms: number, lab: ClusterLab, revision: number): Promise<number> {
  blockFor(ms);
  await sleep(SETTLE_MS);
  return (await lab.leader()).store.count({ prefix: 'app/', revision });
}

const LOSSES: Record<string, (store: Store, lease: bigint) => Promise<unknown>> = {
  'a delete': (store) => store.deleteRange({ prefix: 'app/' }),
  'a revoked lease': (store, lease) => store.leases.revoke(lease),
  'overwrites with empty values': (store) =>
    store.batch(Array.from({ length: KEYS }, (_, i) => ({ type: 'put', key: `app/${i}`, value: '' }))),
};

for (const [name, lose] of Object.entries(LOSSES))
  test(`keeps the values lost to ${name} for an hour, also when the node restarts`, async () => {
    const lab = await start(1);
    try {
      const { store } = lab.node(1);
      const { id } = await store.leases.grant({ ttlMs: 600 * MINUTE_MS });
      const revision = await fill(store, id);
      assert.is(await countAfter(120 * MINUTE_MS, lab, revision), KEYS);
      await lose(store, id);
      assert.is(await countAfter(10 * MINUTE_MS, lab, revision), KEYS);
      await lab.stopNode(1);
      await lab.startNode(1);
      assert.is(await countAfter(45 * MINUTE_MS, lab, revision), KEYS);
    } finally {
      await lab.stop();
    }
  });

test('keeps deleted values when the leader changes, and frees them after the hour', async () => {
  const lab = await start(3);
  try {
    const leader = await lab.leader();
    const revision = await fill(leader.store);
    await leader.store.deleteRange({ prefix: 'app/' });
    await lab.stopNode(leader.id);
    assert.is(await countAfter(55 * MINUTE_MS, lab, revision), KEYS);
    blockFor(6 * MINUTE_MS);
    await sleep(SETTLE_MS);
    const { store } = await lab.leader();
    await until(async () => (await codeOf(store.get('app/0', { revision }))) === 'COMPACTED', 'compaction');
  } finally {
    await lab.stop();
  }
});

test.run();

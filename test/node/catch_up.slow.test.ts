/**
 * Tests that a returning follower catches up under full load, that other followers cannot slow the cluster
 * for long, and that leases outlive throttled and stalled writes.
 */

import * as assert from 'uvu/assert';
import type { ConfigInput } from '../../src/foundation/settings/config.ts';
import { MemoryDisk } from '../../src/storage/disk/memory_disk.ts';
import { test } from '../support/suite.ts';
import { useVirtualTime } from '../support/virtual_time.ts';
import { sleep, until } from '../support/waiting.ts';
import { ClusterLab, type LabNode } from './cluster_lab.ts';

useVirtualTime();

const KIB = 1024;
/** A round of housekeeping then takes 100 ms. */
const SPEEDUP = 10;
const ROUND_MS = 1_000 / SPEEDUP;
const CALLERS = 4;
const VALUE = 'v'.repeat(KIB);
const LINK_MS = 2;
/** With one append in flight, the delay of a link sets a follower's speed. */
const CONFIG: ConfigInput = { raft: { maxAppendBytes: 64 * KIB, maxInflightBytes: 64 * KIB } };

interface Loaded {
  readonly lab: ClusterLab;
  readonly leader: LabNode;
  readonly followerId: number;
  /** Returns the puts in that many rounds, as a share of the rate of a healthy cluster. */
  shareOver(rounds: number): Promise<number>;
  /** Limits the follower to about this share of the rate of a healthy cluster. */
  limitFollower(share: number): void;
}

async function underLoad(work: (loaded: Loaded) => Promise<void>): Promise<void> {
  const lab = await ClusterLab.start(3, CONFIG, new Map(), SPEEDUP);
  const leader = await lab.leader();
  const followerId = lab.follower(leader).id;
  for (const id of lab.nodes.keys())
    if (id !== leader.id) lab.network.setLink(leader.id, id, { delayMs: LINK_MS });
  let puts = 0;
  let isOver = false;
  const callers = Array.from({ length: CALLERS }, async (_, caller) => {
    for (; !isOver; puts++) await leader.store.put(`key/${caller}`, VALUE);
  });
  const rateOver = async (rounds: number): Promise<number> => {
    const before = puts;
    await sleep(rounds * ROUND_MS);
    return (puts - before) / (rounds * ROUND_MS);
  };
  try {
    const fullRate = await rateOver(15);
    await work({
      lab,
      leader,
      followerId,
      shareOver: async (rounds) => (await rateOver(rounds)) / fullRate,
      limitFollower: (share) =>
        lab.network.setLink(leader.id, followerId, { delayMs: 60 / (share * fullRate) }),
    });
  } finally {
    isOver = true;
    await Promise.all(callers).finally(() => lab.stop());
  }
}

test('slows writers until a returning follower is level, and no longer', () =>
  underLoad(async ({ lab, leader, followerId, shareOver, limitFollower }) => {
    await lab.stopNode(followerId);
    assert.ok((await shareOver(8)) > 0.9, 'a follower that is down slows nobody');
    limitFollower(0.8);
    const { raft } = (await lab.startNode(followerId)).node.parts.replication;
    const lag = (): number => leader.node.parts.replication.raft.commitIndex - raft.lastIndex;
    await until(() => lag() < 20, 'the follower to be level', 60 * ROUND_MS);
    await sleep(30 * ROUND_MS);
    assert.ok((await shareOver(10)) > 0.9, 'it is slower than the others, but no longer waited for');
  }));

test('does not slow writers for a follower that was never away', () =>
  underLoad(async ({ shareOver, limitFollower }) => {
    limitFollower(0.5);
    assert.ok((await shareOver(20)) > 0.9);
  }));

test('keeps a part of the write rate, and then all of it, when a returning follower is too slow', () =>
  underLoad(async ({ lab, followerId, shareOver, limitFollower }) => {
    await lab.stopNode(followerId);
    await sleep(5 * ROUND_MS);
    limitFollower(0.2);
    await lab.startNode(followerId);
    await sleep(10 * ROUND_MS);
    const share = await shareOver(10);
    assert.ok(share > 0.23 && share < 0.6, `share ${share}`);
    await sleep(25 * ROUND_MS);
    assert.ok((await shareOver(10)) > 0.9);
  }));

test('does not slow writers for a returning follower whose disk is full', () =>
  underLoad(async ({ lab, followerId, shareOver }) => {
    await lab.stopNode(followerId);
    await sleep(5 * ROUND_MS);
    await lab.startNode(followerId);
    lab.disks.get(followerId)!.capacityBytes = 0;
    await sleep(8 * ROUND_MS);
    assert.ok((await shareOver(10)) > 0.9);
  }));

test('keeps a lease alive while writes are stalled behind flushes', async () => {
  let flushes: Promise<void> | undefined;
  let callers: Promise<unknown> = Promise.resolve();
  let isOver = false;
  let release = (): void => undefined;
  const delay = (operation: string, path: string): Promise<void> | undefined =>
    operation !== 'read' && path.includes('/tree/') ? flushes : undefined;
  const lab = await ClusterLab.start(3, {}, new Map([1, 2, 3].map((id) => [id, new MemoryDisk({ delay })])));
  try {
    const { store, node } = await lab.leader();
    const lease = await store.leases.keepAlive((await store.leases.grant({ ttlMs: 2_000 })).id);
    flushes = new Promise((resolve) => {
      release = resolve;
    });
    let puts = 0;
    // Staggered, so that committed entries wait to be applied when the stall begins.
    const write = async (caller: number): Promise<void> => {
      await sleep(caller);
      while (!isOver) await store.put(`key/${puts++}`, 'v'.repeat(100 * KIB), { timeoutMs: 20_000 });
    };
    callers = Promise.all(Array.from({ length: 8 }, (_, caller) => write(caller)));
    await until(() => node.parts.storage.engine.stats().frozenMemtables >= 3, 'a stall');
    await sleep(1_000);
    const putsAtStall = puts;
    await sleep(3_000);
    assert.is(puts, putsAtStall, 'keep-alives let no writes through');
    assert.not.ok(lease.signal.aborted, 'the holder has lost the lease');
    isOver = true;
    release();
    await callers;
    await sleep(500);
    assert.equal(await store.leases.list(), [lease.id]);
    lease.close();
  } finally {
    isOver = true;
    release();
    await callers.finally(() => lab.stop());
  }
});

test.run();

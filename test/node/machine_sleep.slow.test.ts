/** Tests TTLs, leases and reads by time when a machine sleeps: its wall clock advances, and no other. */
import * as assert from 'uvu/assert';
import type { Store } from '../../src/client/types/store_types.ts';
import { writeChecksummedJson } from '../../src/node/directory/checksummed_json.ts';
import { SLEW } from '../../src/node/replication/store_clock.ts';
import { type ClockStatus, clockStatusOf } from '../../src/wire/messages/clock_status.ts';
import { text } from '../support/bytes.ts';
import { codeOf } from '../support/outcomes.ts';
import { test } from '../support/suite.ts';
import { blockFor, testPorts, useVirtualTime } from '../support/virtual_time.ts';
import { sleep, until } from '../support/waiting.ts';
import { ClusterLab, type LabNode } from './cluster_lab.ts';

useVirtualTime();

const HOUR_MS = 3_600_000;
const NIGHT_MS = 8 * HOUR_MS;
const ONE_HOUR = { ttlMs: HOUR_MS };

function scenario(title: string, count: number, use: (lab: ClusterLab, store: Store) => Promise<void>): void {
  test(title, async () => {
    const lab = await ClusterLab.start(count, {}, new Map(), 4);
    await use(lab, (await settled(lab)).store).finally(() => lab.stop());
  });
}

/** Returns the leader, once it has applied its log and expires leases. */
async function settled(lab: ClusterLab): Promise<LabNode> {
  const leader = await lab.leader();
  await leader.node.whenApplied(5_000);
  const graceEndMs = leader.ports.clock.monotonicMs() + 500;
  await until(() => leader.ports.clock.monotonicMs() > graceEndMs, 'the end of the grace period');
  return leader;
}

function setWallClocks(lab: ClusterLab, offsetMs: number): void {
  for (const { ports } of lab.nodes.values()) ports.wallOffsetMs = offsetMs;
}

async function crashAndStart(lab: ClusterLab, offsetMs: number, ids = [...lab.nodes.keys()]): Promise<Store> {
  for (const id of [...lab.nodes.keys()]) lab.crash(id);
  for (const id of ids) await lab.startNode(id, offsetMs);
  return (await settled(lab)).store;
}

const clockOf = ({ node }: LabNode): ClockStatus => clockStatusOf(node.service.status())!;
const has = async (store: Store, key: string): Promise<boolean> => (await store.get(key)) !== undefined;

const SEES_KEY: Record<string, (store: Store, key: string) => Promise<boolean>> = {
  get: has,
  getEntry: async (store, key) => (await store.getEntry(key)) !== undefined,
  count: async (store, key) => (await store.count({ prefix: key })) > 0,
  txn: async (store, key) => (await store.txn({ compare: [{ key, exists: true }], then: [] })).succeeded,
};

for (const [call, sees] of Object.entries(SEES_KEY))
  for (const key of ['timed', 'leased'])
    scenario(`hides an expired ${key} key from the first ${call} after a sleep`, 1, async (lab, store) => {
      await store.put('timed', 'x', ONE_HOUR);
      await store.put('leased', 'x', { lease: (await store.leases.grant(ONE_HOUR)).id });
      await store.put('lasting', 'x', { ttlMs: NIGHT_MS + HOUR_MS });
      setWallClocks(lab, NIGHT_MS);
      assert.not(await sees(store, key));
      assert.ok(await has(store, 'lasting'));
    });

scenario('does not renew a lease that ran out during a sleep', 1, async (lab, store) => {
  const { id } = await store.leases.grant(ONE_HOUR);
  setWallClocks(lab, NIGHT_MS);
  assert.is(await codeOf(store.leases.keepAlive(id)), 'LEASE_NOT_FOUND');
});

scenario('reports a lock as lost right after a sleep', 1, async (lab, store) => {
  const lock = await store.lock('job');
  setWallClocks(lab, NIGHT_MS);
  assert.ok(lock.signal.aborted);
});

scenario('finishes a write when the node stops right after a sleep', 1, async (lab, store) => {
  for (let at = 0; at < 3; at++) await store.put(`old/${at}`, 'x', ONE_HOUR);
  setWallClocks(lab, NIGHT_MS);
  const written = codeOf(store.deleteRange({ prefix: 'old/' }));
  await lab.stopNode(1);
  assert.is(await written, 'fine');
});

scenario('follows the wall clock when the sole voter has a learner', 1, async (lab, store) => {
  const learner = await lab.join(lab.node(1));
  await store.put('old', 'x', ONE_HOUR);
  setWallClocks(lab, NIGHT_MS);
  assert.not(await has(store, 'old'));
  await until(() => !clockOf(learner).isOff, 'the learner to follow');
});

scenario('reads at times before, during and after a sleep', 1, async (lab, store) => {
  const { clock } = lab.node(1).ports;
  await store.put('key', 'before');
  const beforeMs = clock.wallMs() + 10;
  setWallClocks(lab, NIGHT_MS);
  await store.put('key', 'after');
  const read = async (atTimeMs: number) => text(await store.get('key', { atTimeMs }));
  assert.equal(
    [await read(beforeMs), await read(beforeMs + HOUR_MS), await read(clock.wallMs() + 10)],
    ['before', 'before', 'after'],
  );
});

for (const count of [1, 3])
  scenario(
    `keeps TTLs from after a sleep when ${count} of ${count} nodes crash at once`,
    count,
    async (lab, store) => {
      const { id: leader } = await lab.leader();
      setWallClocks(lab, NIGHT_MS);
      const lease = await store.leases.grant(ONE_HOUR);
      await store.put('new', 'x', ONE_HOUR);
      // The old leader stays down, so the followers must have saved the lag too.
      const ids = count === 1 ? [1] : [1, 2, 3].filter((id) => id !== leader);
      for (let restarts = 0; restarts < 2; restarts++) {
        const again = await crashAndStart(lab, NIGHT_MS, ids);
        assert.ok(await has(again, 'new'));
        assert.ok(((await again.leases.timeToLive(lease.id))?.remainingMs ?? 0) > 0.99 * HOUR_MS);
      }
      const later = await crashAndStart(lab, NIGHT_MS + 2 * HOUR_MS, ids);
      assert.not(await has(later, 'new'), 'downtime counts');
    },
  );

// A lag also arises without a sleep: a new leader continues from a time that reached it late.
for (const lags of [[8], [50], [400], [1_900], [2_500, 3_300], [1_500, 300], [NIGHT_MS, NIGHT_MS + 900]])
  scenario(`keeps a lag of ${lags.join(' and then ')} ms when all nodes crash`, 3, async (lab, store) => {
    const { id: leader } = await lab.leader();
    for (const lagMs of lags) {
      setWallClocks(lab, lagMs);
      await store.put('new', 'x', ONE_HOUR);
    }
    const { timeMs } = clockOf(lab.node(leader));
    const startMs = testPorts.clock.monotonicMs();
    const followers = [1, 2, 3].filter((id) => id !== leader);
    await crashAndStart(lab, lags.at(-1)!, followers);
    const passedMs = testPorts.clock.monotonicMs() - startMs;
    const gainMs = clockOf(await lab.leader()).timeMs - timeMs - passedMs;
    assert.ok(gainMs <= SLEW * passedMs + 1, `the store clock gained ${gainMs} ms in ${passedMs} ms`);
    assert.ok(gainMs > -50 - Math.min(1_000, lags.at(-1)! / 4), `the store clock lost ${-gainMs} ms`);
  });

scenario(
  'drops a small lag after a restart without TTLs, and ignores a later jump',
  3,
  async (lab, store) => {
    setWallClocks(lab, 900);
    await store.put('lasting', 'x');
    await crashAndStart(lab, 900);
    const leader = await lab.leader();
    assert.ok(Math.abs(clockOf(leader).offsetMs) < 5);
    setWallClocks(lab, NIGHT_MS);
    await sleep(10_000);
    assert.ok(clockOf(leader).offsetMs < -0.99 * NIGHT_MS);
  },
);

scenario('ignores a jump of the wall clocks once a resumed lag has slewed away', 3, async (lab, store) => {
  setWallClocks(lab, 30);
  await store.put('new', 'x', ONE_HOUR);
  const again = await crashAndStart(lab, 30);
  await sleep(15_000);
  setWallClocks(lab, NIGHT_MS);
  await again.delete('new');
  await sleep(10_000);
  assert.ok(clockOf(await lab.leader()).offsetMs < -0.99 * NIGHT_MS);
});

scenario('drops the lag of a restarted cluster when its last TTL has ended', 3, async (lab, store) => {
  setWallClocks(lab, NIGHT_MS);
  await store.put('new', 'x', ONE_HOUR);
  const again = await crashAndStart(lab, NIGHT_MS);
  const leader = await lab.leader();
  assert.ok(clockOf(leader).offsetMs < -0.99 * NIGHT_MS);
  await again.delete('new');
  await until(() => [...lab.nodes.values()].every((one) => !clockOf(one).isOff), 'the clocks to agree');
});

scenario('keeps TTLs when release 0.3.0 has left a lagging store clock', 1, async (lab, store) => {
  await store.put('new', 'x', ONE_HOUR);
  await lab.stopNode(1);
  const record = { formatVersion: 1, isOff: true, reliableFromMs: 0 };
  await writeChecksummedJson(lab.disks.get(1)!, 'node-1', 'clock.json', record);
  assert.ok(await has(await crashAndStart(lab, NIGHT_MS, [1]), 'new'));
  const again = await crashAndStart(lab, NIGHT_MS);
  assert.ok(await has(again, 'new'));
  setWallClocks(lab, 2 * NIGHT_MS);
  assert.not(await has(again, 'new'), 'the next sleep counts');
});

scenario('goes back with a corrected wall clock when nothing was written', 1, async (lab, store) => {
  await store.put('lasting', 'x', { ttlMs: 2 * NIGHT_MS });
  setWallClocks(lab, NIGHT_MS);
  assert.is(await store.count(), 1);
  assert.not(clockOf(lab.node(1)).isOff);
  setWallClocks(lab, 0);
  await store.put('key', 'x');
  assert.not(clockOf(lab.node(1)).isOff);
});

scenario(
  'keeps the length of TTLs when a wall clock that dated writes is corrected',
  1,
  async (lab, store) => {
    setWallClocks(lab, NIGHT_MS);
    await store.put('during', 'x', { ttlMs: 2 * HOUR_MS });
    setWallClocks(lab, 0);
    await store.put('after', 'x', ONE_HOUR);
    const again = await crashAndStart(lab, 0);
    assert.ok(await has(again, 'after'));
    const atTimeMs = lab.node(1).ports.clock.wallMs();
    assert.is(await codeOf(again.get('after', { atTimeMs })), 'INVALID_ARGUMENT');
    blockFor(1.1 * HOUR_MS);
    assert.equal([await has(again, 'after'), await has(again, 'during')], [false, true]);
  },
);

scenario('confirms a sequential read with a quorum when a follower has slept', 3, async (lab, store) => {
  const follower = lab.follower(await lab.leader());
  lab.sleep(follower.id);
  await store.put('key', 'new');
  follower.ports.wallOffsetMs = NIGHT_MS;
  const read = follower.store.get('key', { level: 'sequential' });
  lab.wake(follower.id, 'timers');
  assert.is(text(await read), 'new');
});

test.run();

/** Tests nodes that work, but slowly: the others serve without them, and only if the others are faster. */

import * as assert from 'uvu/assert';
import {
  decodeResponse,
  encodeJson,
  encodeRequest,
  FRAME_RESPONSE,
  PEER_STATUS,
} from '../../src/wire/peer_codec.ts';
import { codeOf } from '../support/outcomes.ts';
import { test } from '../support/suite.ts';
import { testPorts, useVirtualTime } from '../support/virtual_time.ts';
import { sleep, until } from '../support/waiting.ts';
import { ClusterLab, health, type LabNode } from './cluster_lab.ts';
import { HangingDisk } from './hanging_disk.ts';

useVirtualTime({ turnMs: 2 });

const GRACE_MS = 15_000;
const nowMs = (): number => testPorts.clock.monotonicMs();
const statusOf = ({ node }: LabNode) => node.service.status();

async function withCluster(work: (lab: ClusterLab, leader: LabNode, disks: HangingDisk[]) => Promise<void>) {
  const disks = [1, 2, 3].map(() => new HangingDisk());
  const raft = { tickMs: 50, electionTicks: 20 };
  await using lab = await ClusterLab.start(3, { raft }, new Map(disks.map(({ disk }, i) => [i + 1, disk])));
  await work(lab, await lab.leader(), disks);
}

/** Writes through a node for a while, and returns the longest time that a write took, or Infinity. */
async function writeFor({ store }: LabNode, ms: number, value = 'value', pauseMs = 200): Promise<number> {
  let longestMs = 0;
  for (const endMs = nowMs() + ms; nowMs() < endMs; await sleep(pauseMs)) {
    const startMs = nowMs();
    const tookMs = await store.put('key', value).then(
      () => nowMs() - startMs,
      () => Number.POSITIVE_INFINITY,
    );
    longestMs = Math.max(longestMs, tookMs);
  }
  return longestMs;
}

for (const syncMs of [80, 1_200, 2_900])
  test(`replaces a leader whose syncs take ${syncMs} ms, and lets it lead again once they are quick`, () =>
    withCluster(async (lab, leader, disks) => {
      const follower = lab.follower(leader);
      await writeFor(follower, 11_000);
      disks[leader.id - 1]!.slowDown(/^sync/, syncMs);
      await writeFor(follower, GRACE_MS);
      const { term } = statusOf(follower);
      assert.ok((await writeFor(follower, 12_000)) < 50);
      assert.match(health(leader), syncMs < 1_000 ? /^SLOW$/ : /^(SLOW|DISK_STALLED)$/);
      assert.equal([health(follower), statusOf(follower).term], ['ok', term]);
      assert.is(await codeOf((await lab.leader()).node.service.moveLeader(leader.id)), 'MEMBER_UNAVAILABLE');
      disks[leader.id - 1]!.release();
      await writeFor(follower, GRACE_MS);
      assert.is(health(leader), 'ok');
      assert.is(await (await lab.leader()).node.service.moveLeader(leader.id), leader.id);
    }));

for (const syncMs of [80, 1_200])
  test(`keeps the leader when the syncs of all nodes take ${syncMs} ms`, () =>
    withCluster(async (lab, leader, disks) => {
      const { term } = statusOf(leader);
      await writeFor(leader, 11_000);
      for (const disk of disks) disk.slowDown(/^sync/, syncMs);
      await writeFor(leader, GRACE_MS);
      assert.equal([statusOf(leader).role, statusOf(leader).term], ['leader', term]);
      assert.equal([...lab.nodes.values()].map(health), ['ok', 'ok', 'ok']);
    }));

test('keeps a leader that has one slow sync now and then', () =>
  withCluster(async (_lab, leader, disks) => {
    const { term } = statusOf(leader);
    for (let hiccup = 0; hiccup < 4; hiccup++) {
      disks[leader.id - 1]!.slowDown(/^sync/, 2_000);
      await Promise.all([
        leader.store.put('key', 'value'),
        sleep(100).then(() => disks[leader.id - 1]!.release()),
      ]);
      await writeFor(leader, 4_000);
    }
    assert.equal([health(leader), statusOf(leader).term], ['ok', term]);
  }));

for (const periodMs of [110, 500])
  test(`replaces a leader whose process runs for only a tenth of every ${periodMs} ms`, () =>
    withCluster(async (lab, leader) => {
      const follower = lab.follower(leader);
      const throttle = testPorts.timers.every(periodMs, () => {
        lab.sleep(leader.id);
        testPorts.timers.after(0.9 * periodMs, () => lab.wake(leader.id, 'timers'));
      });
      try {
        await writeFor(follower, GRACE_MS);
        assert.ok((await writeFor(follower, 10_000)) < 50);
        assert.is(health(leader), 'SLOW');
      } finally {
        throttle.cancel();
      }
    }));

test('refuses no write for space when another program fills the disk of the leader', () =>
  withCluster(async (lab, leader, disks) => {
    const follower = lab.follower(leader);
    await writeFor(follower, 2_000);
    const filling = testPorts.timers.every(50, () => disks[leader.id - 1]!.disk.takeSpace());
    const codes = new Set<string>();
    for (const endMs = nowMs() + 8_000; nowMs() < endMs; await sleep(20))
      codes.add(await codeOf(follower.store.put('key', 'value')));
    filling.cancel();
    assert.is.not(statusOf(follower).leader, leader.id);
    assert.not(codes.has('NO_SPACE'), String([...codes]));
  }));

/** Gives the links from some nodes a delay and a rate, of which the first `burstBytes` pass at once. */
function limitLinks(
  { network }: ClusterLab,
  ids: number[],
  bytesPerS: number,
  burstBytes: number,
  delayMs = 0,
) {
  const transmit = network.transmit.bind(network);
  const links = new Map<string, { freeAtMs: number; sent: Promise<void> }>();
  network.transmit = (from, target, payload) => {
    if (!ids.includes(from.id)) return transmit(from, target, payload);
    const link = links.get(`${from.id}>${target.id}`) ?? { freeAtMs: 0, sent: Promise.resolve() };
    links.set(`${from.id}>${target.id}`, link);
    if (link.freeAtMs > nowMs() + 30_000) return false;
    const earliestMs = nowMs() - (1_000 * burstBytes) / bytesPerS;
    link.freeAtMs = Math.max(link.freeAtMs, earliestMs) + (1_000 * payload.length) / bytesPerS;
    const dueMs = Math.max(link.freeAtMs, nowMs()) + delayMs;
    link.sent = link.sent.then(async () => {
      if (dueMs > nowMs() && !target.isClosed) await sleep(dueMs - nowMs());
      transmit(from, target, payload);
    });
    return true;
  };
}

const LARGE = 'v'.repeat(40_000);

test('keeps a distant leader', () =>
  withCluster(async (lab, leader) => {
    const { term } = statusOf(leader);
    limitLinks(lab, [leader.id], Number.MAX_SAFE_INTEGER, 0, 300);
    assert.ok((await writeFor(lab.follower(leader), GRACE_MS)) < 2_000);
    assert.equal([health(leader), statusOf(leader).role, statusOf(leader).term], ['ok', 'leader', term]);
  }));

test('rejects unknown queries of any size, and keeps serving', () =>
  withCluster(async (lab, leader) => {
    const { id } = lab.follower(leader);
    const transport = lab.network.transportAt(id, `memory:${id}`)!;
    const transmit = lab.network.transmit.bind(lab.network);
    const codes: string[] = [];
    lab.network.transmit = (from, target, payload) => {
      const response = payload[0] === FRAME_RESPONSE ? decodeResponse(payload) : undefined;
      if (response?.id === 1) codes.push(response.ok ? 'fine' : response.error.code);
      return transmit(from, target, payload);
    };
    const complaint = { id, priority: 1, tripMs: 300, probeMs: 1, probeBytes: 1024 * 1024 };
    for (const link of ['', '.'.repeat(1024 * 1024), complaint])
      transport.send(
        leader.id,
        encodeRequest({ id: 1, operation: PEER_STATUS, timeoutMs: 30_000, body: encodeJson({ link }) }),
      );
    await until(() => codes.length === 3, 'the answers');
    assert.equal(codes, ['PROTOCOL', 'PROTOCOL', 'PROTOCOL']);
    assert.ok((await writeFor(lab.node(id), 1_000)) < 50);
  }));

for (const burstBytes of [0, 64_000])
  test(`keeps the leader when all links are slow, with bursts of ${burstBytes} bytes`, () =>
    withCluster(async (lab, leader) => {
      const { term } = statusOf(leader);
      limitLinks(lab, [1, 2, 3], 100_000, burstBytes);
      await writeFor(leader, 2 * GRACE_MS, LARGE, 10);
      assert.equal([health(leader), statusOf(leader).term], ['ok', term]);
    }));

test('reports a follower whose link is so slow that it keeps losing its leader', () =>
  withCluster(async (lab, leader) => {
    const follower = lab.follower(leader);
    // A follower that is still being probed gets all entries in one message, and never hears its leader
    // again.
    await writeFor(follower, 1_000);
    const transmit = lab.network.transmit.bind(lab.network);
    limitLinks(lab, [leader.id], 15_000, 0);
    const limited = lab.network.transmit;
    lab.network.transmit = (from, target, payload) =>
      (target.id === follower.id ? limited : transmit)(from, target, payload);
    await writeFor(leader, GRACE_MS, LARGE);
    for (let sample = 0; sample < 20; sample++) {
      assert.is(health(follower), 'BEHIND', `sample ${sample}`);
      await writeFor(leader, 200, LARGE);
    }
  }));

test('reports no stall when entries that had to wait for the log are not sent again', () =>
  withCluster(async (lab, leader, disks) => {
    const follower = lab.follower(leader);
    // On a small disk, the log takes only entries for which it has zeros.
    lab.disks.get(follower.id)!.capacityBytes = 64 * 1024 * 1024;
    await writeFor(leader, 2_000, LARGE);
    disks[follower.id - 1]!.hang();
    const { readyLoop } = follower.node.parts.replication;
    for (let puts = 0; readyLoop.awaitedSpace === undefined; puts++) {
      assert.ok(puts < 100, 'the follower waits for space');
      await leader.store.put('key', LARGE.repeat(5));
    }
    const transmit = lab.network.transmit.bind(lab.network);
    lab.network.transmit = (from, target, payload) =>
      (target.id === follower.id && payload.length > 10_000) || transmit(from, target, payload);
    // The follower still writes the entries that it holds, but never gets this one.
    await leader.store.put('key', LARGE);
    disks[follower.id - 1]!.release();
    await sleep(6_000);
    assert.is(health(follower), 'BEHIND');
  }));

test('lets a slow node lead again when the majority needs it', () =>
  withCluster(async (lab, slow, disks) => {
    const follower = lab.follower(slow);
    disks[slow.id - 1]!.slowDown(/^sync/, 300);
    await writeFor(follower, GRACE_MS);
    assert.is(health(slow), 'SLOW');
    lab.crash((await lab.leader()).id);
    await writeFor(slow, 8_000);
    assert.ok((await writeFor(slow, 5_000)) < 2_000);
    assert.is(health(slow), 'ok');
  }));

test('reports a follower that its link keeps behind, until it has caught up', () =>
  withCluster(async (lab, leader) => {
    const follower = lab.follower(leader);
    lab.network.setLink(follower.id, leader.id, { held: true });
    await writeFor(leader, 6_000);
    assert.equal([health(follower), follower.node.service.summary().divertsClients], ['BEHIND', true]);
    lab.network.heal();
    await until(() => health(follower) === 'ok', 'the follower to catch up');
  }));

test.run();

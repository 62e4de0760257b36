/** Tests hung disks: a majority with working disks serves again, and a stalled node says so. */

import * as assert from 'uvu/assert';
import { NodeLifecycle } from '../../src/api/probes/node_lifecycle.ts';
import { probePage } from '../../src/api/probes/probe_pages.ts';
import type { KvError } from '../../src/foundation/errors.ts';
import type { ConfigInput } from '../../src/foundation/settings/config.ts';
import { priorityMetrics } from '../../src/service/member_metrics.ts';
import { text } from '../support/bytes.ts';
import { RecordedLogger } from '../support/recorded_logger.ts';
import { test } from '../support/suite.ts';
import { testPorts, useVirtualTime } from '../support/virtual_time.ts';
import { sleep, until } from '../support/waiting.ts';
import { ClusterLab, health, type LabNode } from './cluster_lab.ts';
import { HangingDisk } from './hanging_disk.ts';

useVirtualTime({ turnMs: 2 });

const BOUND_MS = 15_000;
const LARGE_VALUE = 'v'.repeat(256 * 1024);

interface Scene {
  readonly lab: ClusterLab;
  readonly leader: LabNode;
  readonly follower: LabNode;
  readonly disks: readonly HangingDisk[];
  diskOf(node: LabNode): HangingDisk;
}

async function withScene(count: number, config: ConfigInput, work: (scene: Scene) => Promise<void>) {
  const disks = Array.from({ length: count }, () => new HangingDisk());
  const raft = { tickMs: 50, electionTicks: 16 };
  const byId = new Map(disks.map(({ disk }, i) => [i + 1, disk]));
  const lab = await ClusterLab.start(count, { ...config, raft }, byId);
  try {
    const leader = await lab.leader();
    await leader.store.put('key', 'before');
    await work({ lab, leader, follower: lab.follower(leader), disks, diskOf: ({ id }) => disks[id - 1]! });
  } finally {
    await lab.stop();
    for (const disk of disks) disk.release();
  }
}

const statusOf = ({ node }: LabNode) => node.service.status();
const outcome = (call: Promise<unknown>): Promise<string> =>
  call.then(
    () => 'ok',
    (error: KvError) => error.code,
  );
const put = ({ store }: LabNode, value = 'after') => outcome(store.put('key', value, { timeoutMs: 500 }));
const probe = async ({ node }: LabNode, path: string) =>
  (await probePage(NodeLifecycle.of(node.service), path, new URLSearchParams()))?.status;

async function writeUntilReplaced({ leader, follower }: Scene, value?: string): Promise<void> {
  const isServed = async () => {
    await sleep(100);
    return (await put(follower, value)) === 'ok' && statusOf(follower).leader !== leader.id;
  };
  await until(isServed, 'a write under another leader', BOUND_MS);
}

async function writeFor(node: LabNode, ms: number, value?: string): Promise<void> {
  const endMs = testPorts.clock.monotonicMs() + ms;
  while (testPorts.clock.monotonicMs() < endMs) await Promise.all([put(node, value), sleep(100)]);
}

test('replaces a leader whose disk hangs, and lets it lead again once the disk answers', () =>
  withScene(3, {}, async (scene) => {
    const { lab, leader, follower, diskOf } = scene;
    diskOf(leader).hang();
    await writeUntilReplaced(scene);
    assert.equal([health(leader), health(follower)], ['DISK_STALLED', 'ok']);
    assert.equal([await probe(leader, '/readyz/disk'), await probe(leader, '/livez')], [503, 200]);
    leader.node.campaign();
    assert.is(statusOf(leader).role, 'follower');
    const { term } = statusOf(follower);
    diskOf(leader).release();
    await until(() => health(leader) === 'ok', 'the stall to end', BOUND_MS);
    assert.is(text(await leader.store.get('key')), 'after');
    assert.equal([statusOf(leader).term, await probe(leader, '/readyz')], [term, 200]);
    assert.is(await (await lab.leader()).node.service.moveLeader(leader.id), leader.id);
  }));

test('logs the role of a stalled node, and both priorities when it hands over', async () => {
  const lab = ClusterLab.create(3, { raft: { tickMs: 50, electionTicks: 16 } }, 1);
  const logger = new RecordedLogger();
  const fieldsOf = (words: string) => logger.lines.find(({ message }) => message.includes(words))?.facts;
  const disks = [1, 2, 3].map(() => new HangingDisk());
  lab.logger = logger;
  for (const [i, { disk }] of disks.entries()) lab.disks.set(i + 1, disk);
  try {
    await Promise.all([1, 2, 3].map((id) => lab.startNode(id)));
    const stalled = await lab.leader();
    disks[stalled.id - 1]!.hang();
    await put(stalled);
    await until(() => fieldsOf('will not lead until') !== undefined, 'the error', BOUND_MS);
    assert.is(fieldsOf('will not lead until')!['role'], 'leader');

    disks[stalled.id - 1]!.release();
    const status = stalled.node.service.status.bind(stalled.node.service);
    stalled.node.service.status = () => ({
      ...status(),
      uptimeMs: 3_600_000,
      metrics: { ...status().metrics, ...priorityMetrics(7) },
    });
    await until(() => fieldsOf('higher priority') !== undefined, 'the transfer', 4 * BOUND_MS);
    assert.equal(fieldsOf('higher priority'), { node: stalled.id, priority: 1, itsPriority: 7 });
  } finally {
    for (const disk of disks) disk.release();
    await lab.stop();
  }
});

for (const [what, pattern, durability] of [
  ['its tables hang', /tables/, 'fsync'],
  ['its manifest hangs', /MANIFEST/, 'fsync'],
  ['its writes hang', /^write/, 'fsync'],
  ['it cannot create a log segment', /^create.*log\//, 'fsync'],
  ['its syncs hang with os durability', /^sync/, 'os'],
  ['its syncs hang with relaxed durability', /^sync/, 'relaxed'],
] as const)
  test(`replaces a leader when ${what}`, () =>
    withScene(3, { storage: { durability } }, async (scene) => {
      scene.diskOf(scene.leader).hang(pattern);
      await writeUntilReplaced(scene, LARGE_VALUE);
      await writeFor(scene.follower, 3_000);
      assert.is(health(scene.leader), 'DISK_STALLED');
    }));

test('replaces a leader that was idle when its disk hung, together with a follower of five', () =>
  withScene(5, {}, async (scene) => {
    await sleep(3_000);
    scene.diskOf(scene.leader).hang();
    scene.diskOf([...scene.lab.nodes.values()].findLast((one) => one !== scene.leader)!).hang();
    await writeUntilReplaced(scene);
  }));

for (const [what, latencyMs, pattern, value] of [
  ['syncs', 4_000, /^sync/, undefined],
  ['flushes', 5_000, /^sync .*tables/, LARGE_VALUE],
] as const)
  test(`keeps the leader when the ${what} of all disks are equally slow`, () =>
    withScene(3, {}, async ({ leader, disks }) => {
      const { term } = statusOf(leader);
      for (const disk of disks) disk.slowDown(pattern, latencyMs);
      const stalled = until(() => health(leader) === 'DISK_STALLED', 'a stall', BOUND_MS);
      await Promise.all([writeFor(leader, BOUND_MS, value), stalled]);
      assert.equal([statusOf(leader).role, statusOf(leader).term], ['leader', term]);
    }));

test('keeps the leader while all disks hang, until those of its peers answer', () =>
  withScene(3, {}, async (scene) => {
    for (const disk of scene.disks) disk.hang();
    await writeFor(scene.leader, 11_000);
    assert.is(statusOf(scene.leader).role, 'leader');
    for (const disk of scene.disks) if (disk !== scene.diskOf(scene.leader)) disk.release();
    await writeUntilReplaced(scene);
  }));

for (const count of [1, 2])
  test(`keeps leading, serves reads and reports the stall as one of ${count} voters`, () =>
    withScene(count, {}, async ({ leader, diskOf }) => {
      diskOf(leader).hang();
      await writeFor(leader, 6_000);
      assert.equal([statusOf(leader).role, health(leader)], ['leader', 'DISK_STALLED']);
      assert.is(text(await leader.store.get('key')), 'before');
      assert.is(await probe(leader, '/readyz'), 200);
      diskOf(leader).release();
      assert.is(await put(leader), 'ok');
    }));

test('reports no stall when the process was paused during a sync', () =>
  withScene(1, {}, async ({ lab, leader, diskOf }) => {
    diskOf(leader).hang();
    await put(leader);
    lab.sleep(leader.id);
    await sleep(5_000);
    lab.wake(leader.id, 'timers');
    await sleep(500);
    assert.is(health(leader), 'ok');
  }));

test('forwards writes and serves no read that needs newer data when a follower hangs', () =>
  withScene(3, {}, async ({ leader, follower, diskOf }) => {
    const { term } = statusOf(leader);
    await follower.store.get('key');
    diskOf(follower).hang();
    await writeFor(leader, 5_000);
    assert.is(health(follower), 'DISK_STALLED');
    const { revision } = statusOf(leader);
    for (const level of ['linearizable', 'sequential'] as const) {
      const request = { key: Uint8Array.of(1, 1), level, minRevision: revision, revision: 0 };
      assert.is(
        await outcome((async () => follower.node.service.get(request, { timeoutMs: 300 }))()),
        'TIMEOUT',
      );
    }
    assert.is(text(await follower.store.get('key', { level: 'eventual' })), 'before');
    assert.is(await Promise.race([put(follower), sleep(400)]), 'ok');
    assert.is(statusOf(leader).term, term);
  }));

test('keeps the leader when a follower hangs as it becomes a candidate', () =>
  withScene(3, {}, async ({ leader, follower, diskOf }) => {
    const { term } = statusOf(leader);
    diskOf(follower).hang();
    assert.is(await outcome(leader.node.service.moveLeader(follower.id, { timeoutMs: 500 })), 'TIMEOUT');
    await sleep(6_000);
    assert.equal([await put(leader), statusOf(leader).term], ['ok', term]);
    assert.equal([statusOf(follower).role, health(follower)], ['follower', 'DISK_STALLED']);
    assert.is(await outcome(follower.store.get('key', { timeoutMs: 300 })), 'NO_LEADER');
  }));

test('ends a linearizable read at its own timeout on a leader that is cut off', () =>
  withScene(3, {}, async ({ lab, leader }) => {
    for (const id of lab.nodes.keys())
      if (id !== leader.id) lab.network.setLink(leader.id, id, { held: true });
    const request = { key: Uint8Array.of(1, 1), level: 'linearizable', minRevision: 0, revision: 0 } as const;
    const read = (timeoutMs: number) =>
      outcome(Promise.resolve(leader.node.service.get(request, { timeoutMs })));
    const [short, long] = [read(200), read(4_000)];
    assert.is(await Promise.race([short, sleep(500)]), 'TIMEOUT');
    lab.network.heal();
    assert.is(await long, 'ok');
  }));

test('serves a sequential read that needs no newer data when a follower hangs', () =>
  withScene(3, {}, async ({ leader, follower, diskOf }) => {
    for (const level of ['linearizable', 'sequential'] as const) await follower.store.get('key', { level });
    diskOf(follower).hang();
    await writeFor(leader, 5_000);
    assert.ok(follower.node.service.summary().isLeftBehind);
    assert.is(text(await follower.store.get('key', { level: 'sequential' })), 'before');
  }));

test('reports no stall when apply is paused, as during the download of a repair', () =>
  withScene(3, {}, async ({ leader, follower }) => {
    await follower.node.parts.replication.applier.pause();
    await writeFor(leader, 5_000);
    assert.is(health(follower), 'BEHIND');
  }));

test('answers a linearizable read when the disk of its node returns within the timeout', () =>
  withScene(3, {}, async ({ leader, follower, diskOf }) => {
    diskOf(follower).hang();
    await writeFor(leader, 5_000);
    assert.ok(follower.node.service.summary().isLeftBehind);
    const [value] = await Promise.all([
      follower.store.get('key'),
      sleep(200).then(() => diskOf(follower).release()),
    ]);
    assert.is(text(value), 'after');
  }));

test.run();

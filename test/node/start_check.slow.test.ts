/**
 * Tests that a member whose directory was wiped or restored from a backup cannot rejoin. It has lost votes
 * and entries, so admitting it could lose acknowledged writes. A member with intact state must always be
 * admitted.
 */
import * as assert from 'uvu/assert';
import type { KvError } from '../../src/foundation/errors.ts';
import { MemoryDisk } from '../../src/storage/disk/memory_disk.ts';
import { text } from '../support/bytes.ts';
import { codeOf, failureOf } from '../support/outcomes.ts';
import { test } from '../support/suite.ts';
import { useVirtualTime } from '../support/virtual_time.ts';
import { until } from '../support/waiting.ts';
import { ClusterLab, type LabNode, putWithRetry } from './cluster_lab.ts';

useVirtualTime();

const labs: ClusterLab[] = [];

async function startCluster(count = 3): Promise<ClusterLab> {
  const lab = await ClusterLab.start(count);
  labs.push(lab);
  await until(() => [...lab.nodes.values()].every(knowsLeader), 'everybody to follow the leader');
  return lab;
}

const knowsLeader = ({ node }: LabNode): boolean => node.service.status().leader !== 0;

function stopAll(lab: ClusterLab): Promise<unknown> {
  return Promise.all([...lab.nodes.keys()].map((id) => lab.stopNode(id)));
}

/** Starts a node that is expected to fail. Returns its startup error, or the reason it shut itself down. */
async function startAndAwaitFailure(lab: ClusterLab, id: number): Promise<KvError | undefined> {
  const starting = lab.startNode(id);
  if ((await codeOf(starting)) !== 'fine') return failureOf(starting);
  const { ended } = await starting;
  await until(() => ended.is, `node ${id} to end`);
  lab.crash(id, 'none');
  return ended.reason;
}

/** Asserts that the node fails with MEMBER_STATE_LOST and explains how to rejoin. */
async function assertStateLost(lab: ClusterLab, id: number): Promise<void> {
  const reason = await startAndAwaitFailure(lab, id);
  assert.is(reason?.code, 'MEMBER_STATE_LOST', reason?.message);
  assert.match(reason!.message, new RegExp(`kvorum member remove ${id}"`));
  assert.match(reason!.message, /join instead of founders/);
}

/** Returns a copy of the disk of a stopped or running node. */
function copyDisk(lab: ClusterLab, id: number): MemoryDisk {
  return lab.disks.get(id)!.fork();
}

test('denies a vote to an initial member whose disk was wiped, and keeps acknowledged writes', async () => {
  const lab = await startCluster();
  await putWithRetry(lab, 'before', '1');
  await lab.stopNode(3);
  await putWithRetry(lab, 'order', 'paid');
  lab.crash(1);
  lab.crash(2);
  lab.disks.set(2, new MemoryDisk());
  const third = await lab.startNode(3);
  await assertStateLost(lab, 2);
  await assertStateLost(lab, 2);
  assert.is(third.node.service.status().leader, 0, 'node 3 has no majority');
  await lab.startNode(1);
  assert.is(text(await (await lab.leader()).store.get('order')), 'paid');
});

test('lets a rejected initial member rejoin as a new member', async () => {
  const lab = await startCluster();
  lab.crash(2);
  lab.disks.set(2, new MemoryDisk());
  await assertStateLost(lab, 2);
  const leader = await lab.leader();
  await leader.node.service.memberRemove(2);
  const joined = await lab.join(leader);
  await putWithRetry(lab, 'after', 'it');
  await until(
    async () => text(await joined.store.get('after', { level: 'eventual' })) === 'it',
    'the new member',
  );
});

test('does not bootstrap again when two initial members return empty while the third is down', async () => {
  const lab = await startCluster();
  await putWithRetry(lab, 'order', 'paid');
  for (const id of [1, 2, 3]) lab.crash(id);
  for (const id of [1, 2]) lab.disks.set(id, new MemoryDisk());
  const [first, second] = await Promise.all([lab.startNode(1), lab.startNode(2)]);
  assert.match(
    (await failureOf(first.node.whenLed(1_500))).message,
    /response yet from node 3 \(memory:3\).*later \(join\)/,
  );
  assert.is(first.node.service.status().term, 0);
  const third = await lab.startNode(3);
  await until(() => first.ended.is && second.ended.is, 'both to end');
  for (const { ended } of [first, second]) assert.is(ended.reason?.code, 'MEMBER_STATE_LOST');
  assert.is(third.ended.is, false);
  assert.ok(third.node.service.status().term > 0, 'node 3 has what it had');
});

test('rejects a data directory copied before the last start, even after all nodes restart', async () => {
  const lab = await startCluster();
  await lab.stopNode(2);
  const old = copyDisk(lab, 2);
  await lab.startNode(2);
  await putWithRetry(lab, 'order', 'paid');
  await until(() => knowsLeader(lab.node(2)), 'node 2 to take part');
  await stopAll(lab);
  lab.disks.set(2, old);
  await lab.startNode(3);
  await assertStateLost(lab, 2);
  // The only remaining peer may not know about the node's later start, so the earlier rejection must persist.
  await lab.stopNode(3);
  assert.match((await failureOf(lab.startNode(2))).message, /restored from a backup/);
});

/** Copies a running follower's disk, then has the follower acknowledge an entry that the copy lacks. */
async function staleFollowerDisk(lab: ClusterLab): Promise<{ id: number; old: MemoryDisk }> {
  const leader = await lab.leader();
  const { id } = lab.follower(leader);
  const old = copyDisk(lab, id);
  await putWithRetry(lab, 'order', 'paid');
  await until(() => {
    const { progress, commit } = leader.node.parts.replication.raft.status();
    return progress.find((peer) => peer.id === id)?.match === commit;
  }, 'the follower to acknowledge it');
  return { id, old };
}

test('rejects a stale copy of a live data directory when the leader knows of later writes', async () => {
  const lab = await startCluster();
  const { id, old } = await staleFollowerDisk(lab);
  lab.crash(id);
  lab.disks.set(id, old);
  await assertStateLost(lab, id);
});

test("rejects a follower's stale data directory even after a leadership transfer", async () => {
  const lab = await startCluster();
  const { id, old } = await staleFollowerDisk(lab);
  lab.crash(id);
  const leader = await lab.leader();
  const { id: next } = lab.follower(leader);
  await leader.node.service.moveLeader(next);
  lab.disks.set(id, old);
  await assertStateLost(lab, id);
});

async function epochOf(disk: MemoryDisk, id: number): Promise<number> {
  const { own } = JSON.parse(text(await disk.readFile(`node-${id}/epochs.json`))!);
  return own.number;
}

test('rejects a stale copy of a live directory after a full restart if its epoch has since ended', async () => {
  const lab = await ClusterLab.start(3, {}, new Map(), 20);
  labs.push(lab);
  await until(() => [...lab.nodes.values()].every(knowsLeader), 'everybody to follow the leader');
  const disk = lab.disks.get(2)!;
  const old = disk.fork();
  const before = await epochOf(old, 2);
  await until(async () => {
    await putWithRetry(lab, 'order', 'paid');
    return (await epochOf(disk, 2)) >= before + 2;
  }, 'two more epochs');
  await stopAll(lab);
  lab.disks.set(2, old);
  await lab.startNode(3);
  await assertStateLost(lab, 2);
});

test('readmits every member after crashes, cluster-wide power cuts and a long absence', async () => {
  const lab = await startCluster();
  for (let round = 0; round < 5; round++) {
    await putWithRetry(lab, 'round', String(round));
    for (const id of [1, 2, 3]) lab.crash(id);
    const away = (round % 3) + 1;
    const others = [1, 2, 3].filter((id) => id !== away);
    await Promise.all(others.map((id) => lab.startNode(id)));
    assert.is(text(await (await lab.leader()).store.get('round')), String(round));
    await lab.startNode(away);
    await until(() => knowsLeader(lab.node(away)), 'the last one to take part');
  }
  for (const { ended } of lab.nodes.values()) assert.is(ended.is, false, ended.reason?.message);
});

test('resumes the bootstrap when the initial members lose power during it', async () => {
  const lab = ClusterLab.create(3, {}, 1);
  labs.push(lab);
  for (let round = 0; round < 4; round++) {
    await Promise.all([1, 2].map((id) => lab.startNode(id)));
    for (const id of [1, 2]) lab.crash(id);
  }
  await Promise.all([1, 2].map((id) => lab.startNode(id)));
  assert.match((await failureOf(lab.node(1).node.whenLed(300))).message, /node 3/);
  await lab.startNode(3);
  await until(() => lab.nodes.size === 3 && [...lab.nodes.values()].every(knowsLeader), 'a leader for all');
  await putWithRetry(lab, 'a', '1');
});

test('bootstraps with four of five members, admits the fifth later, and rejects it once wiped', async () => {
  const lab = ClusterLab.create(5, {}, 1);
  labs.push(lab);
  await Promise.all([1, 2, 3].map((id) => lab.startNode(id)));
  assert.match(
    (await failureOf(lab.node(1).node.whenLed(300))).message,
    /node 4 \(memory:4\), 5 \(memory:5\)/,
  );
  await lab.startNode(4);
  await lab.leader();
  await putWithRetry(lab, 'a', '1');
  const fifth = await lab.startNode(5);
  await until(() => knowsLeader(fifth), 'the fifth to take part');
  lab.crash(5);
  lab.disks.set(5, new MemoryDisk());
  await assertStateLost(lab, 5);
});

test('admits data directories that predate startup epochs, but not an empty one among them', async () => {
  const lab = await startCluster();
  await putWithRetry(lab, 'order', 'paid');
  await stopAll(lab);
  for (const id of [1, 2, 3]) await lab.disks.get(id)!.remove(`node-${id}/epochs.json`);
  lab.disks.set(2, new MemoryDisk());
  await lab.startNode(1);
  await assertStateLost(lab, 2);
  await lab.startNode(3);
  assert.is(text(await (await lab.leader()).store.get('order')), 'paid');
});

test("readmits a grown cluster's members after restarts, but rejects a stale data directory", async () => {
  const lab = await startCluster(1);
  assert.not(await lab.disks.get(1)!.exists('node-1/epochs.json'), 'a node alone keeps no record');
  const second = await lab.join(lab.node(1));
  await until(() => knowsLeader(second), 'the learner to follow');
  await until(
    async () => (await codeOf(lab.node(1).node.service.memberPromote(2))) === 'fine',
    'the learner to become a voter',
  );
  for (let round = 0; round < 3; round++) {
    await putWithRetry(lab, 'round', String(round));
    for (const id of [1, 2]) lab.crash(id);
    await Promise.all([1, 2].map((id) => lab.startNode(id)));
    await lab.leader();
  }
  await stopAll(lab);
  const old = copyDisk(lab, 1);
  await Promise.all([1, 2].map((id) => lab.startNode(id)));
  await putWithRetry(lab, 'order', 'paid');
  await stopAll(lab);
  lab.disks.set(1, old);
  await lab.startNode(2);
  await assertStateLost(lab, 1);
});

test('resends acknowledged entries that a member lost in a power cut with durability "os"', async () => {
  const lab = await ClusterLab.start(3, { storage: { durability: 'os' } });
  labs.push(lab);
  const { id, old } = await staleFollowerDisk(lab);
  const leader = await lab.leader();
  const { term } = leader.node.service.status();
  lab.crash(id);
  lab.disks.set(id, old);
  old.crash('all', () => 0);
  const back = await lab.startNode(id);
  await until(async () => text(await back.store.get('order', { level: 'eventual' })) === 'paid', 'the order');
  assert.is(leader.node.service.status().term, term, 'the same leader');
});

test('admits a member that restarts on a full disk', async () => {
  const lab = await startCluster();
  await putWithRetry(lab, 'order', 'paid');
  await stopAll(lab);
  for (const disk of lab.disks.values()) disk.capacityBytes = disk.usedBytes();
  await Promise.all([1, 2, 3].map((id) => lab.startNode(id)));
  assert.is(text(await (await lab.leader()).store.get('order')), 'paid');
});

test.after.each(async () => {
  for (const lab of labs.splice(0)) await lab.stop();
});

test.run();

/** Tests that a member with another history or other keys stops, and that a sound member never does. */
import * as assert from 'uvu/assert';
import type { ConfigInput } from '../../src/foundation/settings/config.ts';
import type { ImportStep } from '../../src/kv/model/import_types.ts';
import { storedKey } from '../../src/kv/model/keyspace.ts';
import { MemoryDisk } from '../../src/storage/disk/memory_disk.ts';
import { encodeCommand } from '../../src/wire/commands/command_codec.ts';
import { findFork, termStarts } from '../../src/wire/messages/lineage.ts';
import { bytes, text } from '../support/bytes.ts';
import { codeOf, failureOf, rejects } from '../support/outcomes.ts';
import { test } from '../support/suite.ts';
import { useVirtualTime } from '../support/virtual_time.ts';
import { eventually, sleep, until } from '../support/waiting.ts';
import { ClusterLab, type LabNode, putWithRetry } from './cluster_lab.ts';

useVirtualTime();

const QUICK_HASHES = { node: { rangeHashIntervalMs: 100 } } satisfies ConfigInput;
const SPEEDUP = 10;
const labs: ClusterLab[] = [];
test.after.each(async () => void (await Promise.all(labs.splice(0).map((lab) => lab.stop()))));

async function startLab(count: number, config: ConfigInput = {}): Promise<ClusterLab> {
  const lab = await ClusterLab.start(count, config, new Map(), SPEEDUP);
  labs.push(lab);
  return lab;
}

async function addVoter(lab: ClusterLab): Promise<void> {
  const leader = await lab.leader();
  const { id } = await lab.join(leader);
  await eventually('a promotion', () => leader.node.service.memberPromote(id));
}

async function untilApplied(lab: ClusterLab): Promise<void> {
  const { appliedIndex } = (await lab.leader()).node.service.status();
  await until(() => [...lab.nodes.values()].every((one) => status(one).appliedIndex >= appliedIndex));
}

const status = ({ node }: LabNode) => node.service.status();
const confirmed = ({ node }: LabNode): number => node.parts.checks.hashes.confirmedRanges;

/** Asserts that the node stops with MEMBER_STATE_LOST, serves nothing, and does not start again. */
async function assertStops(lab: ClusterLab, id: number, problem: RegExp): Promise<void> {
  const { ended, store } = lab.node(id);
  await until(() => ended.is, `node ${id} to stop`);
  assert.is(ended.reason?.code, 'MEMBER_STATE_LOST');
  assert.match(ended.reason!.message, problem);
  await failureOf(store.get('any', { level: 'eventual' }));
  lab.crash(id);
  assert.match((await rejects(lab.startNode(id), 'MEMBER_STATE_LOST')).message, problem);
}

/** Writes a key behind Raft's back, as a bug or a merged history would. */
function plantKey({ node }: LabNode, key: string): void {
  const { engine, stateMachine } = node.parts.storage;
  const { revision } = stateMachine;
  engine.put(storedKey(bytes(key)), bytes('planted'), revision, revision, 1, 0, 0, 0n, 0);
}

for (const accident of ['emptied', 'rolled back to before the cluster grew']) {
  test(`stops the bootstrap node and rejects its write when its directory was ${accident}`, async () => {
    const lab = await startLab(1);
    await putWithRetry(lab, 'early', '1');
    const copy = accident === 'emptied' ? new MemoryDisk() : lab.disks.get(1)!.fork();
    await addVoter(lab);
    await addVoter(lab);
    await putWithRetry(lab, 'owner', 'cluster');
    await untilApplied(lab);
    for (const id of [1, 2, 3]) await lab.stopNode(id);
    lab.disks.set(1, copy);
    await lab.startNode(1);
    await putWithRetry(lab, 'owner', 'impostor');
    await Promise.all([lab.startNode(2), lab.startNode(3)]);
    await assertStops(lab, 1, /only voter in its configuration, but node \d is a voter/);
    await putWithRetry(lab, 'later', '2');
    for (const id of [2, 3]) assert.is(text(await lab.node(id).store.get('owner')), 'cluster');
  });
}

test('stops a learner whose sole voter was rolled back, and does not mix their logs', async () => {
  const lab = await startLab(1);
  await lab.join(lab.node(1));
  await untilApplied(lab);
  const copy = lab.disks.get(1)!.fork();
  await putWithRetry(lab, 'owner', 'original');
  await untilApplied(lab);
  for (const id of [1, 2]) await lab.stopNode(id);
  lab.disks.set(1, copy);
  await lab.startNode(1);
  await putWithRetry(lab, 'owner', 'rolled back');
  const learner = await lab.startNode(2);
  await assertStops(lab, 2, /diverged from a majority of the voters \(1\)/);
  assert.is(status(learner).term, 1);
  assert.not(lab.node(1).ended.is);
});

test('keeps a member running when a node with an unrelated history has used its id', async () => {
  const lab = await startLab(1);
  await putWithRetry(lab, 'early', '1');
  const copy = lab.disks.get(1)!.fork();
  await addVoter(lab);
  await putWithRetry(lab, 'owner', 'original');
  await untilApplied(lab);
  for (const id of [1, 2]) await lab.stopNode(id);
  const original = lab.disks.get(2)!;
  lab.disks.set(1, copy);
  lab.disks.delete(2);
  await lab.startNode(1);
  await addVoter(lab);
  await putWithRetry(lab, 'owner', 'rolled back');
  await untilApplied(lab);
  await lab.stopNode(2);
  const member = lab.disks.get(2)!;
  lab.disks.set(2, original);
  await rejects((await lab.startNode(2)).node.whenLed(1_500), 'NO_LEADER');
  await lab.stopNode(2);
  lab.disks.set(2, member);
  const { store, ended } = await lab.startNode(2);
  assert.is(text(await eventually('a read', () => store.get('owner'))), 'rolled back');
  assert.not(ended.is);
});

test('bootstraps with two of three nodes only when configured to, and names that setting', async () => {
  const waiting = ClusterLab.create(3, {}, 1);
  const eager = ClusterLab.create(3, { membership: { bootstrapWithMajority: true } }, 1);
  labs.push(waiting, eager);
  for (const lab of labs) await Promise.all([lab.startNode(1), lab.startNode(2)]);
  const { message } = await rejects(waiting.node(1).node.whenLed(1_500), 'NO_LEADER');
  assert.match(message, 'membership.bootstrapWithMajority');
  await putWithRetry(eager, 'k', 'v');
  const late = await eager.startNode(3);
  assert.is(text(await eventually('a read', () => late.store.get('k'))), 'v');
});

test('never mixes an original member with two that bootstrapped the cluster again', async () => {
  const lab = await startLab(3, { membership: { bootstrapWithMajority: true } });
  await putWithRetry(lab, 'owner', 'first');
  await untilApplied(lab);
  const { appliedIndex } = status(lab.node(3));
  for (const id of [3, 1, 2]) lab.crash(id, 'none');
  for (const id of [1, 2]) lab.disks.set(id, new MemoryDisk());
  await Promise.all([lab.startNode(1), lab.startNode(2)]);
  for (let i = 0; i < 5; i++) await putWithRetry(lab, 'owner', 'second');
  const old = await lab.startNode(3);
  await until(() => old.ended.is || (lab.node(1).ended.is && lab.node(2).ended.is), 'one side to stop');
  assert.ok(status(old).appliedIndex <= appliedIndex);
});

test("relearns the cluster's history markers from the leader when its lineage file is lost", async () => {
  const lab = await startLab(3);
  await putWithRetry(lab, 'k', 'v');
  const leader = await lab.leader();
  const { id, node } = lab.follower(leader);
  await untilApplied(lab);
  // After a flush, the restart does not replay the entry with the mark.
  await node.service.compact({ revision: 2, physical: true });
  await lab.stopNode(id);
  const file = await lab.disks.get(id)!.open(`node-${id}/lineage.latest`, 'open');
  await file.write([bytes('damage')], 40);
  await file.close();
  const again = await lab.startNode(id);
  const marks = ({ node: one }: LabNode): string => JSON.stringify(termStarts(one.service.lineage()));
  assert.match(marks(leader), /"mark":"[0-9a-f]{16}"/);
  await until(() => marks(again) === marks(leader), 'the marks');
  assert.is(findFork(again.node.service.lineage(), leader.node.service.lineage()), undefined);
});

for (const role of ['follower', 'leader']) {
  test(`stops a ${role} that has a key which the majority lacks, in any part of the store`, async () => {
    const lab = await startLab(3, QUICK_HASHES);
    const leader = await lab.leader();
    for (let from = 0; from < 5_000; from += 100) {
      const keys = Array.from({ length: 100 }, (_, i) => `key/${10_000 + from + i}`);
      await leader.store.batch(keys.map((key) => ({ type: 'put', key, value: 'v' })));
    }
    await untilApplied(lab);
    const odd = role === 'leader' ? leader : lab.follower(leader);
    plantKey(odd, 'key/14500-planted');
    await assertStops(lab, odd.id, /keys at revision \d+ differ from those of a majority/);
    await putWithRetry(lab, 'later', 'v');
    assert.ok([...lab.nodes.values()].every(({ ended }) => !ended.is));
  });
}

test('raises the CORRUPT alarm and stops no node when the data of two voters differs', async () => {
  const lab = await startLab(2, QUICK_HASHES);
  await putWithRetry(lab, 'k', 'v');
  await untilApplied(lab);
  plantKey(lab.node(2), 'planted');
  await until(() => status(lab.node(1)).alarms.some(({ type }) => type === 'corrupt'), 'the alarm');
  assert.is(await codeOf(lab.node(1).store.put('k', 'w')), 'ALARM_CORRUPT');
  assert.ok([...lab.nodes.values()].every(({ ended }) => !ended.is));
});

test('the consistency check stops no healthy node under writes, compactions, pauses and restarts', async () => {
  const lab = await startLab(3, { node: { ...QUICK_HASHES.node, historyRevisions: 20 } });
  const started = [...lab.nodes.values()];
  for (let i = 0; i < 300; i++) {
    await putWithRetry(lab, `key/${i % 7}`, `${i}`);
    const { store, id } = await lab.leader();
    if (i % 10 === 0) await codeOf(store.delete(`key/${i % 7}`));
    if (i % 100 === 50) {
      lab.crash(id);
      started.push(await lab.startNode(id));
    }
    await sleep(5);
  }
  await until(() => [...lab.nodes.values()].every((one) => confirmed(one) >= 3), 'confirmed ranges');
  assert.ok(started.every(({ ended }) => !ended.is));
  assert.equal(status(await lab.leader()).alarms, []);
});

test('the consistency check stops no node while an import adds keys to one revision', async () => {
  const lab = await startLab(3, QUICK_HASHES);
  const leader = await lab.leader();
  const { service } = leader.node;
  // This follower hashes a part of the revision, and its peers answer for a later part.
  lab.network.setLink(leader.id, lab.follower(leader).id, { delayMs: 10 });
  const send = async (step: ImportStep): Promise<void> =>
    assert.is((await service.write(encodeCommand({ type: 'import', ...step }))).type, 'done');
  const source = { clusterId: 1n, revision: 5, compactRevision: 0, settledRevision: 0, enablesAuth: false };
  await send({ step: 'begin', run: 1, source, accounts: [] });
  for (let sub = 0; sub <= 1_000; sub++) {
    const record = { key: storedKey(bytes(`${sub}`)), value: bytes('v'), createRevision: 5, version: 1 };
    const changes = [{ ...record, revision: 5, sub, lease: 0n, ttlMs: 0 }];
    const to = sub < 1_000 ? { revision: 5, sub: sub + 1 } : { revision: 6, sub: 0 };
    await send({ step: 'changes', run: 1, from: { revision: 0, sub: 0 }, to, changes });
    await sleep(1);
  }
  assert.equal(
    [...lab.nodes.values()].map(({ ended }) => ended.is),
    [false, false, false],
  );
  await send({ step: 'finish', run: 1, secret: new Uint8Array(32) });
  await until(() => [...lab.nodes.values()].every((one) => confirmed(one) >= 1), 'confirmed ranges');
});

test.run();

/** Tests that the leader refuses exactly those changes of members and leaders that would stop the cluster. */
import * as assert from 'uvu/assert';
import { codeOf, rejects } from '../support/outcomes.ts';
import { test } from '../support/suite.ts';
import { useVirtualTime } from '../support/virtual_time.ts';
import { sleep, until } from '../support/waiting.ts';
import { ClusterLab, type LabNode, putWithRetry, withLab } from './cluster_lab.ts';
import { HangingDisk } from './hanging_disk.ts';

useVirtualTime({ turnMs: 0.25 });

const SHORT = { timeoutMs: 400 };
const OUTAGES = {
  crashed: (lab: ClusterLab, id: number) => lab.crash(id),
  paused: (lab: ClusterLab, id: number) => lab.sleep(id),
};

const followersOf = (lab: ClusterLab, leader: LabNode): number[] =>
  [...lab.nodes.keys()].filter((id) => id !== leader.id);
const votersOn = ({ node }: LabNode) => node.parts.replication.raft.status().configuration.voters;

for (const [how, takeDown] of Object.entries(OUTAGES))
  for (const size of [3, 4, 5])
    for (let down = 1; down < size / 2; down++)
      for (const target of ['the leader', 'a working follower', 'one of those'] as const) {
        const working = size - down - (target === 'one of those' ? 0 : 1);
        const isSafe = working > (size - 1) / 2;
        test(`${isSafe ? 'removes' : 'refuses to remove'} ${target} when ${down} of ${size} voters just ${how}`, () =>
          withLab(size, async (lab) => {
            await putWithRetry(lab, 'key', 'before');
            const leader = await lab.leader();
            const followers = followersOf(lab, leader);
            const lost = followers.splice(0, down);
            for (const id of lost) takeDown(lab, id);
            const ids = {
              'the leader': leader.id,
              'a working follower': followers[0],
              'one of those': lost[0],
            };
            const removal = lab.node(followers.at(-1)!).node.service.memberRemove(ids[target]!, SHORT);
            if (isSafe) await removal.catch((error) => assert.ok(error.maybeApplied, error.message));
            else {
              const { message, maybeApplied } = await rejects(removal, 'MEMBER_UNAVAILABLE');
              assert.match(message, `node ${lost.join(', ')} `);
              assert.not(maybeApplied);
            }
            assert.is(votersOn(leader).length, isSafe ? size - 1 : size);
            const rest = [leader.id, ...followers].filter((id) => !isSafe || id !== ids[target]);
            const through = rest.map((id) => lab.node(id));
            await putWithRetry(lab, 'key', 'after', through);
          }));
      }

test('removes a member right after an election, and when the third voter returns during the call', async () => {
  for (const restarts of [false, true])
    await withLab(3, async (lab) => {
      const leader = await lab.leader();
      const [removed, third] = followersOf(lab, leader) as [number, number];
      if (restarts) {
        await putWithRetry(lab, 'key', 'before');
        lab.crash(third);
      }
      const removal = leader.node.service.memberRemove(removed);
      if (restarts) await sleep(500).then(() => lab.startNode(third));
      assert.is((await removal).members.length, 2);
    });
});

test('waits for a voter that restarts as long as the timeout of the call allows', async () => {
  for (const call of ['memberRemove', 'moveLeader'] as const)
    await withLab(3, async (lab) => {
      await putWithRetry(lab, 'key', 'before');
      const leader = await lab.leader();
      const [other, restarting] = followersOf(lab, leader) as [number, number];
      lab.crash(restarting);
      const id = call === 'memberRemove' ? other : restarting;
      const outcome = leader.node.service[call](id, { timeoutMs: 30_000 }).then(() => 'done', String);
      await sleep(8_000).then(() => lab.startNode(restarting));
      assert.is(await outcome, 'done');
    });
});

test('refuses the second of two concurrent removals that are each safe alone', () =>
  withLab(4, async (lab) => {
    await putWithRetry(lab, 'key', 'before');
    const leader = await lab.leader();
    const [lost, ...others] = followersOf(lab, leader);
    lab.crash(lost!);
    const codes = await Promise.all(others.map((id) => codeOf(leader.node.service.memberRemove(id, SHORT))));
    assert.is(codes.filter((code) => code === 'MEMBER_UNAVAILABLE').length, 1, codes.join());
    assert.is(votersOn(leader).length, 3);
    await putWithRetry(lab, 'key', 'after', [leader]);
  }));

test('does not count a voter that answers heartbeats but stores no entries', async () => {
  const disks = [1, 2, 3].map(() => new HangingDisk());
  const lab = await ClusterLab.start(3, {}, new Map(disks.map(({ disk }, at) => [at + 1, disk])));
  try {
    await putWithRetry(lab, 'key', 'before');
    const leader = await lab.leader();
    const [hung, healthy] = followersOf(lab, leader) as [number, number];
    await sleep(100);
    disks[hung - 1]!.hang();
    await putWithRetry(lab, 'key', 'not on the hung disk', [leader]);
    const { message } = await rejects(leader.node.service.memberRemove(healthy, SHORT), 'MEMBER_UNAVAILABLE');
    assert.match(message, `node ${hung} has not caught up`);
  } finally {
    await lab.stop();
    for (const disk of disks) disk.release();
  }
});

test('a forced removal through a follower takes effect, and the cluster resumes with the third voter', () =>
  withLab(3, async (lab) => {
    await putWithRetry(lab, 'key', 'before');
    const leader = await lab.leader();
    const [lost, id] = followersOf(lab, leader) as [number, number];
    lab.crash(lost);
    await codeOf(lab.node(id).node.service.memberRemove({ id, force: true }, SHORT));
    assert.not(votersOn(leader).includes(id));
    await putWithRetry(lab, 'key', 'after', [leader, await lab.startNode(lost)]);
  }));

test('adds, updates and removes a learner while a voter is down', () =>
  withLab(3, async (lab) => {
    await putWithRetry(lab, 'key', 'before');
    const leader = await lab.leader();
    const { service } = leader.node;
    lab.crash(lab.follower(leader).id);
    const { id } = await service.memberAdd({ peerAddress: 'memory:9', clientAddress: 'client:9' });
    await service.memberUpdate(id, 'memory:10');
    assert.is((await service.memberRemove(id)).members.length, 3);
  }));

test('refuses to promote the learner of a single node that has just paused, until it is back', () =>
  withLab(1, async (lab) => {
    const first = lab.node(1);
    const { service } = first.node;
    const learner = await lab.join(first);
    await until(() => learner.node.service.status().appliedIndex === service.status().appliedIndex);
    await sleep(50);
    lab.sleep(learner.id);
    await rejects(service.memberPromote(learner.id, SHORT), 'LEARNER_NOT_READY');
    await first.store.put('key', 'still alone');
    lab.wake(learner.id, 'frames');
    await sleep(100);
    await service.memberPromote(learner.id);
    assert.equal(votersOn(first), [1, 2]);
  }));

for (const [how, takeDown] of Object.entries(OUTAGES))
  test(`refuses to move leadership to a voter that just ${how}, and accepts writes meanwhile`, () =>
    withLab(3, async (lab) => {
      await putWithRetry(lab, 'key', 'before');
      const leader = await lab.leader();
      const [lost, healthy] = followersOf(lab, leader) as [number, number];
      takeDown(lab, lost);
      const refused = rejects(leader.node.service.moveLeader(lost, SHORT), 'MEMBER_UNAVAILABLE');
      await sleep(20);
      await leader.store.put('key', 'meanwhile', { timeoutMs: 100 });
      await refused;
      assert.is(await leader.node.service.moveLeader(healthy), healthy);
    }));

test.run();

/** Thesis 4.2.1: a new member catches up as a learner before its vote counts. */

import * as assert from 'uvu/assert';
import { test } from '../support/suite.ts';
import { Cluster, configurationOf, memberOf } from './cluster.ts';
import { SingleCore } from './single_core.ts';

test('replicates all entries to a learner without counting it toward the quorum', () => {
  const node = new SingleCore({ configuration: configurationOf([1, 2, 3], [4]) }).lead();
  node.drain();
  node.acknowledge(4, 1);
  assert.is(node.raft.commitIndex, 0);
  node.acknowledge(2, 1);
  assert.is(node.raft.commitIndex, 1);
});

test('adds an empty node as a learner, catches it up by snapshot and promotes it', () => {
  const cluster = new Cluster(configurationOf([1, 2, 3]));
  const leader = cluster.elect(1);
  for (let i = 0; i < 40; i++) leader.propose(`v${i}`);
  cluster.run(3);
  leader.takeSnapshot();
  assert.ok(leader.raft.proposeConfiguration({ type: 'addLearner', member: memberOf(4) }).ok);
  leader.pump();
  assert.equal(leader.raft.proposeConfiguration({ type: 'promote', id: 4 }).ok, false);
  cluster.run(20);
  const learner = cluster.node(4);
  assert.is(learner.machine.hash, leader.machine.hash);
  assert.is(cluster.snapshotsInstalled, 1);
  assert.ok(leader.raft.proposeConfiguration({ type: 'promote', id: 4 }).ok);
  leader.pump();
  cluster.run(3);
  assert.equal(learner.machine.configuration.voters, [1, 2, 3, 4]);
  assert.equal(learner.machine.configuration.learners, []);
});

for (const losesProbe of [false, true]) {
  test(`promotes a learner of an idle cluster after a lost connection${losesProbe ? ' and probe' : ''}`, () => {
    const cluster = new Cluster(configurationOf([1, 2, 3], [4]));
    const leader = cluster.elect(1);
    cluster.run(8);
    leader.raft.peerUnreachable(4);
    for (let ticks = losesProbe ? 8 : 0; ticks > 0; ticks--) {
      leader.tick();
      cluster.deliver(({ type }) => type !== 'appendRequest');
    }
    assert.not(leader.raft.proposeConfiguration({ type: 'promote', id: 4 }).ok);
    cluster.run(8);
    assert.ok(leader.raft.proposeConfiguration({ type: 'promote', id: 4 }).ok);
  });
}

test('refuses to promote a learner that is unresponsive or far behind', () => {
  const node = new SingleCore({
    configuration: configurationOf([1, 2, 3], [4]),
    raft: { maxUncommittedBytes: 1_000_000, maxInflightBytes: 2000 },
  }).lead();
  node.drain();
  node.acknowledge(2, 1);
  assert.equal(node.raft.proposeConfiguration({ type: 'promote', id: 4 }), {
    ok: false,
    reason: 'learnerNotReady',
  });
  node.acknowledge(4, 1);
  for (let i = 0; i < 1100; i++) node.raft.propose([new Uint8Array(1)]);
  node.drain();
  assert.equal(node.raft.proposeConfiguration({ type: 'promote', id: 4 }), {
    ok: false,
    reason: 'learnerNotReady',
  });
  node.acknowledge(4, 100);
  assert.ok(node.raft.proposeConfiguration({ type: 'promote', id: 4 }).ok, '1001 entries behind');
});

test('refuses to promote a learner that has been silent since the last quorum check', () => {
  const node = new SingleCore({ configuration: configurationOf([1], [4]) }).lead([]);
  node.drain();
  node.acknowledge(4, 1);
  node.ticks(10);
  assert.equal(node.raft.proposeConfiguration({ type: 'promote', id: 4 }), {
    ok: false,
    reason: 'learnerNotReady',
  });
});

test.run();

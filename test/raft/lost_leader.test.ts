/**
 * Tests fast failover after the leader's process exits. Its host refuses connections, so followers do not
 * wait for the election timeout (10 to 19 ticks here).
 */
import * as assert from 'uvu/assert';
import { test } from '../suite.ts';
import { Cluster, type ClusterNode, configurationOf } from './cluster.ts';

const EARLY_TICKS = 8;

function startCluster(
  size: number,
  seed = 1,
): { cluster: Cluster; leader: ClusterNode; others: ClusterNode[] } {
  const ids = Array.from({ length: size }, (_, i) => i + 1);
  const cluster = new Cluster(configurationOf(ids), { seed });
  const leader = cluster.elect(1);
  cluster.run(3);
  return { cluster, leader, others: cluster.all.filter((node) => node !== leader) };
}

test('followers that can no longer connect to the leader elect another within the election timeout', () => {
  for (const size of [3, 5]) {
    for (let seed = 1; seed <= 100; seed++) {
      const { cluster, leader, others } = startCluster(size, seed);
      leader.crash();
      for (const { raft } of others) raft.reconnectFailed(1);
      cluster.runUntil(
        () => cluster.leader() !== undefined,
        `a leader of ${size}, seed ${seed}`,
        EARLY_TICKS,
      );
    }
  }
});

test('followers that notice one after another, with different logs, need no election timeout either', () => {
  for (let seed = 1; seed <= 200; seed++) {
    const { cluster, leader, others } = startCluster(3, seed);
    const ahead = 2 + (seed % 2);
    leader.propose('only one follower has it');
    cluster.deliver((message) => message.to === ahead);
    leader.crash();
    const [early, late] = seed % 4 < 2 ? others : [...others].reverse();
    early!.raft.reconnectFailed(1);
    cluster.run(6);
    late!.raft.reconnectFailed(1);
    cluster.runUntil(() => cluster.leader() !== undefined, `a leader, seed ${seed}`, EARLY_TICKS);
    assert.is(cluster.leader()!.id, ahead);
  }
});

test('one follower that lost the leader does not depose it', () => {
  const { cluster, leader } = startCluster(3);
  // Node 3 still reaches the other follower, which still receives the leader's heartbeats.
  cluster.cut.add('1>3').add('3>1');
  for (let i = 0; i < 100; i++) {
    cluster.node(3).raft.reconnectFailed(1);
    cluster.run(1);
  }
  assert.is(leader.raft.role, 'leader');
  assert.is(leader.raft.term, 1);
});

test('a leader that is heard of is followed, although connections to it are refused', () => {
  const { cluster, leader, others } = startCluster(3);
  const asked: string[] = [];
  cluster.onSend = ({ type }) => asked.push(type);
  for (let i = 0; i < 100; i++) {
    for (const { raft } of others) raft.reconnectFailed(1);
    cluster.run(1);
    for (const { raft } of others) assert.is(raft.leader, 1);
  }
  assert.is(leader.raft.term, 1);
  assert.not(asked.includes('preVoteRequest'));
});

test('a leader that is silent and still connected has its whole election timeout', () => {
  const { cluster, leader } = startCluster(3);
  leader.up = false;
  cluster.run(9);
  for (const id of [2, 3]) assert.is(cluster.node(id).raft.leader, 1);
  leader.up = true;
  cluster.run(20);
  assert.is(leader.raft.role, 'leader');
  assert.is(leader.raft.term, 1);
});

test('of two followers that campaign in the same moment one wins, and at once', () => {
  const { cluster, leader, others } = startCluster(3);
  leader.crash();
  for (const { raft } of others) raft.reconnectFailed(1);
  // Long enough for a follower to grant pre-votes, but too short for it to request them.
  for (const node of others) node.tick(3);
  for (const node of others) {
    node.raft.campaign();
    node.pump();
  }
  cluster.deliver();
  assert.is(cluster.leader()?.id, 2);
  assert.is(cluster.leader()?.raft.term, 2);
});

test('of two pre-candidates the one with the newer log goes on', () => {
  const { cluster, leader, others } = startCluster(3);
  leader.propose('only 3 has it');
  cluster.deliver((message) => message.to === 3);
  leader.crash();
  for (const node of others) {
    node.raft.reconnectFailed(1);
    node.tick(3);
  }
  for (const node of others) {
    node.raft.campaign();
    node.pump();
  }
  cluster.deliver();
  assert.is(cluster.leader()?.id, 3);
});

test.run();

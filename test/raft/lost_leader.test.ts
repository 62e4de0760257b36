/**
 * Tests fast failover after the leader's process exits. Its host refuses connections, so followers do not
 * wait for the election timeout (10 to 19 ticks here).
 */
import * as assert from 'uvu/assert';
import { test } from '../support/suite.ts';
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

test('elects a new leader within the election timeout when connections to the leader fail', () => {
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

test('elects a leader early when followers with different logs lose the old one at different times', () => {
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

test('keeps the leader when only one follower loses its connection to it', () => {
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

test('follows a leader whose messages arrive even when connections to it are refused', () => {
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

test('waits the full election timeout when the leader is silent but still connected', () => {
  const { cluster, leader } = startCluster(3);
  leader.up = false;
  cluster.run(9);
  for (const id of [2, 3]) assert.is(cluster.node(id).raft.leader, 1);
  leader.up = true;
  cluster.run(20);
  assert.is(leader.raft.role, 'leader');
  assert.is(leader.raft.term, 1);
});

test('elects one leader at once when two followers campaign at the same moment', () => {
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

test('lets the pre-candidate with the newer log proceed when two campaign at once', () => {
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

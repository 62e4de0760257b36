/**
 * Tests messages that take longer than an election timeout to arrive. Peers must not consider the sender
 * dead, and the sender must not retransmit constantly.
 */
import * as assert from 'uvu/assert';
import type { Message } from '../../src/raft/types.ts';
import { test } from '../support/suite.ts';
import { Cluster, configurationOf } from './cluster.ts';
import { ofType, SingleCore } from './single_core.ts';

/**
 * Withholds the leader's messages as if they were queued behind a large one. Other messages arrive normally.
 */
const isNotFromLeader = ({ from }: Message): boolean => from !== 1;

test('starts no election while a large message from the leader is still arriving', () => {
  const cluster = new Cluster(configurationOf([1, 2, 3]));
  const leader = cluster.elect(1);
  cluster.run(3);
  const types = new Set<string>();
  cluster.onSend = ({ type }) => types.add(type);
  for (let i = 0; i < 200; i++) {
    for (const id of [2, 3]) {
      cluster.node(id).raft.receivingFrom(1);
      cluster.node(id).pump();
    }
    cluster.run(1, isNotFromLeader);
  }
  assert.is(leader.raft.role, 'leader');
  assert.not(types.has('preVoteRequest'));
  // The leader crashes permanently in the middle of the message.
  leader.crash();
  cluster.runUntil(() => cluster.leader() !== undefined, 'another leader', 40);
});

test('counts a follower as active while its large message is still arriving', () => {
  const cluster = new Cluster(configurationOf([1, 2, 3]));
  const leader = cluster.elect(1);
  cluster.run(3);
  for (let i = 0; i < 200; i++) {
    leader.raft.receivingFrom(2);
    cluster.run(1, ({ from }) => from === 1);
  }
  assert.is(leader.raft.role, 'leader');
});

test('neither learns the leader nor confirms a read from a partly received message', () => {
  const node = new SingleCore({ term: 3 });
  node.raft.receivingFrom(2);
  assert.is(node.raft.leader, 0);
  node.step({ type: 'heartbeatRequest', from: 2, to: 1, term: 3, commit: 0, readRound: 7 });
  node.raft.receivingFrom(3);
  assert.equal(node.drain().messages, []);
  node.raft.receivingFrom(2);
  // This response must not confirm any read.
  assert.is(ofType(node.drain().messages, 'heartbeatResponse')[0]?.readRound, 0);
});

test('sends a snapshot chunk only once when it is slow to arrive', () => {
  const cluster = new Cluster(configurationOf([1, 2, 3]));
  const leader = cluster.elect(1);
  cluster.node(3).crash();
  for (let i = 0; i < 5; i++) {
    leader.propose(`c${i}`);
    cluster.run(1);
  }
  leader.takeSnapshot();
  cluster.node(3).restart();
  let chunks = 0;
  cluster.onSend = (message) => {
    if (message.type === 'snapshotChunkRequest' && message.data.length > 0) chunks++;
  };
  cluster.run(200, ({ type }) => type !== 'snapshotChunkRequest');
  assert.is(chunks, 1);
  cluster.runUntil(() => cluster.node(3).machine.index === leader.machine.index, 'the snapshot', 250);
});

test.run();

/** Raft paper, section 5.4.1: only a candidate whose log has every committed entry can win an election. */

import * as assert from 'uvu/assert';
import { test } from '../support/suite.ts';
import { Cluster, configurationOf } from './cluster.ts';
import { ofType, SingleCore } from './single_core.ts';

for (const [name, lastIndex, lastTerm, granted] of [
  ['grants a vote to a candidate with a newer last term and a shorter log', 1, 3, true],
  ['denies a vote to a candidate with an older last term and a longer log', 9, 1, false],
  ['grants a vote to a candidate with the same last term and log length', 2, 2, true],
  ['grants a vote to a candidate with the same last term and a longer log', 3, 2, true],
  ['denies a vote to a candidate with the same last term and a shorter log', 1, 2, false],
] as const) {
  test(name, () => {
    const node = new SingleCore({ terms: [1, 2] });
    const ask = { from: 2, to: 1, term: 5, lastIndex, lastTerm };
    const preVote = node.step({ ...ask, type: 'preVoteRequest' });
    assert.is(ofType(preVote.messages, 'preVoteResponse')[0]?.granted, granted);
    const vote = node.step({ ...ask, type: 'voteRequest', transfer: false });
    assert.is(ofType(vote.messages, 'voteResponse')[0]?.granted, granted);
  });
}

test('never elects a node that lacks a committed entry', () => {
  const cluster = new Cluster(configurationOf([1, 2, 3]));
  const leader = cluster.elect(1);
  cluster.partition([3]);
  leader.propose('committed');
  cluster.deliver();
  assert.is(leader.machine.index, 2);
  leader.crash();
  cluster.heal();
  for (let i = 0; i < 5; i++) {
    cluster.node(3).raft.campaign();
    cluster.node(3).pump();
    cluster.deliver();
    assert.is.not(cluster.node(3).raft.role, 'leader');
  }
  cluster.runUntil(() => cluster.leader() !== undefined, 'a leader');
  assert.is(cluster.leader()?.id, 2);
});

test.run();

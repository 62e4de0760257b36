/**
 * Raft paper, section 5.2: leader election with randomised timeouts. A node votes once per term, and persists
 * its term and vote before it sends them.
 */

import * as assert from 'uvu/assert';
import { EMPTY_CONFIGURATION } from '../../src/raft/configuration.ts';
import { test } from '../support/suite.ts';
import { Cluster, configurationOf } from './cluster.ts';
import { ofType, SingleCore } from './single_core.ts';

test('draws the election timeout from [electionTicks, 2 * electionTicks)', () => {
  for (const [drawn, ticks] of [
    [0, 10],
    [0.5, 15],
    [0.999, 19],
  ] as const) {
    const node = new SingleCore({ raft: { random: () => drawn } });
    node.ticks(ticks - 1);
    assert.is(node.raft.role, 'follower');
    node.ticks(1);
    assert.is(node.raft.role, 'preCandidate');
  }
});

test('elects a sole voter at once when it campaigns or times out', () => {
  const asked = new SingleCore({ configuration: configurationOf([1]) });
  asked.raft.campaign();
  assert.is(asked.raft.role, 'leader');
  asked.raft.campaign();
  assert.is(asked.raft.term, 1, 'a leader does not campaign');
  assert.is(asked.raft.counts.elections, 1);
  const waited = new SingleCore({ configuration: configurationOf([1]) });
  waited.ticks(10);
  assert.is(waited.raft.role, 'leader');
});

test('lets a sole voter act as leader only after its term is persisted', () => {
  // A sole voter needs no other vote. After a crash it could otherwise lead the same term again with a
  // different log.
  const node = new SingleCore({ configuration: configurationOf([1], [2]) });
  node.raft.campaign();
  const first = node.raft.ready();
  assert.equal(first.messages, []);
  assert.is(ofType(first.messagesAfterAppend, 'appendRequest').length, 1);
  node.sync(first);
  node.ticks(2);
  assert.ok(node.raft.ready().messages.length > 0, 'from then on messages are sent at once');
});

test('never campaigns as a learner, a non-member or a node without a configuration', () => {
  for (const configuration of [configurationOf([2, 3], [1]), configurationOf([2, 3]), EMPTY_CONFIGURATION]) {
    const node = new SingleCore({ configuration });
    node.raft.step({ type: 'heartbeatRequest', from: 2, to: 1, term: 1, commit: 0, readRound: 0 });
    assert.is(node.raft.leader, 2);
    node.raft.campaign();
    node.ticks(100);
    assert.is(node.raft.role, 'follower');
    assert.is(node.raft.term, 1);
    assert.is(node.raft.leader, 0, 'a silent leader is forgotten');
  }
});

test('sends vote requests only after the term and the vote are persisted', () => {
  const node = new SingleCore();
  node.raft.campaign();
  node.drain();
  node.raft.step({ type: 'preVoteResponse', from: 2, to: 1, term: 1, granted: true });
  const ready = node.raft.ready();
  assert.equal(ready.hardState, { term: 1, vote: 1, commit: 0 });
  assert.equal(ready.messages, []);
  assert.equal(
    ofType(ready.messagesAfterAppend, 'voteRequest').map(({ to, term }) => ({ to, term })),
    [
      { to: 2, term: 1 },
      { to: 3, term: 1 },
    ],
  );
});

test('grants its vote to only one candidate per term, also after a restart', () => {
  const node = new SingleCore({ term: 1 });
  const ask = { type: 'voteRequest', to: 1, term: 2, lastIndex: 0, lastTerm: 0, transfer: false } as const;
  node.raft.step({ ...ask, from: 2 });
  const ready = node.raft.ready();
  assert.equal(ready.hardState, { term: 2, vote: 2, commit: 0 });
  assert.equal(ready.messages, [], 'the answer waits for the disk');
  assert.ok(ofType(ready.messagesAfterAppend, 'voteResponse')[0]?.granted);
  assert.ok(ofType(node.step({ ...ask, from: 2 }).messages, 'voteResponse')[0]?.granted);
  assert.not(ofType(node.step({ ...ask, from: 3 }).messages, 'voteResponse')[0]?.granted);
  const restarted = new SingleCore({ term: 2, vote: 2 });
  assert.not(ofType(restarted.step({ ...ask, from: 3 }).messages, 'voteResponse')[0]?.granted);
});

test('reverts a candidate to follower when a majority rejects it or a leader appears', () => {
  const node = new SingleCore();
  node.raft.campaign();
  node.drain();
  node.raft.step({ type: 'preVoteResponse', from: 2, to: 1, term: 1, granted: true });
  node.drain();
  assert.is(node.raft.role, 'candidate');
  node.step({ type: 'preVoteResponse', from: 3, to: 1, term: 1, granted: true });
  assert.is(node.raft.role, 'candidate', 'a late pre-vote is no vote');
  node.step({ type: 'voteResponse', from: 2, to: 1, term: 1, granted: false });
  node.step({ type: 'voteResponse', from: 2, to: 1, term: 1, granted: false });
  assert.is(node.raft.role, 'candidate', 'one voter counts once');
  node.step({ type: 'voteResponse', from: 3, to: 1, term: 1, granted: false });
  assert.is(node.raft.role, 'follower');

  const other = new SingleCore({ term: 3 });
  other.raft.campaign();
  other.step({ type: 'heartbeatRequest', from: 2, to: 1, term: 3, commit: 0, readRound: 0 });
  assert.is(other.raft.role, 'follower');
  assert.is(other.raft.leader, 2);
});

test('resolves a split vote at the next election timeouts', () => {
  const cluster = new Cluster(configurationOf([1, 2, 3, 4]), { seed: 5 });
  for (const node of cluster.all) node.raft.campaign();
  cluster.runUntil(() => cluster.leader() !== undefined, 'a leader');
  const leader = cluster.leader()!;
  cluster.run(3);
  for (const node of cluster.all) assert.is(node.raft.leader, leader.id);
});

test.run();

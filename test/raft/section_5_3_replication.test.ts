/**
 * Raft paper, section 5.3, with pipelining (thesis 10.2.2): consistency check, repair of diverged logs, flow
 * control, lost messages.
 */

import * as assert from 'uvu/assert';
import { KvError } from '../../src/foundation/errors.ts';
import { Inflight } from '../../src/raft/state/progress.ts';
import type { AppendRequest, Message } from '../../src/raft/types.ts';
import { test } from '../support/suite.ts';
import { Cluster, configurationOf } from './cluster.ts';
import { command, ofType, SingleCore } from './single_core.ts';

const bytes = (length: number): Uint8Array => new Uint8Array(length);

/** Returns a leader whose follower 2 is caught up. */
function leaderWithSyncedFollower(): SingleCore {
  const node = new SingleCore().lead();
  node.drain();
  node.acknowledge(2, 1);
  return node;
}

/** Figure 7: possible follower logs when a new leader is elected. */
const FIGURE_7: Record<string, number[]> = {
  a: [1, 1, 1, 4, 4, 5, 5, 6, 6],
  b: [1, 1, 1, 4],
  c: [1, 1, 1, 4, 4, 5, 5, 6, 6, 6, 6],
  d: [1, 1, 1, 4, 4, 5, 5, 6, 6, 6, 7, 7],
  e: [1, 1, 1, 4, 4, 4, 4],
  f: [1, 1, 1, 2, 2, 2, 3, 3, 3, 3, 3],
};

for (const [name, terms] of Object.entries(FIGURE_7)) {
  test(`repairs a diverged follower log in few round trips (Raft paper, figure 7, case ${name})`, () => {
    const leader = new SingleCore({ terms: [1, 1, 1, 4, 4, 5, 5, 6, 6, 6], term: 7 }).lead();
    const follower = new SingleCore({ id: 2, terms, term: 7 });
    let messages = leader.drain().messages.filter((message) => message.to === 2);
    let rounds = 0;
    for (; messages.length > 0 && rounds < 20; rounds++) {
      const answers = messages.flatMap((message) => follower.step(message).messages);
      messages = answers
        .flatMap((answer) => leader.step(answer).messages)
        .filter((message) => message.to === 2);
    }
    assert.equal(
      follower.log.list.map((entry) => entry.term),
      [1, 1, 1, 4, 4, 5, 5, 6, 6, 6, 8],
    );
    assert.ok(rounds <= 6, `${rounds} rounds`);
  });
}

test("batches proposals into one message per follower, sent in parallel with the leader's write", () => {
  const node = leaderWithSyncedFollower();
  for (let i = 0; i < 5; i++) assert.ok(node.raft.propose([bytes(10)]).ok);
  const ready = node.raft.ready();
  assert.is(ready.entries.length, 5);
  assert.equal(
    ofType(ready.messages, 'appendRequest').map(({ to, entries }) => ({ to, count: entries.length })),
    [{ to: 2, count: 5 }],
  );
  assert.not(node.raft.hasReady());
});

test('appends one log entry per proposed command and returns the position', () => {
  const node = leaderWithSyncedFollower();
  assert.equal(node.raft.propose([bytes(1), bytes(2)]), { ok: true, term: 1, index: 2 });
  assert.equal(node.raft.propose([bytes(1)]), { ok: true, term: 1, index: 4 });
  assert.equal(new SingleCore().raft.propose([bytes(1)]), { ok: false, reason: 'notLeader' });
});

test('limits in-flight appends by bytes and sends more when they are acknowledged', () => {
  const node = leaderWithSyncedFollower();
  node.drain();
  for (let i = 0; i < 9; i++) node.raft.propose([bytes(900)]);
  const sent = ofType(node.drain().messages, 'appendRequest').filter((message) => message.to === 2);
  assert.is(sent.length, 4, '4 of 916 bytes fit into 4000');
  const more = ofType(node.acknowledge(2, 3).messages, 'appendRequest').filter(({ to }) => to === 2);
  assert.equal(
    more.filter(({ entries }) => entries.length > 0).map(({ prevIndex }) => prevIndex),
    [5, 6],
    'two acknowledged, two more sent',
  );
});

test('counts in-flight appends exactly, however long the queue grows', () => {
  const inflight = new Inflight();
  for (let i = 1; i <= 1000; i++) inflight.add(i, i);
  inflight.freeTo(600);
  assert.is(inflight.sizeBytes, (1000 * 1001 - 600 * 601) / 2);
  inflight.freeTo(599);
  inflight.freeTo(999);
  assert.is(inflight.sizeBytes, 1000);
  inflight.freeTo(1000);
  assert.is(inflight.sizeBytes, 0);
});

test('sends an entry in its own message when it exceeds every size limit', () => {
  const node = leaderWithSyncedFollower();
  node.raft.propose([bytes(9000)]);
  const sent = ofType(node.drain().messages, 'appendRequest').filter(({ to }) => to === 2);
  assert.equal(
    sent.map(({ entries }) => entries.length),
    [1],
  );
});

test('limits an append message to maxAppendBytes', () => {
  const node = leaderWithSyncedFollower();
  for (let i = 0; i < 6; i++) node.raft.propose([bytes(400)]);
  const sent = ofType(node.drain().messages, 'appendRequest').filter(({ to }) => to === 2);
  assert.equal(
    sent.map(({ entries }) => entries.length),
    [2, 2, 2],
  );
});

test('sends a single probe instead of streaming to a follower that has never responded', () => {
  const node = leaderWithSyncedFollower();
  node.raft.propose([bytes(10)]);
  const toSilent = ofType(node.drain().messages, 'appendRequest').filter(({ to }) => to === 3);
  assert.equal(toSilent, []);
});

test('returns to probing when a follower rejects an append, and ignores stale rejections', () => {
  const node = leaderWithSyncedFollower();
  node.raft.propose([bytes(10), bytes(10), bytes(10)]);
  node.drain();
  node.acknowledge(2, 2);
  const late = { ...node.appendResponse(2, 1), rejected: true, hintIndex: 1, hintTerm: 1 };
  assert.equal(node.step(late).messages, []);
  const refusal = { ...node.appendResponse(2, 4), rejected: true, hintIndex: 2, hintTerm: 1 };
  const sent = ofType(node.step(refusal).messages, 'appendRequest');
  assert.equal(
    sent.map(({ prevIndex }) => prevIndex),
    [2],
  );
  assert.is(node.raft.status().progress[0]?.state, 'probe');
  assert.equal(node.step({ ...refusal, index: 7 }).messages, [], 'an answer to nothing that is under way');
  assert.equal(node.acknowledge(2, 99).messages, [], 'an acknowledgement of what does not exist');
});

test('probes once per heartbeat interval when a follower has lost acknowledged entries', () => {
  const node = leaderWithSyncedFollower();
  node.raft.propose([bytes(10), bytes(10), bytes(10)]);
  node.drain();
  node.acknowledge(2, 4);
  node.raft.propose([bytes(10)]);
  node.drain();
  const appends = (messages: readonly Message[]): AppendRequest[] =>
    ofType(messages, 'appendRequest').filter(({ to }) => to === 2);
  const refuse = (index: number): Message => ({
    ...node.appendResponse(2, index),
    rejected: true,
    hintIndex: 1,
    hintTerm: 1,
  });
  // The follower now has only entry 1. It rejects the next append, and then the probe at the index it had
  // acknowledged.
  const [probe, ...more] = appends(node.step(refuse(5)).messages);
  assert.equal([probe?.prevIndex, more.length], [4, 0]);
  assert.equal(node.step(refuse(4)).messages, [], 'nothing that could be sent would be taken');
  // In the first interval the leader only records the follower's position.
  node.ticks(2);
  node.drain();
  for (let interval = 0; interval < 3; interval++) {
    node.raft.step({ type: 'heartbeatResponse', from: 2, to: 1, term: 1, readRound: 0 });
    node.ticks(2);
    const asked = appends(node.drain().messages);
    assert.equal(
      asked.map(({ prevIndex, entries }) => [prevIndex, entries.length]),
      [[4, 0]],
    );
    assert.equal(node.step(refuse(4)).messages, []);
  }
  const sent = appends(node.acknowledge(2, 4).messages);
  assert.equal(
    sent.map(({ prevIndex, entries }) => [prevIndex, entries.length]),
    [[4, 1]],
    'mended: it gets on',
  );
});

test('probes a follower after a lost connection and resumes streaming when it responds', () => {
  const node = leaderWithSyncedFollower();
  node.raft.peerUnreachable(2);
  node.raft.peerUnreachable(2);
  node.raft.peerUnreachable(77);
  assert.is(node.raft.status().progress[0]?.state, 'probe');
  node.raft.propose([bytes(10)]);
  node.drain();
  node.acknowledge(2, 2);
  assert.is(node.raft.status().progress[0]?.state, 'replicate');
});

test('resends the last append after heartbeats reveal that it was lost', () => {
  const cluster = new Cluster(configurationOf([1, 2, 3]));
  const leader = cluster.elect(1);
  cluster.run(3);
  leader.propose('lost');
  cluster.deliver((message) => message.to !== 2);
  assert.is(cluster.node(2).raft.status().lastIndex, 1);
  cluster.run(8);
  assert.is(cluster.node(2).machine.index, 2);
});

test('does not resend all entries when a follower is slow to persist its first append', () => {
  const node = new SingleCore().lead();
  node.raft.propose([bytes(900)]);
  const first = ofType(node.drain().messages, 'appendRequest').filter(({ to }) => to === 2);
  assert.is(first.length, 1);
  assert.is(node.raft.status().progress[0]?.state, 'probe');
  const sent: number[] = [];
  for (let interval = 0; interval < 5; interval++) {
    const { id: to, term } = node.raft;
    for (const from of [2, 3]) node.step({ type: 'heartbeatResponse', from, to, term, readRound: 0 });
    node.ticks(2);
    const appends = ofType(node.drain().messages, 'appendRequest').filter((message) => message.to === 2);
    sent.push(...appends.map(({ entries }) => entries.length));
  }
  assert.ok(sent.length >= 4, 'asked at each heartbeat');
  assert.ok(
    sent.every((count) => count === 0),
    `entries sent again: ${sent}`,
  );
});

test('sends the commit index to followers without a new proposal, capped at their match index', () => {
  const cluster = new Cluster(configurationOf([1, 2, 3]));
  const leader = cluster.elect(1);
  leader.propose('x');
  cluster.deliver();
  for (const node of cluster.all) assert.is(node.machine.index, 2);

  const follower = new SingleCore({ id: 2, terms: [1, 1, 1] });
  follower.step(follower.append(1, 2, 1, 1, [command(2, 2)], 3));
  assert.is(follower.raft.commitIndex, 2);
  const other = new SingleCore({ id: 2, terms: [1, 1, 1] });
  other.step(other.append(1, 2, 1, 1, [], 3));
  assert.is(other.raft.commitIndex, 1, 'entries 2 and 3 may not be the leader’s');
});

test('sends the commit index at once to a follower that acknowledges after the commit', () => {
  const node = leaderWithSyncedFollower();
  const told = ofType(node.acknowledge(3, 1).messages, 'appendRequest');
  assert.equal(
    told.map(({ to, commit, entries }) => [to, commit, entries.length]),
    [[3, 1, 0]],
  );
});

test('acknowledges an append of committed entries without comparing or replacing them', () => {
  const node = new SingleCore({ terms: [1, 1, 1], commit: 3 });
  const again = ofType(node.step(node.append(2, 2, 1, 1, [command(2, 1)])).messages, 'appendResponse');
  assert.equal(
    again.map(({ rejected, index }) => ({ rejected, index })),
    [{ rejected: false, index: 3 }],
  );
  const longer = node.step(node.append(2, 2, 1, 1, [command(2, 1), command(3, 1), command(4, 2)]));
  assert.is(ofType(longer.messages, 'appendResponse')[0]?.index, 4);
  assert.is(node.log.lastIndex(), 4);
});

test('keeps later log entries when a stale, shorter append arrives', () => {
  const node = new SingleCore({ terms: [1] });
  node.step(node.append(2, 1, 1, 1, [command(2, 1), command(3, 1)]));
  node.step(node.append(2, 1, 1, 1, [command(2, 1)]));
  assert.is(node.log.lastIndex(), 3);
});

test('rejects an append with unordered or future entries and leaves the log unchanged', () => {
  const node = new SingleCore({ terms: [1] });
  for (const entry of [command(3, 1), command(2, 9)]) {
    let code = '';
    try {
      node.raft.step(node.append(2, 1, 1, 1, [entry]));
    } catch (error) {
      code = error instanceof KvError ? error.code : String(error);
    }
    assert.is(code, 'PROTOCOL');
    assert.is(node.raft.status().lastIndex, 1);
  }
});

test('ignores a second leader in the same term', () => {
  const node = new SingleCore({ terms: [1] });
  node.step(node.append(2, 1, 1, 1, []));
  assert.equal(node.step(node.append(3, 1, 1, 1, [command(2, 1)])).messages, []);
  assert.is(node.raft.leader, 2);
});

test('bounds the uncommitted log across terms but always admits one batch', () => {
  // A per-term limit lets the log grow without bound if successive leaders fail to commit. This has happened
  // in other systems.
  const node = new SingleCore({ terms: [1, 1], raft: { maxUncommittedBytes: 1000 } }).lead();
  assert.ok(node.raft.propose([bytes(500)]).ok);
  assert.equal(node.raft.propose([bytes(500)]), { ok: false, reason: 'overloaded' });
  node.drain();
  node.raft.step(node.append(2, 5, 3, 2, []));
  node.drain();
  node.lead();
  assert.equal(node.raft.propose([bytes(500)]), { ok: false, reason: 'overloaded' });
  node.drain();
  const { lastIndex } = node.raft.status();
  node.acknowledge(2, lastIndex);
  assert.is(node.raft.commitIndex, lastIndex);
  assert.ok(node.raft.propose([bytes(5000)]).ok, 'nothing is uncommitted: even a large one');
  assert.equal(node.raft.propose([bytes(1)]), { ok: false, reason: 'overloaded' });
});

test('pauses the delivery of committed entries while too many wait to be applied', () => {
  const node = new SingleCore({
    terms: [1, 1, 1],
    term: 1,
    raft: { maxUncommittedBytes: 20, maxAppendBytes: 1 },
  });
  node.raft.step({ type: 'heartbeatRequest', from: 2, to: 1, term: 1, commit: 3, readRound: 0 });
  const got: number[] = [];
  while (node.raft.hasReady()) got.push(...node.raft.ready().committed.map((entry) => entry.index));
  assert.equal(got, [1, 2, 3], 'one batch may pass the bound');
  node.raft.step(node.append(2, 1, 3, 1, [command(4, 1)], 4));
  const ready = node.raft.ready();
  node.log.append(ready.entries);
  node.raft.appended(1, 4);
  assert.equal(node.raft.ready().committed, []);
  node.raft.applied(3);
  assert.equal(
    node.raft.ready().committed.map((entry) => entry.index),
    [4],
  );
});

test.run();

/**
 * Tests the fast path of a single-node leader: when it is available, and that it leaves the Raft core in the
 * same state as the regular path.
 */

import * as assert from 'uvu/assert';
import { ENTRY_COMMAND } from '../../src/raft/types.ts';
import { test } from '../support/suite.ts';
import { configurationOf } from './cluster.ts';
import { SingleCore } from './single_core.ts';

const data = new Uint8Array([1, 2, 3]);

function singleNodeLeader(): SingleCore {
  const node = new SingleCore({ configuration: configurationOf([1]) }).lead([]);
  node.drain();
  return node;
}

test('appends, commits and delivers an entry in one step on the single-node fast path', () => {
  const node = singleNodeLeader();
  const { raft } = node;
  for (let i = 2; i < 10; i++) {
    const entry = raft.appendSingleNode(data);
    assert.equal(entry, { index: i, term: 1, kind: ENTRY_COMMAND, data });
    assert.is(raft.status().lastIndex, i - 1, 'nothing happened yet');
    node.log.append([entry!]);
    raft.commitSingleNode(entry!);
    assert.equal([raft.status().lastIndex, raft.commitIndex], [i, i]);
  }
  // Only the commit index hint remains to be written.
  const ready = node.sync(raft.ready());
  assert.equal([ready.entries.length, ready.committed.length, ready.mustSync], [0, 0, false]);
  assert.is(ready.hardState?.commit, 9);
  assert.is(raft.hasReady(), false);
  // The regular path continues from the next index.
  assert.equal(raft.propose([data]), { ok: true, term: 1, index: 10 });
  const drained = node.drain();
  assert.equal(
    drained.committed.map(({ index }) => index),
    [10],
  );
  assert.is(raft.appendSingleNode(data)?.index, 11);
});

test("disables the single-node fast path before the term's first commit and while work is pending", () => {
  const fresh = new SingleCore({ configuration: configurationOf([1]) });
  assert.is(fresh.raft.appendSingleNode(data), undefined, 'a follower');
  const node = new SingleCore({ configuration: configurationOf([1]), terms: [1, 1], term: 1 }).lead([]);
  node.drain();
  assert.ok(node.raft.appendSingleNode(data));
  node.raft.propose([data]);
  assert.is(node.raft.appendSingleNode(data), undefined, 'not handed out');
  const ready = node.raft.ready();
  assert.is(node.raft.appendSingleNode(data), undefined, 'not durable');
  node.log.append(ready.entries);
  node.raft.appended(ready.appendTerm, ready.entries.at(-1)!.index);
  assert.is(node.raft.appendSingleNode(data), undefined, 'not delivered');
  const { committed } = node.raft.ready();
  assert.is(node.raft.appendSingleNode(data), undefined, 'not applied');
  node.raft.applied(committed.at(-1)!.index);
  assert.ok(node.raft.appendSingleNode(data));

  const young = new SingleCore({ configuration: configurationOf([1]) });
  young.raft.campaign();
  for (let i = 0; i < 10 && young.raft.role !== 'leader'; i++) young.raft.ready();
  assert.is(young.raft.role, 'leader');
  assert.is(young.raft.appendSingleNode(data), undefined, 'the first entry of the term is not committed');
});

test('disables the single-node fast path with other members, and rejects unexpected commits', () => {
  const three = new SingleCore().lead();
  three.drain();
  three.acknowledge(2, 1);
  assert.is(three.raft.appendSingleNode(data), undefined);

  const node = singleNodeLeader();
  const member = { peerAddress: 'p', clientAddress: 'c' };
  assert.is(node.raft.proposeConfiguration({ type: 'addLearner', member }).ok, true);
  node.drain();
  assert.is(node.raft.appendSingleNode(data), undefined, 'a learner wants the entries too');

  const other = singleNodeLeader();
  const entry = other.raft.appendSingleNode(data)!;
  assert.throws(() => other.raft.commitSingleNode({ ...entry, index: entry.index + 1 }));
  assert.throws(() => other.raft.commitSingleNode({ ...entry, term: entry.term + 1 }));
  other.raft.propose([data]);
  assert.throws(() => other.raft.commitSingleNode(entry), /single-node commit of entry/);
});

test.run();

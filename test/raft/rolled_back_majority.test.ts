/** A majority that was rolled back can elect a leader that lacks entries which a follower committed. */
import * as assert from 'uvu/assert';
import { test } from '../support/suite.ts';
import { command, ofType, SingleCore } from './single_core.ts';

/** Has committed four entries of term 1. Its leader of term 2 has only the first two. */
function intactFollower(): SingleCore {
  const node = new SingleCore({ terms: [1, 1, 1, 1], commit: 4, applied: 4 });
  node.step({ type: 'heartbeatRequest', from: 2, to: 1, term: 2, commit: 0, readRound: 0 });
  return node;
}

test('acknowledges and appends nothing when the leader contradicts a committed entry', () => {
  const node = intactFollower();
  const forked = [3, 4, 5].map((index) => command(index, 2));
  for (const append of [
    node.append(2, 2, 2, 1, forked.slice(0, 1)),
    node.append(2, 2, 2, 1, forked, 5),
    node.append(2, 2, 3, 2, []),
  ])
    assert.equal(ofType(node.step(append).messages, 'appendResponse'), []);
  assert.equal(
    node.log.list.map(({ term }) => term),
    [1, 1, 1, 1],
  );
});

test("serves no read when the leader's commit index points to a local entry of an older term", () => {
  const node = intactFollower();
  const readAt = (index: number): number[] => {
    node.raft.readIndex(index);
    const { context } = ofType(node.drain().messages, 'readIndexRequest')[0]!;
    const { readies } = node.step({ type: 'readIndexResponse', from: 2, to: 1, term: 2, context, index });
    return readies.flatMap(({ readStates }) => readStates.map((state) => state.index));
  };
  assert.equal([3, 4, 5].map(readAt), [[], [], [5]]);
});

test.run();

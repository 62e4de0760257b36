/** Tests the invariant that committed entries stay on the disks of a majority, with made-up nodes. */
import * as assert from 'uvu/assert';
import { test } from '../support/suite.ts';
import { type Holdings, KeptCopies } from './harness/invariants/kept_copies.ts';

/** Starts one voter for each index, which is the last entry that it has. */
function cluster(...indexes: number[]) {
  const messages: string[] = [];
  const copies = new KeptCopies((_invariant, _node, message) => void messages.push(message));
  const voters = indexes.map((_, at) => at + 1);
  const whole = (index: number): Holdings => ({
    treeIndex: index,
    cutIndex: index,
    lastIndex: index,
    voters,
  });
  const empty = (index: number): Holdings => ({ ...whole(index), treeIndex: 0 });
  for (const id of voters) copies.opened(id, whole(indexes[id - 1]!), false);
  return { copies, messages, whole, empty };
}

test('reports an emptied tree whose entries a third node lacks', () => {
  const { copies, messages, empty } = cluster(90, 80, 20);
  copies.observe(2, empty(80));
  assert.equal(messages, [
    'node 2 emptied its tree and gave up entries 1 to 80: of the voters 1, 2, 3, only [1] still hold entry 21',
  ]);
});

test('accepts one emptied tree of three at a time', () => {
  const { copies, messages, whole, empty } = cluster(90, 90, 90);
  copies.observe(2, empty(90));
  copies.observe(2, whole(90));
  copies.observe(3, empty(90));
  assert.equal(messages, []);
  copies.opened(2, empty(90), true);
  assert.match(messages.join(), 'only [1] still hold entry 1');
});

test('counts an injected loss only once the node deletes what is left', () => {
  const { copies, messages, empty } = cluster(90, 80, 20);
  copies.opened(2, empty(80), false);
  copies.observe(2, empty(80));
  assert.equal(messages, []);
  copies.deletesDamagedTree(2);
  assert.match(messages.join(), 'node 2 deleted its damaged tree');
});

test('reports a log that is cut beyond the tree', () => {
  const { copies, messages, whole } = cluster(90, 50, 20);
  copies.observe(2, { ...whole(80), treeIndex: 50 });
  assert.match(messages.join(), 'node 2 cut its log and gave up entries 51 to 80');
});

test('accepts a majority of voters that the node does not know yet', () => {
  const { copies, messages, whole, empty } = cluster(90, 50, 20);
  copies.opened(4, { ...whole(90), voters: [1, 2, 4] }, false);
  copies.observe(2, empty(50));
  assert.equal(messages, []);
});

test.run();

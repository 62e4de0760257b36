/** A PendingMap keeps its entries and their order when it moves to a new Map. */
import * as assert from 'uvu/assert';
import { PendingMap } from '../src/foundation/pending_map.ts';
import { test } from './suite.ts';

test('a move in the middle of an iteration loses nothing and brings no deleted entry back', () => {
  const map = new PendingMap<number, string>();
  for (const [key, value] of ['a', 'b', 'c'].entries()) map.set(key, value);
  const seen = [];
  for (const value of map.values()) {
    seen.push(value);
    for (let key = 3; key < 10_000; key++) {
      map.set(key, 'short-lived');
      map.delete(key);
    }
    map.delete(1);
  }
  assert.equal(seen, ['a', 'c']);
  assert.equal([map.size, map.get(0), map.has(1), map.get(2)], [2, 'a', false, 'c']);
});

test.run();

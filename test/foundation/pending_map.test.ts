/** A PendingMap keeps its entries and their order when it moves to a new Map, and lets deleted ones go. */
import { setImmediate } from 'node:timers/promises';
import { setFlagsFromString } from 'node:v8';
import { runInNewContext } from 'node:vm';
import * as assert from 'uvu/assert';
import { PendingMap } from '../../src/foundation/maps/pending_map.ts';
import { seeded } from '../support/seeded.ts';
import { test } from '../support/suite.ts';

test('PendingMap loses and resurrects no entry when it is rebuilt during iteration', () => {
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

test('PendingMap matches Map, including order, under random sets and deletes', () => {
  const random = seeded(1);
  const [map, model] = [new PendingMap<number, number>(), new Map<number, number>()];
  for (let step = 0; step < 30_000; step++) {
    const key = Math.floor(random() * 50);
    if (random() < 0.5) assert.is(map.delete(key), model.delete(key));
    else for (const each of [map, model]) each.set(key, step);
    assert.is(map.get(key), model.get(key));
    if (step % 100 === 0) assert.equal([...map], [...model]);
  }
});

test('PendingMap does not retain deleted values after its hash table is replaced', async () => {
  setFlagsFromString('--expose-gc');
  const map = new PendingMap<number, object>();
  map.set(0, {});
  map.set(1, {});
  const deleted = new WeakRef(map.get(1)!);
  // A paused iteration holds the first table, as the old generation does until a full collection.
  const paused = map.values();
  paused.next();
  for (let key = 2; key < 100; key++) map.set(key, {});
  map.delete(1);
  await setImmediate();
  runInNewContext('gc')();
  assert.is(deleted.deref(), undefined);
  assert.is([...paused].length, 98);
});

test.run();

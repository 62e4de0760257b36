/**
 * Tests that the engine benchmark's keys and values are deterministic and distinct, and that every read can
 * be verified.
 */

import * as assert from 'uvu/assert';
import {
  Dataset,
  KEY_BYTES,
  type KeyKind,
  KeySet,
  makeEngineValues,
} from '../../../bench/cases/engine/data.ts';
import { VALUE_BYTES } from '../../../bench/harness/load.ts';
import { test } from '../../support/suite.ts';

const COUNT = 1_234;
const texts = (kind: KeyKind): string[] => {
  const keys = new KeySet(COUNT, kind);
  return Array.from({ length: COUNT }, (_, n) => keys.at(n).toString('latin1'));
};

test('generates the same benchmark keys in sorted and in shuffled order', () => {
  const sorted = texts('sorted');
  const shuffled = texts('shuffled');
  assert.equal(sorted, [...sorted].sort());
  assert.is(new Set(sorted).size, COUNT);
  assert.not.equal(shuffled, sorted);
  assert.equal([...shuffled].sort(), sorted);
  assert.equal(texts('shuffled'), shuffled);
  for (const key of sorted) assert.is(key.length, KEY_BYTES);
});

test('generates absent benchmark keys that sort between the existing ones', () => {
  const present = new Set(texts('sorted'));
  const sorted = [...present].sort();
  const absent = texts('absent');
  assert.is(new Set(absent).size, COUNT);
  for (const key of absent) {
    assert.not.ok(present.has(key));
    assert.is(key.length, KEY_BYTES);
    assert.ok(key > sorted[0]!);
  }
  const inside = absent.filter((key) => key < sorted.at(-1)!).length;
  assert.ok(inside >= COUNT - 10, `${inside} lie before the last key`);
});

test('wraps benchmark key indexes around, and keeps a returned key unchanged by later calls', () => {
  const keys = new KeySet(COUNT, 'shuffled');
  const first = keys.at(0);
  const text = first.toString('latin1');
  for (let n = 1; n < 20_000; n++) keys.at(n);
  assert.is(first.toString('latin1'), text);
  assert.equal(keys.at(COUNT), first);
  assert.is(keys.id(COUNT), keys.id(0));
});

test('derives each benchmark value from its key, regardless of key order', () => {
  const data = new Dataset(new KeySet(COUNT, 'shuffled'));
  const sorted = data.withKeys('sorted');
  for (let n = 0; n < COUNT; n++)
    assert.ok(data.valueOf(n).equals(sorted.valueOf(data.keys.id(n))), `position ${n}`);
  const values = makeEngineValues();
  assert.equal(values, makeEngineValues());
  assert.is(
    new Set(values.map((value) => value.readUInt16BE(0))).size,
    values.length,
    'told apart by two bytes',
  );
  for (const value of values) assert.is(value.length, VALUE_BYTES);
});

test('detects a wrong value returned during a benchmark', () => {
  const data = new Dataset(new KeySet(COUNT, 'sorted'));
  data.check(5, new Uint8Array(data.valueOf(5)));
  assert.throws(() => data.check(5, undefined), /key 5 is not there/);
  assert.throws(() => data.check(5, data.valueOf(5).subarray(1)), /were not written/);
  assert.throws(() => data.check(5, data.valueOf(6)), /were not written/);
});

test.run();

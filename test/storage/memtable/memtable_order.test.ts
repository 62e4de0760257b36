/**
 * Tests that a memtable that sorts keys in batches returns the same results as one that sorts on every put.
 */
import * as fc from 'fast-check';
import * as assert from 'uvu/assert';
import { Memtable } from '../../../src/storage/memtable/memtable.ts';
import { test } from '../../support/suite.ts';

const memtable = (defersOrder: boolean) => new Memtable({ sizeBytes: 1 << 20, build: 'debug', defersOrder });
const put = (to: Memtable, key: Uint8Array, revision: number, value = key) =>
  to.put(key, value, revision, 1, 1, 0, 0, 0n, 0);

test('includes all earlier puts in every ordered read of the memtable', async () => {
  const [deferred, eager] = [memtable(true), memtable(false)];
  const key = fc.uint8Array({ minLength: 1, maxLength: 3, max: 7 });
  const page = {
    revision: 1e9,
    limit: 1e6,
    maxBytes: 1e9,
    keysOnly: false,
    start: new Uint8Array(0),
    end: undefined,
  };
  const reads = [
    (from: Memtable, start: Uint8Array) => from.scan({ ...page, start, reverse: false }),
    (from: Memtable, start: Uint8Array) => from.scan({ ...page, start, reverse: true }),
    (from: Memtable, end: Uint8Array) => from.scan({ ...page, end, reverse: true }),
    (from: Memtable, key: Uint8Array) =>
      from.versions({ ...page, after: { key, modRevision: 1e9 }, minRevision: 0, maxRevision: 1e9 }),
    (from: Memtable) => [...from.records()],
  ];
  const step = fc.tuple(
    fc.array(key, { minLength: 1, maxLength: 40, size: 'max' }),
    fc.constantFrom(...reads),
  );
  await fc.assert(
    fc.property(fc.array(step), (steps) => {
      let revision = 0;
      for (const [keys, read] of steps) {
        for (const one of keys) {
          put(deferred, one, ++revision);
          put(eager, one, revision);
        }
        assert.equal(read(deferred, keys[0]!), read(eager, keys[0]!));
      }
      // The reset must forget a key that is not linked yet.
      put(deferred, Uint8Array.of(0, 9), ++revision);
      deferred.reset();
      eager.reset();
    }),
  );
});

test('sorts a batch of keys that share a prefix, tie in the next eight bytes, or end in zeros', async () => {
  const tail = fc.array(fc.constantFrom([0], [1], [255], Array(8).fill(0)), { maxLength: 4 });
  const prefix = fc.uint8Array({ minLength: 1, maxLength: 20 });
  await fc.assert(
    fc.property(prefix, fc.array(tail, { maxLength: 200, size: 'max' }), (shared, tails) => {
      const table = memtable(true);
      const keys = tails.map((parts) => Buffer.from([...shared, ...parts.flat()]));
      for (const [at, key] of keys.entries()) put(table, key, at + 1);
      const found = [...table.records()].map(({ key }) => Buffer.from(key).toString('hex'));
      assert.equal(found, keys.map((key) => key.toString('hex')).sort());
    }),
  );
});

test('scans a memtable that is large enough to load its nodes ahead', () => {
  const table = memtable(true);
  const nameOf = (id: number): string => String(id).padStart(6, '0');
  for (let at = 0; at < 40_000; at++) put(table, Buffer.from(nameOf((at * 7919) % 40_000)), at + 1);
  for (const first of [0, 1, 20_000, 39_700, 39_999]) {
    const bounds = { start: Buffer.from(nameOf(first)), end: Buffer.from(nameOf(first + 700)) };
    const page = { ...bounds, revision: 1e9, limit: 1_000, maxBytes: 1e9, keysOnly: false, reverse: false };
    assert.equal(
      table.scan(page).records.map(({ value }) => Buffer.from(value).toString()),
      Array.from({ length: Math.min(700, 40_000 - first) }, (_, at) => nameOf(first + at)),
    );
  }
});

test('returns memtable keys in order when they exceed one batch', () => {
  const table = memtable(true);
  const keys = Array.from({ length: 30_000 }, (_, i) => `k${(i * 7919) % 30_000}`);
  for (const [i, key] of keys.entries()) put(table, Buffer.from(key), i + 1);
  assert.equal(
    [...table.records()].map(({ key }) => Buffer.from(key).toString()),
    keys.toSorted(),
  );
});

test('returns aligned copies of values that stay valid after the memtable is released', () => {
  const table = memtable(true);
  const source = Uint8Array.from({ length: 100_000 }, (_, i) => i % 251);
  const values = [0, 1, 100, 2048, 2049, 32_768, 32_769, 99_000].map((length, i) =>
    source.subarray(i, i + length),
  );
  const copies = values.map((value, i) => {
    put(table, Uint8Array.of(i), i + 1, value);
    return table.getCopy(Uint8Array.of(i))!;
  });
  table.reset();
  put(table, Uint8Array.of(1), 1, new Uint8Array(300_000));
  assert.equal(
    copies,
    values.map((value) => Buffer.from(value)),
  );
  for (const copy of copies) assert.is(copy.byteOffset % 8, 0);
});

test.run();

/**
 * Tests table memory. The allocator returns disjoint ranges and coalesces freed ones. No memory is reused
 * while a reader may access it.
 */
import * as fc from 'fast-check';
import * as assert from 'uvu/assert';
import { KvError } from '../../../src/foundation/errors.ts';
import { ExtentAllocator } from '../../../src/storage/tables/lookup/extent_allocator.ts';
import {
  MAX_READERS,
  SCRATCH_BYTES,
  TableMemory,
  TableViews,
  UNIT_BYTES,
} from '../../../src/storage/tables/lookup/table_memory.ts';
import { test } from '../../support/suite.ts';

const MIB = 1024 * 1024;

test('never overlaps random arena allocations and coalesces them when they are freed', async () => {
  const step = fc.record({ kind: fc.integer({ min: 0, max: 9 }), size: fc.integer({ min: 1, max: 70 }) });
  await fc.assert(
    fc.property(fc.array(step, { minLength: 20, maxLength: 200 }), fc.nat(), (steps, seed) => {
      const units = new ExtentAllocator();
      const owner: number[] = [];
      const held: { first: number; count: number }[] = [];
      const take = (first: number, count: number): void => {
        assert.ok(first >= 0 && first + count <= units.units, 'inside');
        for (let unit = first; unit < first + count; unit++) {
          assert.not.ok(owner[unit], `unit ${unit} was handed out twice`);
          owner[unit] = 1;
        }
        held.push({ first, count });
      };
      const give = (first: number, count: number): void => {
        for (let unit = first; unit < first + count; unit++) owner[unit] = 0;
        units.free(first, count);
      };
      for (const [i, { kind, size }] of steps.entries()) {
        if (kind === 0) {
          units.extend(size);
        } else if (kind < 6) {
          const first = units.allocate(size);
          if (first >= 0) take(first, size);
        } else if (held.length > 0) {
          const [one] = held.splice((seed + i) % held.length, 1);
          const { first, count } = one!;
          const kept = kind === 6 && count > 1 ? Math.ceil(count / 2) : 0;
          give(first + kept, count - kept);
          if (kept > 0) held.push({ first, count: kept });
        }
        const used = held.reduce((sum, { count }) => sum + count, 0);
        assert.is(units.freeUnits, units.units - used);
      }
      for (const { first, count } of held) give(first, count);
      assert.is(units.freeUnits, units.units);
      if (units.units > 0) assert.is(units.allocate(units.units), 0, 'the free space is one piece');
    }),
    { numRuns: 150 },
  );
});

test('packs arena allocations without gaps and picks the smallest free block that fits', () => {
  const units = new ExtentAllocator();
  units.extend(64);
  assert.equal(
    [13, 1, 5, 1, 44, 1].map((count) => units.allocate(count)),
    [0, 13, 14, 19, 20, -1],
  );
  units.free(14, 5);
  units.free(0, 13);
  units.free(20, 44);
  assert.equal(
    [45, 5, 14, 13].map((count) => units.allocate(count)),
    [-1, 14, 20, 0],
  );
});

test('keeps the contents of the table memory when it grows', () => {
  const memory = new TableMemory('debug');
  const first = memory.allocate(100);
  memory.u8[first] = 42;
  const large = memory.allocate(20 * MIB);
  assert.ok(large > 0 && (large + 20 * MIB <= first || large > first));
  assert.ok(memory.u8.length >= large + 20 * MIB);
  assert.is(memory.u8[first], 42);
  assert.is(memory.arenaBytes - memory.freeBytes, UNIT_BYTES + 20 * MIB);
  memory.free(large, 20 * MIB);
  const { arenaBytes } = memory;
  assert.ok(memory.allocate(20 * MIB) > 0);
  assert.is(memory.arenaBytes, arenaBytes, 'what was given back serves the same again');
});

test('reports a failure when the table memory cannot grow', () => {
  const memory = new TableMemory('debug', 3 * MIB);
  assert.is(memory.allocate(4 * MIB), 0);
  // The remaining memory is smaller than the usual growth step.
  assert.ok(memory.allocate(2 * MIB) > 0);
  let thrown: unknown;
  try {
    memory.mustAllocate(2 * MIB);
  } catch (error) {
    thrown = error;
  }
  assert.instance(thrown, KvError);
  assert.is(thrown instanceof KvError && thrown.code, 'UNAVAILABLE');
});

test('reuses retired table memory only after every reader has left its epoch', () => {
  const memory = new TableMemory('debug');
  const a = memory.addReader();
  const b = memory.addReader();
  assert.is.not(a.scratch, b.scratch);
  const views = new TableViews(memory.memory, 'debug');
  const used = (): number =>
    memory.arenaBytes - memory.freeBytes - 2 * Math.ceil(SCRATCH_BYTES / UNIT_BYTES) * UNIT_BYTES;

  const idle = memory.allocate(UNIT_BYTES);
  memory.retire(idle, UNIT_BYTES);
  assert.is(used(), 0, 'nobody reads: free at once');

  memory.publish(4711);
  views.epochOf(a.reader).enter();
  assert.is(views.publishedVersion(), 4711);
  const first = memory.allocate(2 * UNIT_BYTES);
  memory.retire(first, 2 * UNIT_BYTES);
  views.epochOf(b.reader).enter();
  const second = memory.allocate(UNIT_BYTES);
  memory.retire(second, UNIT_BYTES);
  assert.is(memory.retiredBytes, 3 * UNIT_BYTES);
  assert.is(used(), 3 * UNIT_BYTES);

  views.epochOf(a.reader).leave();
  memory.freeRetired();
  assert.is(memory.retiredBytes, UNIT_BYTES, 'b came in after the first was retired, but before the second');
  views.epochOf(b.reader).leave();
  views.epochOf(b.reader).enter();
  memory.freeRetired();
  assert.is(memory.retiredBytes, 0);
  assert.is(used(), 0);
});

test('reclaims table memory correctly when the epoch counter wraps around', () => {
  const memory = new TableMemory('debug');
  const { reader } = memory.addReader();
  memory.i32[65536 >>> 2] = 2 ** 31 - 2;
  for (let i = 0; i < 6; i++) {
    memory.epochOf(reader).enter();
    memory.retire(memory.allocate(UNIT_BYTES), UNIT_BYTES);
    assert.is(memory.retiredBytes, UNIT_BYTES);
    memory.epochOf(reader).enter();
    memory.freeRetired();
    assert.is(memory.retiredBytes, 0, `round ${i}`);
  }
  memory.i32[65536 >>> 2] = -1;
  memory.epochOf(reader).enter();
  memory.retire(memory.allocate(UNIT_BYTES), UNIT_BYTES);
  memory.epochOf(reader).enter();
  assert.is.not(memory.i32[(65536 + 64 * (1 + reader)) >>> 2], 0, 'never the word of one that reads nothing');
});

test('reuses the slot of a reader thread after it is removed', () => {
  const memory = new TableMemory('debug');
  const places = Array.from({ length: MAX_READERS }, () => memory.addReader());
  assert.is(new Set(places.map(({ scratch }) => scratch)).size, MAX_READERS);
  assert.throws(() => memory.addReader(), /too many reader threads/);
  memory.epochOf(places[5]!.reader).enter();
  memory.retire(memory.allocate(UNIT_BYTES), UNIT_BYTES);
  assert.is(memory.retiredBytes, UNIT_BYTES);
  memory.removeReader(places[5]!);
  assert.is(memory.retiredBytes, 0, 'a reader that is gone holds nothing');
  const again = memory.addReader();
  assert.is(again.reader, places[5]!.reader);
  memory.removeReader(places[5]!);
  assert.throws(() => memory.addReader(), /too many reader threads/, 'the old place is not the new one');
});

test.run();

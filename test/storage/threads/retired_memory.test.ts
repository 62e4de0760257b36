/** Tests epoch-based reclamation with examples, against a model and across counter wraparound. */
import * as fc from 'fast-check';
import * as assert from 'uvu/assert';
import { KvError } from '../../../src/foundation/errors.ts';
import { epochWords, ReaderPin, RetiredMemory } from '../../../src/storage/threads/retired_memory.ts';
import { test } from '../../support/suite.ts';

function createEpochs(readers: number) {
  const words = new Int32Array(new SharedArrayBuffer(4 * epochWords(readers)));
  const retired = new RetiredMemory(words, readers);
  return { words, retired, readers: Array.from({ length: readers }, (_, i) => new ReaderPin(words, i)) };
}

test('frees retired shared memory at once when no reader thread is active', () => {
  const { retired } = createEpochs(2);
  let freed = 0;
  retired.retire(() => freed++);
  assert.is(freed, 1);
  assert.is(retired.retiredCount, 0);
});

test('frees retired memory when the earlier readers leave, without waiting for later ones', () => {
  const { retired, readers } = createEpochs(2);
  let freed = 0;
  readers[0]!.enter();
  assert.ok(readers[0]!.inside);
  retired.retire(() => freed++);
  readers[1]!.enter();
  assert.is(retired.collect(), 1);
  readers[0]!.leave();
  assert.not.ok(readers[0]!.inside);
  assert.is(freed, 0);
  assert.is(retired.collect(), 0);
  assert.is(freed, 1, 'reader 1 entered after the retirement');
});

test('frees retired memory when its reader has left and entered a new epoch', () => {
  const { retired, readers } = createEpochs(1);
  let freed = 0;
  readers[0]!.enter();
  retired.retire(() => freed++);
  readers[0]!.leave();
  readers[0]!.enter();
  assert.is(retired.collect(), 0);
  assert.is(freed, 1);
});

test('frees retired memory when the reader that held it has died', () => {
  const { retired, readers } = createEpochs(1);
  let freed = 0;
  readers[0]!.enter();
  retired.retire(() => freed++);
  retired.markIdle(0);
  assert.is(freed, 1);
});

test('reclaims shared memory correctly when the epoch counter wraps around', () => {
  const { words, retired, readers } = createEpochs(1);
  for (const start of [2 ** 31 - 2, -2]) {
    Atomics.store(words, 0, start);
    for (let round = 0; round < 4; round++) {
      let freed = 0;
      readers[0]!.enter();
      assert.ok(readers[0]!.inside, 'no epoch looks like an idle reader');
      retired.retire(() => freed++);
      retired.retire(() => freed++);
      assert.is(freed, 0);
      readers[0]!.leave();
      readers[0]!.enter();
      assert.is(retired.collect(), 0);
      assert.is(freed, 2);
      readers[0]!.leave();
    }
  }
});

test('checks only registered reader threads before reclaiming memory', () => {
  const words = new Int32Array(new SharedArrayBuffer(4 * epochWords(5)));
  const retired = new RetiredMemory(words, 5, 0);
  assert.not.ok(retired.hasActiveReaders());
  retired.registerReader(3);
  retired.registerReader(1);
  const reader = new ReaderPin(words, 3);
  reader.enter();
  assert.ok(retired.hasActiveReaders());
  const stamp = retired.stamp();
  assert.not.ok(retired.canFree(stamp));
  reader.leave();
  assert.not.ok(retired.hasActiveReaders());
  assert.ok(retired.canFree(stamp));
});

test('rejects an epoch buffer that is too small for its readers', () => {
  assert.throws(
    () => new RetiredMemory(new Int32Array(epochWords(2)), 3),
    (error: unknown) => error instanceof KvError && error.code === 'INTERNAL',
  );
});

test('frees retired memory exactly when all readers that could see it have left', async () => {
  const step = fc.oneof(
    fc.record({ kind: fc.constant('enter' as const), reader: fc.nat(2) }),
    fc.record({ kind: fc.constant('leave' as const), reader: fc.nat(2) }),
    fc.record({ kind: fc.constant('retire' as const), reader: fc.nat(2) }),
    fc.record({ kind: fc.constant('collect' as const), reader: fc.nat(2) }),
  );
  await fc.assert(
    fc.property(fc.array(step, { maxLength: 60 }), (steps) => {
      const { retired, readers } = createEpochs(3);
      const sees: Set<number>[] = [new Set(), new Set(), new Set()];
      const reachable = new Set([0]);
      const freed = new Set<number>();
      let newest = 0;
      for (const { kind, reader } of steps) {
        if (kind === 'enter') {
          readers[reader]!.enter();
          // A reader that enters again without leaving releases its earlier references.
          sees[reader] = new Set(reachable);
        } else if (kind === 'leave') {
          readers[reader]!.leave();
          sees[reader]!.clear();
        } else if (kind === 'collect') {
          retired.collect();
        } else {
          const thing = newest++;
          reachable.delete(thing);
          reachable.add(newest);
          retired.retire(() => freed.add(thing));
        }
        for (const seen of sees) for (const thing of seen) assert.not.ok(freed.has(thing));
      }
      for (const reader of readers) reader.leave();
      assert.is(retired.collect(), 0);
      assert.is(freed.size, newest);
    }),
  );
});

test.run();

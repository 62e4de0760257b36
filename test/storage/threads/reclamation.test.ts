/** Tests epoch-based reclamation with examples, against a model and across counter wraparound. */
import * as fc from 'fast-check';
import * as assert from 'uvu/assert';
import { KvError } from '../../../src/foundation/errors.ts';
import { ReaderPin, Reclaimer, reclamationWords } from '../../../src/storage/threads/reclamation.ts';
import { test } from '../../support/suite.ts';

function createEpochs(readers: number) {
  const words = new Int32Array(new SharedArrayBuffer(4 * reclamationWords(readers)));
  const reclaimer = new Reclaimer(words, readers);
  return { words, reclaimer, readers: Array.from({ length: readers }, (_, i) => new ReaderPin(words, i)) };
}

test('frees retired shared memory at once when no reader thread is active', () => {
  const { reclaimer } = createEpochs(2);
  let freed = 0;
  reclaimer.retire(() => freed++);
  assert.is(freed, 1);
  assert.is(reclaimer.retiredCount, 0);
});

test('frees retired memory when the earlier readers leave, without waiting for later ones', () => {
  const { reclaimer, readers } = createEpochs(2);
  let freed = 0;
  readers[0]!.enter();
  assert.ok(readers[0]!.inside);
  reclaimer.retire(() => freed++);
  readers[1]!.enter();
  assert.is(reclaimer.collect(), 1);
  readers[0]!.leave();
  assert.not.ok(readers[0]!.inside);
  assert.is(freed, 0);
  assert.is(reclaimer.collect(), 0);
  assert.is(freed, 1, 'reader 1 entered after the retirement');
});

test('frees retired memory when its reader has left and entered a new epoch', () => {
  const { reclaimer, readers } = createEpochs(1);
  let freed = 0;
  readers[0]!.enter();
  reclaimer.retire(() => freed++);
  readers[0]!.leave();
  readers[0]!.enter();
  assert.is(reclaimer.collect(), 0);
  assert.is(freed, 1);
});

test('frees retired memory when the reader that held it has died', () => {
  const { reclaimer, readers } = createEpochs(1);
  let freed = 0;
  readers[0]!.enter();
  reclaimer.retire(() => freed++);
  reclaimer.markIdle(0);
  assert.is(freed, 1);
});

test('reclaims shared memory correctly when the epoch counter wraps around', () => {
  const { words, reclaimer, readers } = createEpochs(1);
  for (const start of [2 ** 31 - 2, -2]) {
    Atomics.store(words, 0, start);
    for (let round = 0; round < 4; round++) {
      let freed = 0;
      readers[0]!.enter();
      assert.ok(readers[0]!.inside, 'no epoch looks like an idle reader');
      reclaimer.retire(() => freed++);
      reclaimer.retire(() => freed++);
      assert.is(freed, 0);
      readers[0]!.leave();
      readers[0]!.enter();
      assert.is(reclaimer.collect(), 0);
      assert.is(freed, 2);
      readers[0]!.leave();
    }
  }
});

test('checks only registered reader threads before reclaiming memory', () => {
  const words = new Int32Array(new SharedArrayBuffer(4 * reclamationWords(5)));
  const reclaimer = new Reclaimer(words, 5, 0);
  assert.not.ok(reclaimer.hasActiveReaders());
  reclaimer.registerReader(3);
  reclaimer.registerReader(1);
  const reader = new ReaderPin(words, 3);
  reader.enter();
  assert.ok(reclaimer.hasActiveReaders());
  const stamp = reclaimer.stamp();
  assert.not.ok(reclaimer.canReclaim(stamp));
  reader.leave();
  assert.not.ok(reclaimer.hasActiveReaders());
  assert.ok(reclaimer.canReclaim(stamp));
});

test('rejects an epoch buffer that is too small for its readers', () => {
  assert.throws(
    () => new Reclaimer(new Int32Array(reclamationWords(2)), 3),
    (error: unknown) => error instanceof KvError && error.code === 'INTERNAL',
  );
});

test('frees retired memory exactly when all readers that could see it have left', () => {
  const step = fc.oneof(
    fc.record({ kind: fc.constant('enter' as const), reader: fc.nat(2) }),
    fc.record({ kind: fc.constant('leave' as const), reader: fc.nat(2) }),
    fc.record({ kind: fc.constant('retire' as const), reader: fc.nat(2) }),
    fc.record({ kind: fc.constant('collect' as const), reader: fc.nat(2) }),
  );
  fc.assert(
    fc.property(fc.array(step, { maxLength: 60 }), (steps) => {
      const { reclaimer, readers } = createEpochs(3);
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
          reclaimer.collect();
        } else {
          const thing = newest++;
          reachable.delete(thing);
          reachable.add(newest);
          reclaimer.retire(() => freed.add(thing));
        }
        for (const seen of sees) for (const thing of seen) assert.not.ok(freed.has(thing));
      }
      for (const reader of readers) reader.leave();
      assert.is(reclaimer.collect(), 0);
      assert.is(freed.size, newest);
    }),
  );
});

test.run();

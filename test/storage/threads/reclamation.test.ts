/** Tests epoch-based reclamation with examples, against a model and across counter wraparound. */
import * as fc from 'fast-check';
import * as assert from 'uvu/assert';
import { KvError } from '../../../src/foundation/errors.ts';
import { EpochReader, Epochs, epochWords } from '../../../src/storage/threads/reclamation.ts';
import { test } from '../../suite.ts';

function createEpochs(readers: number) {
  const words = new Int32Array(new SharedArrayBuffer(4 * epochWords(readers)));
  const epochs = new Epochs(words, readers);
  return { words, epochs, readers: Array.from({ length: readers }, (_, i) => new EpochReader(words, i)) };
}

test('frees retired shared memory at once when no reader thread is active', () => {
  const { epochs } = createEpochs(2);
  let freed = 0;
  epochs.retire(() => freed++);
  assert.is(freed, 1);
  assert.is(epochs.retiredCount, 0);
});

test('frees retired memory when the earlier readers leave, without waiting for later ones', () => {
  const { epochs, readers } = createEpochs(2);
  let freed = 0;
  readers[0]!.enter();
  assert.ok(readers[0]!.inside);
  epochs.retire(() => freed++);
  readers[1]!.enter();
  assert.is(epochs.collect(), 1);
  readers[0]!.leave();
  assert.not.ok(readers[0]!.inside);
  assert.is(freed, 0);
  assert.is(epochs.collect(), 0);
  assert.is(freed, 1, 'reader 1 entered after the retirement');
});

test('frees retired memory when its reader has left and entered a new epoch', () => {
  const { epochs, readers } = createEpochs(1);
  let freed = 0;
  readers[0]!.enter();
  epochs.retire(() => freed++);
  readers[0]!.leave();
  readers[0]!.enter();
  assert.is(epochs.collect(), 0);
  assert.is(freed, 1);
});

test('frees retired memory when the reader that held it has died', () => {
  const { epochs, readers } = createEpochs(1);
  let freed = 0;
  readers[0]!.enter();
  epochs.retire(() => freed++);
  epochs.markIdle(0);
  assert.is(freed, 1);
});

test('reclaims shared memory correctly when the epoch counter wraps around', () => {
  const { words, epochs, readers } = createEpochs(1);
  for (const start of [2 ** 31 - 2, -2]) {
    Atomics.store(words, 0, start);
    for (let round = 0; round < 4; round++) {
      let freed = 0;
      readers[0]!.enter();
      assert.ok(readers[0]!.inside, 'no epoch looks like an idle reader');
      epochs.retire(() => freed++);
      epochs.retire(() => freed++);
      assert.is(freed, 0);
      readers[0]!.leave();
      readers[0]!.enter();
      assert.is(epochs.collect(), 0);
      assert.is(freed, 2);
      readers[0]!.leave();
    }
  }
});

test('checks only registered reader threads before reclaiming memory', () => {
  const words = new Int32Array(new SharedArrayBuffer(4 * epochWords(5)));
  const epochs = new Epochs(words, 5, 0);
  assert.not.ok(epochs.hasActiveReaders());
  epochs.registerReader(3);
  epochs.registerReader(1);
  const reader = new EpochReader(words, 3);
  reader.enter();
  assert.ok(epochs.hasActiveReaders());
  const stamp = epochs.stamp();
  assert.not.ok(epochs.canReclaim(stamp));
  reader.leave();
  assert.not.ok(epochs.hasActiveReaders());
  assert.ok(epochs.canReclaim(stamp));
});

test('rejects an epoch buffer that is too small for its readers', () => {
  assert.throws(
    () => new Epochs(new Int32Array(epochWords(2)), 3),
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
      const { epochs, readers } = createEpochs(3);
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
          epochs.collect();
        } else {
          const thing = newest++;
          reachable.delete(thing);
          reachable.add(newest);
          epochs.retire(() => freed.add(thing));
        }
        for (const seen of sees) for (const thing of seen) assert.not.ok(freed.has(thing));
      }
      for (const reader of readers) reader.leave();
      assert.is(epochs.collect(), 0);
      assert.is(freed.size, newest);
    }),
  );
});

test.run();

/**
 * Tests that shrinking never makes a linearizable history non-linearizable, which would report a false
 * violation.
 */
import * as fc from 'fast-check';
import * as assert from 'uvu/assert';
import { checkHistory } from '../../../src/sim/history/linearizability.ts';
import { isIrrelevant } from '../../../src/sim/history/model/compiled.ts';
import { type Operation, operationsOf } from '../../../src/sim/history/model/history.ts';
import type { JsonValue } from '../../../src/sim/history/model/json_value.ts';
import { KV } from '../../../src/sim/history/model/models.ts';
import { dependents, operationsFrom, startValues } from '../../../src/sim/history/search/shrink.ts';
import { seeded } from '../../support/seeded.ts';
import { test } from '../../support/suite.ts';
import { bruteForce, type HistoryPlan, simulate } from './histories.ts';

const RUNS = Number(process.env['KVORUM_CHECK_RUNS'] ?? 300);
const register = KV.register!;

/** Returns a correct store's history, without irrelevant operations. */
function correctHistory(seed: number, values: number): Operation[] {
  const plan: HistoryPlan = {
    operations: 9,
    processes: 3,
    keys: 1,
    values,
    writes: 0.35,
    cas: 0.2,
    deletes: 0.1,
    unknown: 1,
    tellsOfComparisons: true,
  };
  return operationsOf(simulate(plan, seeded(seed))).filter((operation) => !isIrrelevant(KV, operation));
}

test('every suffix of a linearizable history is linearizable from some initial value', async () => {
  await fc.assert(
    fc.property(fc.integer(), fc.constantFrom(0, 1, 2, 3), (seed, values) => {
      const operations = correctHistory(seed, values);
      for (const { invokedAt } of operations) {
        const part = operationsFrom(operations, invokedAt, KV);
        const isFine = (init: JsonValue): boolean => bruteForce(part, { ...KV, init });
        assert.ok(startValues(part, register).some(isFine), JSON.stringify([invokedAt, operations]));
      }
    }),
    { numRuns: RUNS },
  );
});

test('a history stays linearizable when a write and its possible readers are removed', async () => {
  await fc.assert(
    fc.property(fc.integer(), fc.constantFrom(0, 1, 2, 3), (seed, values) => {
      const operations = correctHistory(seed, values);
      const sets = dependents(operations, register);
      assert.ok(sets.length > 0 || operations.every(({ f }) => f === 'read' || f === 'cas'));
      for (const one of sets)
        for (const other of sets) {
          const gone = new Set([...one, ...other]);
          const left = operations.filter((operation) => !gone.has(operation));
          assert.ok(bruteForce(left, KV), JSON.stringify([[...gone], operations]));
        }
    }),
    { numRuns: RUNS },
  );
});

test('reduces a linearizability violation to a few operations when values repeat', () => {
  for (const unknown of [0, 6]) {
    const plan = { operations: 500, processes: 5, keys: 1, values: 5, writes: 0.35, cas: 0.3, unknown };
    const history = simulate(plan, seeded(4));
    for (let round = 0; round < 10; round++)
      history.push(
        { process: 'last', key: 'k0', type: 'invoke', f: 'write', value: 0 },
        { process: 'last', key: 'k0', type: 'ok' },
        { process: 'last', key: 'k0', type: 'invoke', f: 'read' },
        { process: 'last', key: 'k0', type: 'ok', value: 1 },
      );
    const { violation } = checkHistory(history);
    assert.ok(violation!.operations.length <= 16, `${violation!.operations.length} operations`);
    for (const init of violation!.before)
      assert.is(checkHistory(violation!.operations, { model: { ...KV, init } }).verdict, 'not linearizable');
  }
});

test.run();

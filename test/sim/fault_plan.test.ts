/** Tests fault plans: generation from a seed, serialization and shrinking. */

import * as assert from 'uvu/assert';
import { KvError } from '../../src/foundation/errors.ts';
import { SeededRandom } from '../../src/sim/core/seeded_random.ts';
import { test } from '../support/suite.ts';
import { drawFaultPlan } from './harness/faults/draw_fault_plan.ts';
import {
  describeStep,
  FAULT_KINDS,
  type FaultKind,
  formatFaultPlan,
  NO_FAULTS,
  parseFaultPlan,
} from './harness/faults/fault_plan.ts';
import { BROKER_KINDS } from './harness/faults/network_faults.ts';

const randomPlan = (seed: number, nodes = 3, kinds?: readonly FaultKind[], broker = false) =>
  drawFaultPlan({
    broker,
    nodes,
    horizonMs: 20_000,
    random: new SeededRandom(seed),
    ...(kinds === undefined ? {} : { kinds }),
  });

test('generates the same fault plan for the same seed, and a different one for another', () => {
  for (let seed = 1; seed <= 50; seed++) assert.equal(randomPlan(seed), randomPlan(seed));
  const plans = new Set(Array.from({ length: 50 }, (_, seed) => JSON.stringify(randomPlan(seed))));
  assert.ok(plans.size > 40, `${plans.size} plans of 50 seeds`);
});

test('generated fault plans are valid, ordered and round-trip through text', () => {
  for (let seed = 1; seed <= 300; seed++) {
    const plan = randomPlan(seed, [1, 2, 3, 5, 7][seed % 5]);
    assert.equal(parseFaultPlan(formatFaultPlan(plan)), plan);
    plan.steps.forEach((step, i) => {
      assert.ok(i === 0 || plan.steps[i - 1]!.atMs <= step.atMs);
      assert.ok(step.atMs < 20_000);
      assert.ok(describeStep(step).startsWith(step.kind));
    });
  }
});

test('generated fault plans cover every fault kind, with one, many or no kinds per plan', () => {
  const kinds = new Set<string>();
  const sizes = new Map<number, number>();
  for (let seed = 1; seed <= 400; seed++) {
    const own = new Set(randomPlan(seed, 5, undefined, true).steps.map(({ kind }) => kind));
    for (const kind of own) kinds.add(kind);
    sizes.set(own.size, (sizes.get(own.size) ?? 0) + 1);
  }
  assert.equal([...kinds].sort(), [...FAULT_KINDS].sort());
  assert.ok((sizes.get(0) ?? 0) > 4, 'plans without a fault');
  assert.ok((sizes.get(1) ?? 0) > 60, 'plans of a single kind');
  assert.ok(
    [...sizes].some(([size, count]) => size > 8 && count > 3),
    'plans of many kinds',
  );
});

test('a single-node fault plan has no partitions and no disk corruption', () => {
  for (let seed = 1; seed <= 200; seed++)
    for (const { kind } of randomPlan(seed, 1).steps)
      assert.not(['partition', 'drop', 'bitRot', 'lostTree', 'removeMember'].includes(kind), kind);
});

test('a fault plan has broker faults only when the cluster uses a broker', () => {
  for (let seed = 1; seed <= 200; seed++)
    for (const { kind } of randomPlan(seed).steps) assert.not(BROKER_KINDS.includes(kind), kind);
});

test('generates no single-node fault plan from fault kinds that need several nodes', () => {
  for (let seed = 0; seed < 20; seed++)
    assert.equal(randomPlan(seed, 1, ['partition', 'leaderChurn']).steps, []);
});

test('a fault plan contains only the requested fault kinds', () => {
  const plan = randomPlan(7, 3, ['crash']);
  assert.ok(plan.steps.every(({ kind }) => kind === 'crash'));
});

test('most fault plans use all requested fault kinds, and some use a subset', () => {
  const sizes = [0, 0, 0, 0];
  for (let seed = 1; seed <= 200; seed++)
    sizes[new Set(randomPlan(seed, 3, ['crash', 'drop', 'stop']).steps.map(({ kind }) => kind)).size]!++;
  assert.ok(sizes[3]! > 80, `all of them: ${sizes[3]}`);
  assert.ok(sizes[1]! > 10, `a single one: ${sizes[1]}`);
});

test('rejects an invalid fault plan file with the reason', () => {
  const refused = (text: string, reason: RegExp): void => {
    try {
      parseFaultPlan(text);
    } catch (error) {
      assert.instance(error, KvError);
      assert.match((error as KvError).message, reason);
      return;
    }
    assert.unreachable(text);
  };
  refused('{', /not valid JSON/);
  refused('{"version":2,"steps":[]}', /version/);
  refused('{"version":1,"steps":[{"id":1,"atMs":1,"durationMs":1,"kind":"earthquake"}]}', /kind/);
  refused('{"version":1,"steps":[{"id":1,"atMs":-1,"durationMs":1,"kind":"addMember"}]}', /atMs/);
  const step = '{"id":1,"atMs":1,"durationMs":1,"kind":"addMember"}';
  refused(`{"version":1,"steps":[${step},${step}]}`, /duplicate step id/);
  refused(
    '{"version":1,"steps":[{"id":1,"atMs":1,"durationMs":1,"kind":"pause","node":1,"extra":2}]}',
    /extra/,
  );
  assert.equal(parseFaultPlan(formatFaultPlan(NO_FAULTS)), NO_FAULTS);
});

test.run();

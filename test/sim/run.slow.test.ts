/** Tests complete simulator runs. Both passing and failing runs must be reproducible. */

import * as assert from 'uvu/assert';
import { KvError } from '../../src/foundation/errors.ts';
import { test } from '../support/suite.ts';
import { NO_FAULTS } from './harness/faults/fault_plan.ts';
import { describeFailure, parseSimArgs, runOne } from './harness/main.ts';
import { runSeed } from './harness/run.ts';
import { runMany, type SeedReport } from './harness/run_many.ts';

test("a simulation without faults passes, and its clients' calls succeed", async () => {
  const { ok, failure, stats } = await runSeed({ seed: 1, ops: 300, nodes: 3, faults: NO_FAULTS });
  assert.ok(ok, failure?.message);
  assert.ok(stats.ops >= 300);
  // Only calls made just before a client crashes get no response.
  assert.ok(stats.ok >= 0.9 * stats.ops, `${stats.ok} of ${stats.ops} calls succeeded`);
  assert.equal(stats.faults, {});
});

test('a simulation with faults gives the same trace with or without recording and checks', async () => {
  const options = { seed: 'twice', ops: 200, nodes: 3 };
  const first = await runSeed(options);
  const second = await runSeed({ ...options, record: true, judged: false });
  assert.is(second.hash, first.hash);
  assert.equal(second.stats, first.stats);
  assert.equal(second.plan, first.plan);
  assert.is(first.trace, undefined);
  assert.ok(second.trace?.some(({ kind }) => kind === 'invoke'));
});

test('reports a simulation that never ends as a failure, with what is needed to reproduce it', async () => {
  const result = await runSeed({ seed: 2, ops: 100, nodes: 3, maxEvents: 1_000 });
  assert.is(result.ok, false);
  assert.is(result.failure?.invariant, 'simulation');
  assert.match(result.failure?.message ?? '', /not done after 1000 events/);
  const text = describeFailure(result, parseSimArgs(['--seed', '2', '--ops', '100']));
  assert.match(text, /^seed 2 FAILED: simulation: /);
  assert.match(text, /commit [0-9a-f]{7,}|commit unknown/);
  assert.match(text, /npm run harness -- sim --seed 2 --ops 100 --nodes 3/);
  assert.ok(text.includes('"steps":['), 'the whole plan');
});

test('the simulator runs each seed twice with --twice', async () => {
  const words = parseSimArgs(['--twice', '--ops', '60', '--nodes', '1']);
  const result = await runOne(words, 5, NO_FAULTS);
  assert.ok(result.ok, result.failure?.message);
});

const ENDLESS = { untilMs: Number.POSITIVE_INFINITY, nowMs: () => 0 };

test('the simulator starts no new seed after its time limit', async () => {
  const reports: SeedReport[] = [];
  await runMany({
    args: ['--ops', '40', '--nodes', '1'],
    seed: 10,
    seeds: 200,
    jobs: 1,
    untilMs: 2,
    nowMs: () => reports.length,
    report: (report) => reports.push(report),
  });
  assert.equal(
    reports.map(({ seed, ok }) => [seed, ok]),
    [
      [10, true],
      [11, true],
    ],
  );
});

test('the simulator spreads seeds over several processes, and reports each once', async () => {
  const reports: SeedReport[] = [];
  await runMany({
    args: ['--ops', '40', '--nodes', '1'],
    seed: 10,
    seeds: 3,
    jobs: 2,
    ...ENDLESS,
    report: (report) => reports.push(report),
  });
  assert.equal(reports.map(({ seed }) => seed).sort(), [10, 11, 12]);
  assert.equal(
    reports.map(({ ok, text }) => (ok ? '' : text)),
    ['', '', ''],
  );
  assert.ok(reports.every(({ stats }) => stats.ops >= 40));
});

test('the simulator rejects invalid command-line arguments', () => {
  for (const args of [
    ['--seed', 'x'],
    ['--ops', '0'],
    ['--kinds', 'nonsense'],
    ['--unknown'],
    ['--jobs', '1.5'],
    ['--within', '0'],
  ]) {
    assert.throws(
      () => parseSimArgs(args),
      (error: unknown) => error instanceof KvError && error.code === 'INVALID_ARGUMENT',
      args.join(' '),
    );
  }
});

test('passes when the event limit suffices for the workload but not for the outage', async () => {
  const options = { seed: 1, ops: 20, nodes: 3, parts: [], faults: NO_FAULTS };
  // A run with settings of its own has no outage.
  const maxEvents = (await runSeed({ ...options, config: {} })).stats.events + 1;
  const { failure, stats } = await runSeed({ ...options, maxEvents });
  assert.is(failure?.message, undefined);
  assert.ok(stats.events > 2 * maxEvents);
});

test.run();

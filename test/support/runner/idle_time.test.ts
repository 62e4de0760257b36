/** Tests how the test runner measures idle CPU time. */
import * as assert from 'uvu/assert';
import { test } from '../suite.ts';
import { idleShare, processorTimes } from './idle_time.ts';

test('computes the CPU idle share since the previous sample', () => {
  const before = { idleMs: 1_000, allMs: 8_000 };
  assert.is(idleShare(before, { idleMs: 2_000, allMs: 12_000 }), 0.25);
  assert.is(idleShare(before, { idleMs: 1_000, allMs: 12_000 }), 0);
  assert.is(idleShare(before, before), 0, 'nothing has passed');
});

test("the machine's CPU times increase, and idle time is part of the total", () => {
  const before = processorTimes();
  const endMs = performance.now() + 50;
  while (performance.now() < endMs);
  const after = processorTimes();
  assert.ok(after.allMs > before.allMs);
  assert.ok(after.idleMs <= after.allMs);
});

test.run();

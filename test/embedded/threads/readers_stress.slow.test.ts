/**
 * Runs the reader thread stress test at full speed for KVORUM_STRESS_MS and checks that memory use stays
 * stable.
 */

import * as assert from 'uvu/assert';
import { timeBudgetMs } from '../../support/budget.ts';
import { test } from '../../support/suite.ts';
import { stress } from './stress.ts';

const MIB = 1024 * 1024;
const seconds = timeBudgetMs(60_000, 'KVORUM_STRESS_MS') / 1_000;

test(`four reader threads read only values that were current at the time (${seconds} s)`, async () => {
  const report = await stress({
    seconds,
    minGets: 200,
    readers: 4,
    killEveryMs: 1_500,
    config: { tree: 'tables' },
  });
  assert.ok(report.writes > 100 && report.kills > 0, JSON.stringify(report));
  assert.ok(report.gets > 100 && report.snapshots > 10, JSON.stringify(report));
  const grownBytes = report.lateBytes - report.earlyBytes;
  // Restarted threads and the pooled WASM memories of scans and merges need far less than this. Memories that
  // are dropped instead of reused would exceed it.
  assert.ok(grownBytes < 256 * MIB, `resident memory grew by ${Math.round(grownBytes / MIB)} MiB`);
});

test.run();

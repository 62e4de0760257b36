/** Runs one scenario of the two months in a process of its own, and judges its levels. */
import { execFile } from 'node:child_process';
import { mkdtempSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { fileURLToPath } from 'node:url';
import { promisify } from 'node:util';
import { describeGrowth, takeHeapObjects, totalBytes } from './heap_objects.ts';
import { type Levels, type Period, risenLevels, type Scenario } from './levels.ts';

const PROGRAM = 'test/system/months/scenario_process.js';
const BUILD = fileURLToPath(new URL('../../..', import.meta.url));

export interface MonthsRun {
  readonly week: Levels;
  readonly months: Levels;
  readonly failure: { readonly invariant: 'stays-level'; readonly message: string } | undefined;
}

/**
 * @param build The build, or a copy with a planted bug.
 * @throws Error if a call fails or answers wrongly, a node logs a warning, or a timer overflows
 */
export async function runMonths(scenario: Scenario, build = BUILD): Promise<MonthsRun> {
  const folder = mkdtempSync(join(tmpdir(), 'kvorum-months-'));
  try {
    const command = [join(build, PROGRAM), JSON.stringify(scenario), folder];
    const periods: Period[] = JSON.parse((await promisify(execFile)(process.execPath, command)).stdout);
    const heaps = periods.map(({ heapSnapshot }) => takeHeapObjects(heapSnapshot));
    const levelsOf = (at: number): Levels => ({ ...periods[at]!.peaks, heapBytes: totalBytes(heaps[at]!) });
    const [week, months] = [levelsOf(0), levelsOf(1)];
    const risen = risenLevels(week, months).map((level) => {
      const detail = level === 'heapBytes' ? ` (${describeGrowth(heaps[0]!, heaps[1]!)})` : '';
      return `${level} rose from ${week[level]} to ${months[level]}${detail}`;
    });
    const message = risen.join('; ');
    return { week, months, failure: message === '' ? undefined : { invariant: 'stays-level', message } };
  } finally {
    rmSync(folder, { recursive: true, force: true });
  }
}

/** Draws the rates of the loads that were held: one panel for each case, and one line for each system. */
import type { BenchResult } from '../../harness/result.ts';
import { drawOverTime } from '../../harness/time_chart.ts';

/**
 * Leaves out the cases that were held for another time than `seconds`, because the panels share an axis.
 * @throws Error if no case is left
 */
export function drawRates(results: readonly BenchResult[], seconds: number): string {
  const panels = new Map<string, Map<string, number[]>>();
  for (const { peer, case: name, samples = [] } of results) {
    if (Math.abs((samples.at(-1)?.atSeconds ?? 0) - seconds) > seconds / 2) continue;
    const rates = samples.map(({ opsPerSecond }) => opsPerSecond);
    panels.set(name, (panels.get(name) ?? new Map<string, number[]>()).set(peer, rates));
  }
  if (panels.size === 0)
    throw new Error(`--chart needs a case that holds writes for ${seconds} s, as grow does`);
  return drawOverTime(
    Array.from(panels, ([name, lines]) => ({ title: `${name}: puts a second`, lines })),
    seconds,
  );
}

/**
 * Writes debugging artifacts for a failing run: a shrunk fault plan, a text timeline and an HTML timeline.
 *
 * Invariant: the timelines show the run that the report describes. If the recorded rerun ends differently,
 * the report says so.
 */

import type { TraceEvent } from '../../../src/sim/core/trace.ts';
import { formatFaultPlan } from './faults/fault_plan.ts';
import { describeShrink, type FailingRun, type FailureSeen, replayCommand, shrink } from './shrink.ts';
import { htmlTimeline } from './timeline/timeline_html.ts';
import { textTimeline } from './timeline/timeline_text.ts';

/** The part of `RunResult` that the shrinker and the timelines need. */
export interface RunOutcome {
  readonly failure?: FailureSeen | undefined;
  readonly trace?: readonly TraceEvent[] | undefined;
}

interface FailureFilesOptions {
  readonly run: FailingRun;
  readonly failure: FailureSeen | undefined;
  readonly rerun: (run: FailingRun, record: boolean) => Promise<RunOutcome>;
  /** Output paths for the text and HTML timelines. */
  readonly timeline?: string | undefined;
  readonly html?: string | undefined;
  /** If set, the run is shrunk first and the resulting plan is written to this path. */
  readonly shrunkPlan?: string | undefined;
  readonly maxRuns?: number | undefined;
  readonly maxMs?: number | undefined;
  readonly nowMs?: (() => number) | undefined;
  /** Called for each smaller failing run that the shrinker finds. */
  readonly onSmaller?: ((run: FailingRun, runs: number) => void) | undefined;
  readonly write: (file: string, text: string) => void;
}

/**
 * Writes the requested files and returns a report for the user. A passing run gets timelines too, but is not
 * shrunk.
 */
export async function writeFailureFiles(options: FailureFilesOptions): Promise<string> {
  const { timeline, html, shrunkPlan, write } = options;
  let report = '';
  let { run, failure } = options;
  if (shrunkPlan !== undefined && failure !== undefined) {
    const { rerun, maxRuns, maxMs, nowMs, onSmaller } = options;
    const { invariant } = failure;
    const runner = async (candidate: FailingRun): Promise<FailureSeen | undefined> =>
      (await rerun(candidate, false)).failure;
    const result = await shrink({ run, runner, invariant, maxRuns, maxMs, nowMs, onSmaller });
    report += describeShrink(result, shrunkPlan);
    if (result.reproduced) {
      write(shrunkPlan, formatFaultPlan(result.run.plan));
      ({ run } = result);
      failure = result.failure;
    }
  }
  if (timeline === undefined && html === undefined) return report;
  const recorded = await options.rerun(run, true);
  const events = recorded.trace ?? [];
  if (recorded.failure?.invariant !== failure?.invariant) {
    report += `The recorded run had a different outcome: ${recorded.failure?.message ?? 'nothing was violated'}\n`;
  }
  const header = headerOf(run, shrunkPlan);
  const timelineOptions = { failure: recorded.failure, header };
  if (timeline !== undefined) write(timeline, textTimeline(events, timelineOptions));
  if (html !== undefined) {
    const title = `Seed ${run.seed}: ${recorded.failure?.invariant ?? 'nothing was violated'}`;
    write(html, htmlTimeline(events, { title, notes: header, failure: recorded.failure }));
  }
  for (const file of [timeline, html]) if (file !== undefined) report += `written: ${file}\n`;
  return report;
}

function headerOf(run: FailingRun, planFile = 'PLAN.json'): string[] {
  const plan = formatFaultPlan(run.plan).trimEnd().split('\n');
  return [
    `seed ${run.seed}, ${run.ops} calls, ${run.nodes} nodes, ${run.plan.steps.length} faults`,
    replayCommand(run, planFile),
    ...plan,
    '',
  ];
}

/**
 * Finds the longest task of a page's main thread in Chromium's trace. It counts the thread's processor time,
 * which other load on the machine does not lengthen.
 */
import type { Page } from 'playwright-core';

const CATEGORIES = ['disabled-by-default-devtools.timeline', 'devtools.timeline'];

interface TraceEvent {
  readonly name: string;
  readonly tid: number;
  /** In microseconds, like the durations. */
  readonly ts: number;
  readonly dur?: number;
  readonly tdur?: number;
  readonly args?: { readonly data?: { readonly url?: string } };
}

export interface Pause {
  readonly ms: number;
  /** The longest steps of the task. */
  readonly cause: string;
}

export async function longestPause(page: Page, work: () => Promise<void>): Promise<Pause> {
  const browser = page.context().browser()!;
  await browser.startTracing(page, { categories: CATEGORIES });
  await work();
  const all: TraceEvent[] = JSON.parse(String(await browser.stopTracing())).traceEvents;
  // The browser's other threads are in the trace too.
  const threads = new Set(
    all
      .filter(({ name, args }) => name === 'FunctionCall' && args?.data?.url?.endsWith('/console/script.js'))
      .map(({ tid }) => tid),
  );
  const [task, ...others] = all
    .filter(({ tid, tdur }) => threads.has(tid) && tdur !== undefined)
    .sort((a, b) => b.tdur! - a.tdur!);
  if (task === undefined) throw new Error("the trace does not show the console's thread");
  const cause = others
    .filter(({ tid, ts }) => tid === task.tid && ts >= task.ts && ts < task.ts + task.dur!)
    .slice(0, 2)
    .map(({ name, tdur }) => `${name} ${Math.round(tdur! / 1000)} ms`);
  return { ms: task.tdur! / 1000, cause: cause.join(', ') };
}

/**
 * Finds the longest task of a page's main thread in Chromium's trace. It counts the thread's processor time,
 * which other load on the machine does not lengthen.
 */
import type { Browser, Page } from 'playwright-core';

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

export class Pauses {
  longestMs = 0;
  /** The longest steps of the longest task. */
  cause = '';
  readonly #browser: Browser;
  readonly #page: Page;
  readonly #threads = new Set<number>();
  #isTracing = false;

  constructor(browser: Browser, page: Page) {
    this.#browser = browser;
    this.#page = page;
  }

  async start(): Promise<void> {
    await this.#browser.startTracing(this.#page, { categories: CATEGORIES });
    this.#isTracing = true;
  }

  async stop(): Promise<void> {
    if (!this.#isTracing) return;
    this.#isTracing = false;
    const all: TraceEvent[] = JSON.parse(String(await this.#browser.stopTracing())).traceEvents;
    // The browser's own pages are in the trace too, on other threads.
    for (const { name, tid, args } of all)
      if (name === 'FunctionCall' && args?.data?.url?.endsWith('/console/script.js')) this.#threads.add(tid);
    if (this.#threads.size === 0) throw new Error("the trace does not show the console's thread");
    const [task, ...others] = all
      .filter(({ tid, tdur }) => this.#threads.has(tid) && tdur !== undefined)
      .sort((a, b) => b.tdur! - a.tdur!);
    if (task === undefined || task.tdur! / 1000 <= this.longestMs) return;
    this.longestMs = Math.round(task.tdur! / 1000);
    const steps = others.filter(
      ({ tid, ts }) => tid === task.tid && ts >= task.ts && ts < task.ts + task.dur!,
    );
    this.cause = steps
      .slice(0, 4)
      .map(
        ({ name, tdur, args }) =>
          `${name} ${Math.round(tdur! / 1000)} ms ${JSON.stringify(args).slice(0, 200)}`,
      )
      .join('; ');
  }
}

/**
 * The jobs that a worker has claimed before a handler is free. A job that takes less time than a commit would
 * otherwise spend most of its time on its claim. The leader decides which jobs may wait
 * (node/queues/claims.ts).
 *
 * Invariant: the worker begins none of them from `untilMs` on, so a caller that waits knows their fate.
 */

import { sleep } from '../../foundation/pacing/sleep.ts';
import type { Ports } from '../../foundation/ports.ts';
import { activeRecordOf, partsOfText } from '../../layer_rules/queue/job_keys.ts';
import type { QueueContext } from './context.ts';
import type { Entry } from './reads.ts';

/** A worker claims this much work ahead for each of its handlers, and at most so many jobs. */
const WORK_MS = 1;
const MAX_JOBS = 32;
/** A job that has not begun by then goes back, so that a slow one does not hold it up. */
const MAX_WAIT_MS = 20;
/** For the claim's way to its worker. */
const DELIVERY_MS = 5;
/** A claim that has not come back by then counts as begun. */
const RETURN_MS = 100;
const POLL_MS = 5;
/** The pace is a moving average over about this many jobs. */
const PACE_JOBS = 16;

/** Resolves when each job that is now claimed ahead, by any worker, has begun or will not begin. */
export const outwaitAhead = (ports: Ports): Promise<void> => sleep(ports, MAX_WAIT_MS + DELIVERY_MS);

/**
 * If a job's state is a claim that was made ahead, waits until the job has come back or has surely begun.
 * Returns true if the claim has changed, so that a transaction which has read it is repeated.
 */
export async function awaitFate({ core, view }: QueueContext, state: Entry): Promise<boolean> {
  if (partsOfText(state.key)[0] !== 'active' || !activeRecordOf(state.value).ahead) return false;
  const { clock } = core.ports;
  for (const endMs = clock.monotonicMs() + RETURN_MS; clock.monotonicMs() < endMs;) {
    await sleep(core.ports, POLL_MS);
    const claim = await view.getEntry(state.key, { level: 'linearizable' });
    if (claim?.modRevision !== state.modRevision) return true;
  }
  return false;
}

export class Ahead<Job> {
  /** When the jobs must go back, on the monotonic clock. */
  untilMs = Number.POSITIVE_INFINITY;
  readonly #jobs: Job[] = [];
  /** How long a job takes. At first, too long to claim any ahead. */
  #paceMs = 4 * WORK_MS;

  /** Returns how many jobs to claim ahead now. */
  wanted(concurrency: number): number {
    return Math.min(MAX_JOBS, concurrency * Math.floor(WORK_MS / this.#paceMs));
  }

  noteRun(ms: number): void {
    this.#paceMs += (ms - this.#paceMs) / PACE_JOBS;
  }

  add(job: Job, arrivedMs: number): void {
    this.#jobs.push(job);
    this.untilMs = Math.min(this.untilMs, arrivedMs + MAX_WAIT_MS);
  }

  takeNext(): Job | undefined {
    if (this.#jobs.length === 1) this.untilMs = Number.POSITIVE_INFINITY;
    return this.#jobs.shift();
  }

  /** Returns the jobs, to be given back. It takes many quick jobs until the worker claims ahead again. */
  takeAll(): Job[] {
    if (this.#jobs.length > 0) this.#paceMs = Math.max(this.#paceMs, MAX_WAIT_MS);
    this.untilMs = Number.POSITIVE_INFINITY;
    return this.#jobs.splice(0);
  }
}

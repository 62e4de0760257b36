/**
 * The worker behind `work`. It has at most two calls on their way: one that reports results and claims the
 * next jobs, and one that waits on the node for new jobs.
 *
 * Invariants:
 * - A job is claimed only when a handler can start at once, and every claimed job is run.
 * - A result is written again after an error until its claim has run out. It cannot apply twice.
 * - A result that is given up is reported with its job.
 * - No error ends the worker: only `close` and the closing of the store do.
 */

import { AsyncResource } from 'node:async_hooks';
import { onAbort } from '../../client/requests/call_options.ts';
import { withJitter } from '../../foundation/backoff.ts';
import { hasCode, KvError } from '../../foundation/errors.ts';
import type { TimerHandle } from '../../foundation/ports.ts';
import { MAX_TIMER_MS } from '../../foundation/ports.ts';
import { emitWarning } from '../../foundation/warnings.ts';
import type { JobAction } from '../../wire/queue/job_moves.ts';
import { MAX_CALL_JOBS, newWorkerId } from '../../wire/queue/work_codec.ts';
import { Claim, failureOf, UPGRADE_POLL_MS } from './claim.ts';
import { LONG_POLL_MS, type QueueLink, type WorkResult } from './link.ts';
import { OPTIONS } from './options.ts';
import type { CloseOptions, Job, QueueWorker, WorkOptions } from './types.ts';

const MAX_RETRY_MS = 1_000;
const NEVER = Number.POSITIVE_INFINITY;

interface Held {
  readonly claim: Claim;
  /** The call that claimed it. */
  readonly sequence: number;
  /** Set when the handler has ended or is given up. */
  result: JobAction | undefined;
  timeout: TimerHandle | undefined;
}

interface Lane {
  readonly sequence: number;
  readonly limit: number;
  readonly takesSuspect: boolean;
  readonly stop: AbortController | undefined;
}

export class WorkLoop implements QueueWorker {
  readonly #queue: QueueLink;
  readonly #handler: (job: Job<unknown>) => unknown;
  readonly #options: WorkOptions<unknown>;
  readonly #id: string;
  /** The asynchronous context of the call to `work`, in which every job begins. */
  readonly #scope = new AsyncResource('kvorum.worker');
  /** The claims that this worker has to extend or to end. */
  readonly #held = new Set<Held>();
  readonly #running = new Set<Held>();
  readonly #ended: Promise<void>;
  #end = (): void => undefined;
  #sequence = 0;
  #reporting: Lane | undefined;
  #waiting: Lane | undefined;
  #isScheduled = false;
  #timer: { readonly atMs: number; readonly handle: TimerHandle } | undefined;
  /** After an error, no call is made until then. */
  #reportAtMs = 0;
  #claimAtMs = 0;
  #hasReportedRelease = false;
  #isClosing = false;
  /** The time of `close` has run out. */
  #isOverdue = false;

  constructor(queue: QueueLink, handler: (job: Job<unknown>) => unknown, options: WorkOptions<unknown>) {
    this.#queue = queue;
    this.#handler = handler;
    this.#options = options;
    this.#id = newWorkerId(queue.core.ports.random);
    const release = onAbort(queue.core.closeController.signal, () => this.#storeClosed());
    this.#ended = new Promise<void>((resolve) => {
      this.#end = resolve;
    }).finally(release);
    this.#schedule();
  }

  async close(options?: CloseOptions): Promise<void> {
    const { ports, limits } = this.#queue.core;
    // As a callback, `close` gets a signal's name or an event.
    const hasOptions =
      Object.getPrototypeOf(options ?? 0) === Object.prototype || typeof options === 'number';
    const { timeoutMs = NEVER } = hasOptions && options ? OPTIONS.close.check(options, limits.strict) : {};
    this.#isClosing = true;
    this.#waiting?.stop?.abort();
    this.#schedule();
    const limit = timeoutMs > MAX_TIMER_MS ? undefined : ports.timers.after(timeoutMs, () => this.#giveUp());
    await this.#ended;
    limit?.cancel();
  }

  [Symbol.asyncDispose](): Promise<void> {
    return this.close();
  }

  #giveUp(): void {
    this.#isOverdue = true;
    this.#reportAtMs = 0;
    for (const held of this.#running) {
      this.#finish(held, { type: 'postpone', ms: 0 });
      held.claim.controller.abort(new KvError('CLOSED', 'the worker was closed before the job ended'));
    }
    this.#schedule();
  }

  #storeClosed(): void {
    this.#isClosing = true;
    for (const { claim } of this.#held) {
      if (claim.isEnded) continue;
      const message = `the store was closed before the result of job ${claim.id} was written, so it may run again: close the worker first`;
      const error = new KvError('CLOSED', message);
      claim.controller.abort(error);
      this.#report(error, claim.job);
    }
    this.#held.clear();
    this.#schedule();
  }

  /** Gathers the results of one turn of the event loop, and keeps an embedded store from starving it. */
  #schedule(): void {
    if (this.#isScheduled) return;
    this.#isScheduled = true;
    this.#queue.core.ports.timers.afterIo(() => {
      this.#isScheduled = false;
      this.#pump();
    });
  }

  #pump(): void {
    const nowMs = this.#queue.core.ports.clock.monotonicMs();
    let nextMs = NEVER;
    const due = new Map<string, Held>();
    for (const held of this.#held) {
      const { claim, result } = held;
      // A claim is extended when a third of it has passed, which leaves time for retries.
      const atMs = result === undefined ? claim.untilMs - (this.#queue.rules.visibilityMs * 2) / 3 : 0;
      const dueMs = Math.max(atMs, this.#reportAtMs);
      if (claim.isEnded) this.#held.delete(held);
      else if (dueMs > nowMs) nextMs = Math.min(nextMs, dueMs);
      else if (due.size < MAX_CALL_JOBS) due.set(claim.id, held);
    }
    const mayClaim = !this.#isClosing && nowMs >= this.#claimAtMs;
    if (due.size > 0 && this.#reporting === undefined) void this.#call([...due.values()], mayClaim);
    else if (due.size === 0 && mayClaim && this.#waiting === undefined && this.#free > 0)
      void this.#call([], true);
    if (!this.#isClosing && !mayClaim) nextMs = Math.min(nextMs, this.#claimAtMs);
    const isIdle = this.#reporting === undefined && this.#waiting === undefined;
    if (this.#isClosing && isIdle && this.#held.size + this.#running.size === 0) {
      this.#timer?.handle.cancel();
      this.#end();
    } else this.#wakeAt(nextMs, nowMs);
  }

  #wakeAt(atMs: number, nowMs: number): void {
    if (atMs >= (this.#timer?.atMs ?? NEVER)) return;
    this.#timer?.handle.cancel();
    const handle = this.#queue.core.ports.timers.after(
      Math.min(Math.ceil(atMs - nowMs), MAX_TIMER_MS),
      () => {
        this.#timer = undefined;
        this.#pump();
      },
    );
    this.#timer = { atMs, handle };
  }

  get #free(): number {
    const reserved = (this.#reporting?.limit ?? 0) + (this.#waiting?.limit ?? 0);
    return Math.min(MAX_CALL_JOBS, (this.#options.concurrency ?? 1) - this.#running.size - reserved);
  }

  /** Reports what is due, or else waits for jobs. Never rejects. */
  async #call(due: readonly Held[], mayClaim: boolean): Promise<void> {
    const queue = this.#queue;
    const { visibilityMs } = queue.rules;
    const other = this.#reporting ?? this.#waiting;
    const [sequence, limit] = [++this.#sequence, mayClaim ? this.#free : 0];
    let heldFrom = other?.sequence ?? sequence;
    let takesSuspect = limit > 0 && other?.takesSuspect !== true;
    for (const held of this.#held) {
      heldFrom = Math.min(heldFrom, held.sequence);
      if (held.claim.record.suspect && held.result === undefined) takesSuspect = false;
    }
    const stop = due.length === 0 ? new AbortController() : undefined;
    const setLane = (lane: Lane | undefined): void => {
      if (stop === undefined) this.#reporting = lane;
      else this.#waiting = lane;
    };
    setLane({ sequence, limit, takesSuspect, stop });
    const changes = due.map(({ claim, result }) =>
      claim.change(result ?? { type: 'extend', ms: visibilityMs }),
    );
    const results = due.map(({ result }) => result);
    const startMs = queue.core.ports.clock.monotonicMs();
    const waitMs = stop === undefined ? 0 : LONG_POLL_MS;
    const call = { worker: this.#id, sequence, heldFrom, takesSuspect, limit, waitMs, changes };
    try {
      const response = await queue.exchange(call, stop?.signal);
      for (const [at, held] of due.entries()) this.#written(held, results[at], response, at, startMs);
      for (const job of response.jobs) this.#start(new Claim(queue, job, response.nowMs), sequence);
      if (stop !== undefined) this.#hasReportedRelease = false;
    } catch (error) {
      if (!stop?.signal.aborted && !queue.core.closeController.signal.aborted) this.#failed(error, due);
    }
    setLane(undefined);
    this.#schedule();
  }

  #written(
    held: Held,
    result: JobAction | undefined,
    response: WorkResult,
    at: number,
    startMs: number,
  ): void {
    const { claim } = held;
    const isApplied = response.applied[at] === true;
    if (isApplied && result === undefined) claim.untilMs = startMs + this.#queue.rules.visibilityMs;
    else if (this.#held.delete(held) && !isApplied) {
      const mayBeOwn = claim.isEnded || claim.doubts > 0 || (response.wasRepeated && result !== undefined);
      if (!mayBeOwn) this.#report(claim.lose(), claim.job);
    }
  }

  #failed(error: unknown, due: readonly Held[]): void {
    const { clock, random } = this.#queue.core.ports;
    const nowMs = clock.monotonicMs();
    const retryMs = withJitter(Math.min(MAX_RETRY_MS, this.#queue.rules.visibilityMs / 6), random);
    const isEarlierRelease = hasCode(error, 'UNSUPPORTED') && due.length === 0;
    if (!isEarlierRelease || !this.#hasReportedRelease) this.#report(error, undefined);
    this.#hasReportedRelease ||= isEarlierRelease;
    this.#claimAtMs = nowMs + (isEarlierRelease ? UPGRADE_POLL_MS : retryMs);
    if (due.length > 0) this.#reportAtMs = nowMs + retryMs;
    for (const held of due.length > 0 ? this.#held : []) {
      const { claim, result } = held;
      if (result === undefined) continue;
      if (error instanceof KvError && error.maybeApplied && due.includes(held)) claim.doubts++;
      if (claim.untilMs > nowMs && !this.#isOverdue) continue;
      this.#held.delete(held);
      const message = `the result of job ${claim.id} could not be written, so it may run again: ${failureOf(error).error}`;
      this.#report(new KvError('JOB_LOST', message, { cause: error }), claim.job);
    }
  }

  #start(claim: Claim, sequence: number): void {
    if (this.#queue.core.closeController.signal.aborted) return;
    const result = claim.refusal ?? (this.#isOverdue ? { type: 'postpone', ms: 0 } : undefined);
    const held: Held = { claim, sequence, result, timeout: undefined };
    this.#held.add(held);
    if (result !== undefined) return;
    this.#running.add(held);
    const fail = (error: unknown): void => {
      if (this.#finish(held, { type: 'fail', failure: failureOf(error), isFinal: false }))
        this.#report(error, claim.job);
    };
    const { timeoutMs = NEVER } = this.#options;
    if (timeoutMs <= MAX_TIMER_MS)
      held.timeout = this.#queue.core.ports.timers.after(timeoutMs, () => {
        const error = new KvError('TIMEOUT', `the job did not end within ${timeoutMs} ms`);
        fail(error);
        claim.controller.abort(error);
      });
    const run = async (): Promise<void> => {
      try {
        await this.#isolated(() => this.#handler(claim.job));
      } finally {
        // The handler may have ended the job without awaiting that.
        if (claim.ending !== undefined) await claim.ending;
      }
    };
    run().then(() => this.#finish(held, { type: 'ack' }), fail);
  }

  /** What `run` enters into an `AsyncLocalStorage` stays with it. */
  #isolated<T>(run: () => T): T {
    return this.#scope.runInAsyncScope(() => new AsyncResource('kvorum.job').runInAsyncScope(run));
  }

  /** Returns false if the job was given up before. */
  #finish(held: Held, result: JobAction): boolean {
    if (!this.#running.delete(held)) return false;
    held.timeout?.cancel();
    held.result = result;
    this.#schedule();
    return true;
  }

  #report(error: unknown, job: Job<unknown> | undefined): void {
    const warn = (cause: unknown): void =>
      emitWarning(
        `a worker of the queue ${JSON.stringify(this.#queue.name)}: ${failureOf(cause).error}`,
        'KVORUM_QUEUE_ERROR',
      );
    const { onError = warn } = this.#options;
    (async () => this.#isolated(() => onError(error, job)))().catch(warn);
  }
}

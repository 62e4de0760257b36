/**
 * The simulator's discrete-event scheduler. It runs events ordered by virtual time, then by scheduling order.
 *
 * Invariants:
 * - One event runs at a time, and all microtasks that it triggers finish before the next event.
 * - Virtual time never decreases and advances only between events. No real clock is read.
 * - Events of a dead process never run. Those of a paused process wait, in order, until it resumes.
 * - The run fails on a livelock (`LIVELOCK_EVENTS` events at one instant) or a deadlock (an empty queue while
 *   a promise is awaited).
 *
 * To drain microtasks, each event runs from a `process.nextTick` callback that a microtask scheduled. Node.js
 * runs such a tick only once the microtask queue is empty. Every `EVENTS_PER_YIELD` events the scheduler
 * yields to the real event loop, so that Node.js can report unhandled rejections.
 *
 * Simulated code is at rest during such a yield. So code that schedules an event or ends the run then was
 * woken by something real, and the scheduler warns. Async hooks would see more, but slow down every promise.
 */

import { asError, isError } from '../../foundation/errors.ts';
import { emitWarning } from '../../foundation/process/warnings.ts';
import type { Trace } from './trace.ts';

const LIVELOCK_EVENTS = 200_000;
const EVENTS_PER_YIELD = 64;
const REAL_WAIT_REMEDY =
  "Wait for real timers, files, sockets and hashes outside world.run, or test in real time with startTestCluster from 'kvorum'";

/** A simulated process. Its events are deferred while it is paused and dropped once it is dead. */
export interface EventOwner {
  readonly alive: boolean;
  readonly paused: boolean;
  /** True while a slow process waits for the processor. Its events are deferred as in a pause. */
  readonly throttled?: boolean;
  /** Called in place of running an event while paused or throttled. */
  hold(event: ScheduledEvent): void;
}

export interface ScheduledEvent {
  readonly atMs: number;
  readonly seq: number;
  readonly owner: EventOwner | undefined;
  /** Undefined once the event has run or been cancelled. */
  run: (() => void) | undefined;
}

/** The limits of `World.run`, beyond which it fails with `SimulationError`. */
export interface SchedulerLimits {
  /** The maximum number of events in one `drive` call. Default: no limit. */
  readonly maxEvents?: number | undefined;
  /** The virtual time after which `drive` fails. Default: no limit. */
  readonly deadlineMs?: number | undefined;
}

/** The simulation cannot continue because of a livelock, a deadlock or an uncaught error. */
export class SimulationError extends Error {
  override readonly name = 'SimulationError';
}

const resolvedPromise = Promise.resolve();
// Cached, because each access to the global `process` invokes a getter.
const { nextTick } = process;

export class Scheduler {
  nowMs = 0;
  /** The number of events run so far. */
  events = 0;
  trace: Trace | undefined;
  /**
   * Called between events, with no microtask pending. Meant for invariant checks, which must not change
   * state.
   */
  afterEvent: (() => void) | undefined;
  /** The owner of the last event that ran, if it had one. */
  lastOwner: EventOwner | undefined;
  readonly #heap: ScheduledEvent[] = [];
  /**
   * A FIFO queue for zero-delay events, about a quarter of all. They bypass the heap, because they are
   * already ordered and run before time advances.
   */
  readonly #immediate: (ScheduledEvent | undefined)[] = [];
  #immediateHead = 0;
  #immediateTail = 0;
  #seq = 0;
  #eventsAtCurrentTime = 0;
  #running = false;
  #hasWarned = false;
  #failure: Error | undefined;

  /** The number of queued events, including cancelled ones. */
  get pending(): number {
    return this.#heap.length + this.#immediateTail - this.#immediateHead;
  }

  /** Schedules an event; to cancel it, set its `run` to undefined. */
  after(delayMs: number, run: () => void, owner?: EventOwner): ScheduledEvent {
    return this.at(this.nowMs + Math.max(delayMs, 0), run, owner);
  }

  at(timeMs: number, run: () => void, owner?: EventOwner): ScheduledEvent {
    const atMs = Math.max(timeMs, this.nowMs);
    const event: ScheduledEvent = { atMs, seq: ++this.#seq, owner, run };
    if (atMs === this.nowMs) this.#immediate[this.#immediateTail++] = event;
    else this.#push(event);
    return event;
  }

  /** Fails the current `drive` call. Only the first error is kept. */
  fail(error: Error): void {
    this.#failure ??= error;
  }

  /**
   * Runs events until the promise from `body` settles, and returns its value.
   * @throws SimulationError if the simulation cannot continue, a rejection is unhandled, or `drive` is
   * already running; otherwise the error from `body`
   */
  async drive<T>(body: () => Promise<T>, limits: SchedulerLimits = {}): Promise<T> {
    if (this.#running) throw new SimulationError('the world is driven already');
    this.#running = true;
    this.#failure = undefined;
    let outcome: { value: T } | { error: unknown } | undefined;
    this.after(0, () => {
      body().then(
        (value) => {
          outcome = { value };
        },
        (error: unknown) => {
          outcome = { error };
        },
      );
    });
    const uncaught = (error: unknown): void => {
      const cause = asError(error);
      this.trace?.add('violation', 'world', 'unhandled rejection', 0, undefined, 0, cause.message);
      this.fail(new SimulationError(`unhandled rejection: ${cause.message}`, { cause }));
    };
    process.on('unhandledRejection', uncaught);
    try {
      await this.#loop(() => outcome !== undefined, limits);
    } finally {
      process.off('unhandledRejection', uncaught);
      this.#running = false;
    }
    if (outcome === undefined) throw new SimulationError('the drive ended before its body');
    if ('error' in outcome) throw outcome.error;
    return outcome.value;
  }

  #loop(done: () => boolean, limits: SchedulerLimits): Promise<void> {
    const lastEvent = this.events + (limits.maxEvents ?? Number.POSITIVE_INFINITY);
    const deadlineMs = limits.deadlineMs ?? Number.POSITIVE_INFINITY;
    return new Promise((resolve, reject) => {
      let eventsUntilYield = EVENTS_PER_YIELD;
      /** The last event scheduled before the real event loop took over. */
      let seqAtRest: number | undefined;
      const rest = (): void => {
        seqAtRest = done() ? undefined : this.#seq;
      };
      const resume = (): void => {
        if (seqAtRest !== undefined && (this.#seq !== seqAtRest || done())) this.#warnOfRealWait();
        step();
      };
      const scheduleStep = (): void => nextTick(step);
      const step = (): void => {
        this.#runAfterEvent();
        if (this.#failure !== undefined) return reject(this.#failure);
        // Yield to the real event loop once more, so that every unhandled rejection is reported.
        if (done()) {
          setImmediate(() => (this.#failure === undefined ? resolve() : reject(this.#failure)));
          return;
        }
        if (--eventsUntilYield === 0) {
          eventsUntilYield = EVENTS_PER_YIELD;
          setImmediate(resume);
          // This runs after all ticks and microtasks that follow from `resume`, and before any real callback.
          setImmediate(rest);
          return;
        }
        if (this.events >= lastEvent) {
          return reject(new SimulationError(`not done after ${limits.maxEvents} events`));
        }
        const problem = this.#runNext(deadlineMs);
        if (problem !== undefined) return reject(problem);
        resolvedPromise.then(scheduleStep);
      };
      setImmediate(rest);
      step();
    });
  }

  #warnOfRealWait(): void {
    if (this.#hasWarned) return;
    this.#hasWarned = true;
    emitWarning(
      `simulated code waited for something real while virtual time advanced to ${Math.round(this.nowMs)} ms: keys and calls may have expired, and the seed may not repeat this run. ${REAL_WAIT_REMEDY}`,
      'KVORUM_SIM_REAL_WAIT',
    );
  }

  #runAfterEvent(): void {
    try {
      this.afterEvent?.();
    } catch (error) {
      this.fail(isError(error) ? error : new SimulationError(String(error)));
    }
  }

  /** Runs the next runnable event. Returns an error if none can run or the event throws. */
  #runNext(deadlineMs: number): Error | undefined {
    for (;;) {
      const event = this.#next();
      if (event === undefined) {
        return new SimulationError(
          `deadlock: no events remain, but a promise is still pending. ${REAL_WAIT_REMEDY}`,
        );
      }
      const { run, owner } = event;
      if (run === undefined || (owner !== undefined && !owner.alive)) continue;
      if (owner?.paused || owner?.throttled) {
        owner.hold(event);
        continue;
      }
      if (event.atMs > deadlineMs) {
        this.#push(event);
        return new SimulationError(`not done by ${deadlineMs} ms of virtual time`);
      }
      if (event.atMs > this.nowMs) {
        this.nowMs = event.atMs;
        this.#eventsAtCurrentTime = 0;
      } else if (++this.#eventsAtCurrentTime > LIVELOCK_EVENTS) {
        return new SimulationError(
          `livelock at ${this.nowMs} ms: ${LIVELOCK_EVENTS} events without time advancing`,
        );
      }
      this.events++;
      this.trace?.mixNumber(event.atMs + event.seq);
      event.run = undefined;
      this.lastOwner = owner;
      try {
        run();
      } catch (error) {
        return isError(error) ? error : new SimulationError(String(error));
      }
      return undefined;
    }
  }

  #next(): ScheduledEvent | undefined {
    const at = this.#immediateHead;
    const first = this.#immediate[at];
    if (first === undefined) return this.#pop();
    // Heap events that were scheduled earlier for the same instant run first.
    const earlier = this.#heap[0];
    if (earlier !== undefined && runsBefore(earlier, first)) return this.#pop();
    this.#immediate[at] = undefined;
    this.#immediateHead = at + 1;
    // Rewind the drained queue to reuse its slots.
    if (this.#immediateHead === this.#immediateTail) {
      this.#immediateHead = 0;
      this.#immediateTail = 0;
    }
    return first;
  }

  #push(event: ScheduledEvent): void {
    const heap = this.#heap;
    let at = heap.length;
    heap.push(event);
    while (at > 0) {
      const parent = (at - 1) >> 1;
      const parentEvent = heap[parent]!;
      if (!runsBefore(event, parentEvent)) break;
      heap[at] = parentEvent;
      at = parent;
    }
    heap[at] = event;
  }

  #pop(): ScheduledEvent | undefined {
    const heap = this.#heap;
    const first = heap[0];
    const last = heap.pop();
    if (first === undefined || last === undefined || heap.length === 0) return first;
    const count = heap.length;
    let at = 0;
    for (;;) {
      let child = 2 * at + 1;
      if (child >= count) break;
      if (child + 1 < count && runsBefore(heap[child + 1]!, heap[child]!)) child++;
      const childEvent = heap[child]!;
      if (!runsBefore(childEvent, last)) break;
      heap[at] = childEvent;
      at = child;
    }
    heap[at] = last;
    return first;
  }
}

function runsBefore(a: ScheduledEvent, b: ScheduledEvent): boolean {
  return a.atMs < b.atMs || (a.atMs === b.atMs && a.seq < b.seq);
}

/**
 * Hands out the jobs of one queue on the leader (docs/internals/decisions/0031_the_leader_runs_the_queue.md).
 *
 * It works in steps. A step takes the calls that have arrived and those that wait, and writes their results
 * and their new claims in one transaction.
 *
 * Invariants:
 * - A step begins only when the previous one's writes are applied or can no longer be.
 * - All state is in the keys. A new dispatcher, on any node, continues from them.
 * - A claim is answered to the call that its record names, also when that call is repeated.
 */
import { KvError } from '../../foundation/errors.ts';
import type { TimerHandle } from '../../foundation/ports.ts';
import type { KvEvent } from '../../kv/model/command.ts';
import { INTERNAL_IDENTITY } from '../../service/identity.ts';
import type { WatchHandle } from '../../service/service.ts';
import type { WorkRequest, WorkResponse } from '../../wire/queue/work_codec.ts';
import type { Watches } from '../calls/reads/watches.ts';
import type { Replicator } from '../replication/replicator.ts';
import { DueMoves, isRefusal } from './due_moves.ts';
import { MAX_BATCH_MOVES, type QueueStore } from './queue_store.ts';
import { findEarlierClaims, nameOf, Step, type Turn, wantsJobs } from './step.ts';

const MAX_STEP_CALLS = 256;
const MAX_STEP_WAITERS = 64;
const MAX_SHORT_KEY_BYTES = 16;
/** The store's time may step, so a timer never waits longer. */
const MAX_TIMER_MS = 10_000;

export interface DispatcherOptions {
  readonly replicator: Replicator;
  readonly watches: Watches;
  /** Resolves when a quorum has confirmed that this node leads. */
  readonly barrier: () => Promise<void>;
  readonly warn: (message: string, error: unknown) => void;
}

interface Call extends Turn {
  readonly deadlineMs: number;
  readonly resolve: (response: WorkResponse) => void;
  readonly reject: (error: unknown) => void;
  /** Runs while the call may wait. */
  timer: TimerHandle | undefined;
  hasEnded: boolean;
}

export class Dispatcher {
  readonly #store: QueueStore;
  readonly #options: DispatcherOptions;
  readonly #due: DueMoves;
  readonly #watch: WatchHandle;
  readonly #calls = new Set<Call>();
  /** The newest call of each worker and sequence number. */
  readonly #byName = new Map<string, Call>();
  #arrived: Call[] = [];
  readonly #waiting = new Set<Call>();
  #timer: { readonly atMs: number; readonly handle: TimerHandle } | undefined;
  #isRunning = false;
  /** Whether the keys may hold a job that the last step has not seen or not reached. */
  #hasNews = false;
  /** False at first and after an error, when writes of this queue may be in the log but not applied. */
  #isSettled = false;
  #maxMoves = MAX_BATCH_MOVES;
  isClosed = false;
  /** When the last call ended, on the monotonic clock. */
  usedMs = 0;

  constructor(store: QueueStore, options: DispatcherOptions) {
    this.#store = store;
    this.#options = options;
    this.#due = new DueMoves(store, options.warn);
    this.#watch = options.watches.start(
      { ...store.keys.withoutPayloads, fromRevision: 0, prevKv: false },
      {
        deliver: ({ events }) => this.#observe(events),
        end: (cause) => this.close(new KvError('UNAVAILABLE', cause.message, { cause })),
      },
      INTERNAL_IDENTITY,
    );
  }

  get isIdle(): boolean {
    return this.#calls.size === 0 && !this.#isRunning;
  }

  serve(request: WorkRequest, deadlineMs: number): Promise<WorkResponse> {
    const name = nameOf(request.worker, request.sequence);
    const earlier = this.#byName.get(name);
    if (earlier !== undefined) this.#stop(earlier);
    if (request.stops) return Promise.resolve({ nowMs: this.#store.nowMs(), applied: [], jobs: [] });
    return new Promise((resolve, reject) => {
      const call: Call = {
        request,
        name,
        deadlineMs,
        applied: [],
        jobs: [],
        resolve,
        reject,
        timer: undefined,
        isRetry: request.isRetry,
        isStopped: false,
        hasEnded: false,
      };
      if (request.waitMs > 0 && request.limit > 0 && request.changes.length === 0)
        call.timer = this.#options.replicator.timers.after(request.waitMs, () => this.#endWait(call));
      if (request.limit > 0) this.#due.noteTaker();
      this.#calls.add(call);
      this.#byName.set(name, call);
      this.#arrived.push(call);
      this.#wake();
    });
  }

  /** Fails all calls. Those in a step may have taken effect. */
  close(error: KvError): void {
    this.isClosed = true;
    this.#watch.cancel();
    this.#timer?.handle.cancel();
    const unknown = maybeApplied(error);
    for (const call of this.#calls) this.#fail(call, this.#waiting.has(call) ? error : unknown);
  }

  #stop(call: Call): void {
    call.isStopped = true;
    this.#endWait(call);
  }

  #endWait(call: Call): void {
    call.timer?.cancel();
    call.timer = undefined;
    if (this.#waiting.has(call)) this.#answer(call);
  }

  #answer(call: Call): void {
    this.#remove(call);
    call.resolve({ nowMs: this.#store.nowMs(), applied: call.applied, jobs: call.jobs });
  }

  #fail(call: Call, error: unknown): void {
    this.#remove(call);
    const hasEffects = call.applied.length + call.jobs.length > 0;
    call.reject(hasEffects && error instanceof KvError ? maybeApplied(error) : error);
  }

  #remove(call: Call): void {
    call.hasEnded = true;
    call.timer?.cancel();
    this.#calls.delete(call);
    this.#waiting.delete(call);
    if (this.#byName.get(call.name) === call) this.#byName.delete(call.name);
    this.usedMs = this.#options.replicator.clock.monotonicMs();
  }

  #observe(events: readonly KvEvent[]): boolean {
    for (const { type, record } of events) {
      // Only the deletion of a slot or a pause matters, and their keys are short.
      if (type !== 'put' && record.key.length > this.#store.keys.prefix.length + MAX_SHORT_KEY_BYTES)
        continue;
      const parts = this.#store.keys.partsOf(record.key);
      if (type === 'put') this.#due.observe(parts, record.value);
      const [section] = parts;
      this.#hasNews ||= type === 'put' ? section === 'ready' : section === 'slot' || section === 'paused';
    }
    if (this.#hasNews) this.#wake();
    else if (!this.#isRunning) this.#setTimer();
    return true;
  }

  #setTimer(): void {
    const atMs = this.#due.nextMs;
    if (this.isClosed || this.#waiting.size === 0 || atMs >= (this.#timer?.atMs ?? Number.POSITIVE_INFINITY))
      return;
    this.#timer?.handle.cancel();
    const delayMs = Math.min(MAX_TIMER_MS, Math.max(1, atMs - this.#store.nowMs()));
    this.#timer = { atMs, handle: this.#options.replicator.timers.after(delayMs, () => this.#onDue()) };
  }

  #onDue(): void {
    this.#timer?.handle.cancel();
    this.#timer = undefined;
    this.#hasNews = true;
    this.#wake();
  }

  /** Timers do not follow a jump of the store's time. */
  checkTime(): void {
    if (this.#timer !== undefined && this.#store.nowMs() >= this.#timer.atMs) this.#onDue();
  }

  get #hasWork(): boolean {
    return !this.isClosed && (this.#arrived.length > 0 || (this.#hasNews && this.#waiting.size > 0));
  }

  #wake(): void {
    if (!this.#isRunning && this.#hasWork) void this.#run();
  }

  /** Never rejects. */
  async #run(): Promise<void> {
    const { timers } = this.#options.replicator;
    this.#isRunning = true;
    let isPaused = false;
    while (this.#hasWork) {
      // Gathers the calls of this turn, and keeps an embedded worker from starving the event loop.
      await new Promise<void>((resolve) => timers.afterIo(resolve));
      const calls = this.#takeCalls();
      try {
        if (calls.length > 0) isPaused = await this.#step(calls);
      } catch (error) {
        this.#isSettled = false;
        this.#hasNews = true;
        for (const call of calls) this.#fail(call, error);
      }
    }
    this.#isRunning = false;
    if (!isPaused) this.#setTimer();
  }

  /** The calls that have waited come first. */
  #takeCalls(): Call[] {
    const calls: Call[] = [];
    for (const call of this.#hasNews ? this.#waiting : []) {
      if (calls.length === MAX_STEP_WAITERS) break;
      this.#waiting.delete(call);
      calls.push(call);
    }
    this.#hasNews = false;
    return [...calls, ...this.#arrived.splice(0, MAX_STEP_CALLS)].filter(({ hasEnded }) => !hasEnded);
  }

  /** Returns whether the queue is paused. */
  async #step(calls: readonly Call[]): Promise<boolean> {
    const store = this.#store;
    await this.#settle();
    await findEarlierClaims(store, calls);
    const isPaused = (await store.get(['paused'])) !== undefined;
    const takers = isPaused ? [] : calls.filter(wantsJobs);
    if (takers.length > 0 && store.nowMs() >= this.#due.nextMs) {
      const changes = [...calls, ...this.#arrived].flatMap(({ request }) => request.changes);
      const reported = new Set(changes.map(({ id }) => id));
      const requests = [...takers, ...this.#waiting].map(({ request }) => request);
      await this.#due.run(requests, (id) => reported.has(id));
    }
    const step = new Step<Call>(store, this.#maxMoves);
    const reporting = new Set<Call>();
    for (const call of calls) if (!(await step.addChanges(call))) reporting.add(call);
    await step.addClaims(takers.filter((call) => !reporting.has(call)));
    await this.#commit(step);
    this.#hasNews ||= step.hasLeftJobs && this.#waiting.size > 0;
    this.#arrived.unshift(...calls.filter((call) => !call.hasEnded && !this.#finish(call, step)));
    return isPaused;
  }

  /** A refused batch is halved, until the move that the store refuses is alone. */
  async #commit(step: Step<Call>): Promise<void> {
    const { batch, firstOwner } = step;
    try {
      await this.#store.commit(batch);
      this.#maxMoves = Math.min(MAX_BATCH_MOVES, 2 * this.#maxMoves);
    } catch (error) {
      if (!isRefusal(error) || firstOwner === undefined) throw error;
      step.isIncomplete = true;
      this.#maxMoves = Math.ceil(batch.moves.length / 2);
      if (batch.moves.length > 1) return;
      const { applied, request } = firstOwner;
      if (applied.length === 0 || applied.length < request.changes.length) this.#fail(firstOwner, error);
    }
  }

  /** Answers a call or lets it wait. Returns false if it needs another step. */
  #finish(call: Call, { isIncomplete, batch }: Step<Call>): boolean {
    const { barrier, replicator } = this.#options;
    const { changes, waitMs } = call.request;
    if (call.applied.length < changes.length || (isIncomplete && changes.length === 0 && wantsJobs(call))) {
      if (replicator.clock.monotonicMs() < call.deadlineMs) return false;
      this.#fail(call, new KvError('TIMEOUT', 'the queue is too busy; try again'));
    } else if (call.timer !== undefined && wantsJobs(call)) this.#waiting.add(call);
    else if (batch.moves.length > 0 || waitMs > 0) this.#answer(call);
    // Only a leader may say that there is no job.
    else
      barrier().then(
        () => this.#answer(call),
        (error: unknown) => this.#fail(call, error),
      );
    return true;
  }

  /** Waits until this node has applied all that it has logged. */
  async #settle(): Promise<void> {
    const { raft, applier, proposals, waiters, pendingInstall, deadline, checkOpen } =
      this.#options.replicator;
    checkOpen();
    if (this.#isSettled && pendingInstall() === undefined) return;
    const timedOut = (): KvError => new KvError('TIMEOUT', 'the leader has not applied its log yet');
    await waiters.until(() => this.isClosed || !proposals.queued, deadline(), timedOut);
    const { lastIndex } = raft;
    const isApplied = (): boolean => applier.appliedIndex >= lastIndex && pendingInstall() === undefined;
    await waiters.until(() => this.isClosed || isApplied(), deadline(), timedOut);
    this.#isSettled = true;
  }
}

export const maybeApplied = ({ code, message, details }: KvError): KvError =>
  new KvError(code, message, { maybeApplied: true, details });

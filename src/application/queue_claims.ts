/**
 * Finds, claims and waits for the jobs of a queue (queue_records.ts).
 *
 * A claim reads the head of the queue, and then tries several of its jobs in one `txn`: first the oldest, so
 * that a lone consumer keeps the order, and then random ones, so that rivals seldom come away empty.
 *
 * Invariants:
 * - Nothing is written unless a read has shown something to do.
 * - A wait watches from the oldest revision that its survey read, so it misses no change.
 * - There is no background process: consumers move due and timed-out jobs to `ready` as they go.
 */
import { MAX_TIMER_MS, pause } from '../client/recipes/retry_backoff.ts';
import type { TxnCompare, TxnOperationResult, WatchEvent } from '../client/types/store_types.ts';
import { KvError } from '../foundation/errors.ts';
import {
  type ActiveRecord,
  type Change,
  Claim,
  type Entry,
  idOf,
  nowMs,
  type Operation,
  partsOf,
  put,
  type QueueContext,
  remove,
  retryOrBury,
  timeText,
} from './queue_records.ts';

/** The jobs that a claim chooses from. With 8 rivals, a random one is taken in a quarter of the cases. */
const HEAD_JOBS = 32;
const CANDIDATES = 4;
/** After this many claims without a sign of rivals, a consumer acts as if it were alone. */
const CALM_CLAIMS = 8;
/** How often a busy consumer looks for due and timed-out jobs, and how many of each it moves at once. */
const SWEEP_INTERVAL_MS = 250;
const SWEEP_JOBS = 64;
/** Idle rivals spread their claims over this many times the duration of a claim. */
const STAGGER_CLAIMS = 64;
const MAX_STAGGER_MS = 250;
/** From this many ready jobs on, there is work for every rival. */
const ENOUGH_JOBS = 8;

export interface Survey {
  /** The oldest ready jobs. Empty if no slot is free. */
  readonly jobs: readonly Entry[];
  /** The free slots, if the queue has a concurrency limit. */
  readonly slots: readonly string[] | undefined;
  readonly revision: number;
  /** When the next delay or claim runs out. */
  readonly dueMs: number;
  /** Ready jobs were left to a rival for now. */
  readonly isDeferred?: boolean;
}
export const NO_SURVEY: Survey = { jobs: [], slots: undefined, revision: 0, dueMs: 0 };

interface Candidate {
  readonly job: Entry;
  readonly record: ActiveRecord;
}
type Result = TxnOperationResult<unknown, string> | undefined;

export class Consumer {
  readonly #queue: QueueContext;
  #sweepAtMs = Number.NEGATIVE_INFINITY;
  /** The claims in a row that got their first choice. */
  #calmClaims = 0;
  /** The claims to win before this consumer reacts to a new job at once again. */
  #patience = 0;
  #claimMs = 1;
  /** Whether this consumer has waited or lost since its last claim. */
  #isIdle = false;
  /** Jobs up to this revision have been left to rivals once. */
  #deferredRevision = 0;

  constructor(queue: QueueContext) {
    this.#queue = queue;
  }

  /** @param mayWait Makes a survey without jobs complete enough for `wait`. */
  async survey(wanted: number, mayWait: boolean): Promise<Survey> {
    const isSweepDue = this.#queue.core.ports.clock.monotonicMs() >= this.#sweepAtMs;
    if (!isSweepDue) {
      const head = await this.#readHead(wanted);
      if (head.jobs.length > 0 || !mayWait) return head;
    }
    for (;;) {
      const { revision, dueMs, hasMoved } = await this.#sweep();
      const head = await this.#readHead(wanted);
      if (head.jobs.length > 0 || !mayWait) return head;
      if (hasMoved) continue;
      if (this.#patience > 0) this.#patience = CALM_CLAIMS;
      return { ...head, revision, dueMs };
    }
  }

  /**
   * All idle consumers wake for a new job. One that lost the last race leaves it to the winner, and claims it
   * only if it is still there after a pause.
   */
  defer(survey: Survey): Survey {
    const { jobs, revision } = survey;
    if (!this.#isIdle || this.#patience === 0 || jobs.length === 0 || jobs.length >= ENOUGH_JOBS)
      return survey;
    if (jobs.some((job) => job.modRevision <= this.#deferredRevision)) return survey;
    this.#deferredRevision = revision;
    return { ...NO_SURVEY, isDeferred: true };
  }

  async #readHead(wanted: number): Promise<Survey> {
    const { view, concurrency } = this.#queue;
    const limit = this.#calmClaims < CALM_CLAIMS ? HEAD_JOBS + 2 * CANDIDATES * (wanted - 1) : wanted;
    const reading = view.range({ prefix: ['ready'], limit });
    if (concurrency === undefined) {
      const { entries, revision } = await reading;
      return { ...NO_SURVEY, jobs: entries, revision };
    }
    const [head, held] = await Promise.all([reading, view.range({ prefix: ['slot'], keysOnly: true })]);
    const taken = new Set(held.entries.map(idOf));
    const slots = Array.from({ length: concurrency }, (_, at) => String(at)).filter((one) => !taken.has(one));
    return { ...NO_SURVEY, jobs: slots.length > 0 ? head.entries : [], slots, revision: head.revision };
  }

  /** Moves the jobs whose delay or claim has run out. */
  async #sweep(): Promise<{ revision: number; dueMs: number; hasMoved: boolean }> {
    const queue = this.#queue;
    const [delayed, active] = await Promise.all([
      queue.view.range({ prefix: ['delayed'], limit: SWEEP_JOBS }),
      queue.view.range({ prefix: ['active'], limit: SWEEP_JOBS, sortTarget: 'value' }),
    ]);
    const now = nowMs(queue);
    const entries = [...delayed.entries, ...active.entries];
    const moves = entries.filter((entry) => dueMsOf(entry) <= now).map((entry) => moveOf(queue, entry));
    if (moves.length > 0) await queue.view.txn({ then: moves });
    this.#sweepAtMs =
      queue.core.ports.clock.monotonicMs() + (moves.length < SWEEP_JOBS ? SWEEP_INTERVAL_MS : 0);
    const revision = Math.min(delayed.revision, active.revision);
    return { revision, dueMs: Math.min(...entries.map(dueMsOf)), hasMoved: moves.length > 0 };
  }

  /**
   * Writes the changes and claims up to `wanted` of the surveyed jobs, in one transaction.
   * REQUIRES: at most one change for each job.
   */
  async write(
    changes: readonly Change[],
    survey: Survey,
    wanted: number,
  ): Promise<{ applied: boolean[]; claims: Claim[] }> {
    const queue = this.#queue;
    const choices = this.#choose(changes, survey, wanted);
    const then = [...changes.map(({ operation }) => operation), ...choices.map(firstFree)];
    if (then.length === 0) return { applied: [], claims: [] };
    const startMs = queue.core.ports.clock.monotonicMs();
    const { results, revision } = await queue.view.txn({ then });
    const applied = results.slice(0, changes.length).map((one) => one.type === 'txn' && one.succeeded);
    const claims: Claim[] = [];
    for (const [at, candidates] of choices.entries()) {
      let result: Result = results[changes.length + at];
      for (const { job, record } of candidates) {
        if (result?.type !== 'txn') break;
        const first: Result = result.results[0];
        if (first?.type === 'get') {
          // Nodes up to 0.3.0 leave out the payloads beyond their response limit. A job whose payload was
          // deleted never runs: its claims run out until it is dead.
          const payload = first.entry ?? (await queue.view.getEntry(['value', idOf(job)]));
          if (payload !== undefined)
            claims.push(new Claim(queue, idOf(job), payload.value, revision, record));
        } else this.#calmClaims = -1;
        result = first;
      }
    }
    if (choices.length > 0) {
      this.#calmClaims++;
      this.#isIdle = claims.length === 0;
      this.#claimMs = Math.max(1, queue.core.ports.clock.monotonicMs() - startMs);
      this.#patience = claims.length === 0 ? CALM_CLAIMS : Math.max(0, this.#patience - 1);
    }
    return { applied, claims };
  }

  /** Returns the candidates for each wanted job. A transaction may write a key only once. */
  #choose(changes: readonly Change[], survey: Survey, wanted: number): Candidate[][] {
    const { random } = this.#queue.core.ports;
    const draw = <T>(from: T[]): T | undefined => from.splice(Math.floor(random.next() * from.length), 1)[0];
    const changedIds = new Set(changes.map(({ claim }) => claim.id));
    const jobs = survey.jobs.filter((job) => !changedIds.has(idOf(job)));
    const slots = survey.slots?.filter((slot) => changes.every(({ claim }) => claim.record.slot !== slot));
    const until = timeText(nowMs(this.#queue) + this.#queue.visibilityMs);
    const candidate = (job: Entry, slot: string | undefined): Candidate => ({
      job,
      record: { until, attempt: Number(job.value) + 1, slot },
    });
    const oldest = jobs.splice(0, Math.min(wanted, slots?.length ?? wanted));
    const choices = oldest.map((job) => [candidate(job, slots && draw(slots))]);
    for (let round = 1; round < CANDIDATES; round++) {
      for (const candidates of choices) {
        const job = draw(jobs);
        if (job === undefined) return choices;
        // Candidates for one job exclude each other, so they may share a slot.
        candidates.push(candidate(job, slots && (draw(slots) ?? candidates[0]!.record.slot)));
      }
    }
    return choices;
  }

  /** Waits until another survey may find a job, for at most `maxMs`, or until `stop` is aborted. */
  async wait(survey: Survey, maxMs: number, stop: AbortController): Promise<void> {
    const { ports } = this.#queue.core;
    this.#isIdle = true;
    const limit = ports.timers.after(timerMs(maxMs), () => stop.abort());
    try {
      const isNewJob = !survey.isDeferred && (await this.#watch(survey, stop.signal));
      // Rivals also wake together for a timer or a free slot, which `defer` does not cover.
      if (isNewJob || this.#patience === 0) return;
      const spreadMs = Math.min(STAGGER_CLAIMS * this.#claimMs, MAX_STAGGER_MS);
      await pause(ports, (spreadMs * (1 + 7 * ports.random.next())) / 8, stop.signal);
    } finally {
      limit.cancel();
    }
  }

  /** Returns true if a job became ready, and false if the survey is outdated for another reason. */
  async #watch(survey: Survey, stop: AbortSignal): Promise<boolean> {
    if (stop.aborted) return false;
    const { view, core } = this.#queue;
    const woken = new AbortController();
    const wake = (): void => woken.abort();
    const due = core.ports.timers.after(timerMs(survey.dueMs - nowMs(this.#queue)), wake);
    stop.addEventListener('abort', wake);
    try {
      const range = { gte: ['active'], lt: ['value'], fromRevision: survey.revision + 1 };
      for await (const event of view.watch({ ...range, signal: woken.signal }))
        if (isNews(event, survey)) return partsOf(event.key)[0] === 'ready';
    } catch (error) {
      if (!(error instanceof KvError && error.code === 'COMPACTED')) throw error;
    } finally {
      due.cancel();
    }
    return false;
  }
}

const timerMs = (ms: number): number => Math.max(0, Math.min(ms, MAX_TIMER_MS));

/** When a delayed or active job is to be moved. */
function dueMsOf({ key, value }: Pick<Entry, 'key' | 'value'>): number {
  const [section, time] = partsOf(key);
  return Number(section === 'active' ? (value as ActiveRecord).until : time);
}

function moveOf(queue: QueueContext, entry: Entry): Operation {
  const key = partsOf(entry.key);
  const then =
    key[0] === 'active'
      ? retryOrBury(queue, idOf(entry), entry.value as ActiveRecord, 'the visibility timeout ran out', 0)
      : [remove(key), put(key.with(0, 'ready'), entry.value)];
  return { type: 'txn', compare: [{ key, modRevision: entry.modRevision }], then };
}

/** Claims the first of the candidates that is still ready. */
function firstFree(candidates: readonly Candidate[]): Operation {
  const { job, record } = candidates[0]!;
  const key = partsOf(job.key);
  const id = idOf(job);
  const compare: TxnCompare<unknown>[] = [{ key, modRevision: job.modRevision }];
  const then: Operation[] = [{ type: 'get', key: ['value', id] }, remove(key), put(['active', id], record)];
  if (record.slot !== undefined) {
    compare.push({ key: ['slot', record.slot], exists: false });
    then.push(put(['slot', record.slot], id));
  }
  return { type: 'txn', compare, then, else: candidates.length > 1 ? [firstFree(candidates.slice(1))] : [] };
}

function isNews(event: WatchEvent<unknown, string>, { slots, dueMs }: Survey): boolean {
  const [section] = partsOf(event.key);
  const isFull = slots?.length === 0;
  if (event.type === 'delete') return section === 'slot' && isFull;
  if (section === 'ready') return !isFull;
  return (section === 'active' || section === 'delayed') && dueMsOf(event) < dueMs;
}

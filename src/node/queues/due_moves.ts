/**
 * Moves the jobs of a queue whose time has come: it makes delayed jobs ready, takes back claims that have run
 * out, and fires schedules. It does so only while a worker asks for jobs.
 *
 * Invariant: nothing is due before the bound of its section, if `observe` gets every write of the queue.
 */
import { KvError } from '../../foundation/errors.ts';
import {
  type ActiveRecord,
  activeRecordOf,
  attemptsOf,
  isValidId,
  type Parts,
  parseRecord,
  partsOfPlace,
  placeOfParts,
} from '../../wire/queue/job_keys.ts';
import { type NewJob, when } from '../../wire/queue/job_moves.ts';
import { nextRunMs, type ScheduleRecord } from '../../wire/queue/schedule_rule.ts';
import type { WorkRequest } from '../../wire/queue/work_codec.ts';
import type { Batch, Entry, QueueStore } from './queue_store.ts';

/** The pause after the store has refused a batch. */
const RETRY_MS = 1_000;
const NEVER = Number.POSITIVE_INFINITY;

type Section = 'delayed' | 'active' | 'schedule';

/** Adds the due moves of a section to the batch, and returns when the next one is due. */
type Collect = (batch: Batch, nowMs: number) => Promise<number>;

export class DueMoves {
  readonly #store: QueueStore;
  readonly #warn: (message: string, error: unknown) => void;
  readonly #boundsMs: Record<Section, number> = { delayed: 0, active: 0, schedule: 0 };
  /** Whether a claim has run out that was left to its worker. */
  #hasOverdue = false;

  constructor(store: QueueStore, warn: (message: string, error: unknown) => void) {
    this.#store = store;
    this.#warn = warn;
  }

  get nextMs(): number {
    const { delayed, active, schedule } = this.#boundsMs;
    return Math.min(delayed, active, schedule);
  }

  /** Takes note of a put. */
  observe(parts: Parts, value: Uint8Array): void {
    const [section] = parts;
    if (section === 'delayed') this.#lower(section, placeOfParts(parts).atMs);
    else if (section === 'active') this.#lower(section, Number(activeRecordOf(parseRecord(value)).until));
    else if (section === 'schedule') this.#lower(section, 0);
  }

  /** Another worker may take back the claims that were left to theirs. */
  noteTaker(): void {
    if (this.#hasOverdue) this.#lower('active', 0);
  }

  #lower(section: Section, ms: number): void {
    this.#boundsMs[section] = Math.min(this.#boundsMs[section], ms);
  }

  /**
   * Makes at most one batch of moves in each section.
   * @param takers The calls that want jobs.
   * @param isReported Whether a change of this job has arrived, which goes first.
   */
  async run(takers: readonly WorkRequest[], isReported: (id: string) => boolean): Promise<void> {
    await this.#runSection('active', (batch, nowMs) => this.#takeBack(batch, nowMs, takers, isReported));
    await this.#runSection('delayed', (batch, nowMs) => this.#promote(batch, nowMs));
    await this.#runSection('schedule', (batch, nowMs) => this.#fire(batch, nowMs));
  }

  async #runSection(section: Section, collect: Collect): Promise<void> {
    const nowMs = this.#store.nowMs();
    if (nowMs < this.#boundsMs[section]) return;
    // Writes during the search lower it again.
    this.#boundsMs[section] = NEVER;
    const batch = this.#store.batch();
    try {
      const nextMs = await collect(batch, nowMs);
      await this.#store.commit(batch, section === 'schedule');
      this.#lower(section, nextMs);
    } catch (error) {
      this.#lower(section, isRefusal(error) ? nowMs + RETRY_MS : 0);
      if (!isRefusal(error)) throw error;
      this.#warn(`a queue cannot move the jobs of its ${section} keys; retrying`, error);
    }
  }

  async #promote(batch: Batch, nowMs: number): Promise<number> {
    const { moves } = this.#store;
    for await (const { parts, value, modRevision } of this.#store.section('delayed')) {
      const place = placeOfParts(parts);
      if (place.atMs > nowMs || batch.isFull || batch.has(place.id)) return place.atMs;
      const writes = moves.promote(parts, place, attemptsOf(value));
      batch.add(place.id, when([moves.unchanged(parts, modRevision)], writes));
    }
    return NEVER;
  }

  async #takeBack(
    batch: Batch,
    nowMs: number,
    takers: readonly WorkRequest[],
    isReported: (id: string) => boolean,
  ): Promise<number> {
    const { moves } = this.#store;
    let nextMs = NEVER;
    this.#hasOverdue = false;
    for await (const { parts, value, modRevision } of this.#store.section('active')) {
      const [id, record] = [parts.at(-1)!, activeRecordOf(value)];
      const untilMs = Number(record.until);
      const taker = untilMs > nowMs || isReported(id) ? undefined : takers.find((one) => !holds(one, record));
      if (untilMs > nowMs) nextMs = Math.min(nextMs, untilMs);
      else if (taker === undefined) this.#hasOverdue = true;
      else if (batch.isFull) return nowMs;
      else if (parts.length === 2) {
        const writes = moves.takeBack(id, record, taker.rules, nowMs);
        batch.add(id, when([moves.unchanged(parts, modRevision)], writes));
      }
    }
    return nextMs;
  }

  async #fire(batch: Batch, nowMs: number): Promise<number> {
    let nextMs = NEVER;
    for await (const entry of this.#store.section('schedule')) {
      const { nextRunMs: dueMs }: ScheduleRecord = Object(entry.value);
      if (dueMs === undefined || !Number.isSafeInteger(dueMs) || dueMs < 0) continue;
      if (dueMs > nowMs) nextMs = Math.min(nextMs, dueMs);
      else if (batch.isFull) return nowMs;
      else await this.#addRun(batch, entry, dueMs, nowMs);
    }
    return nextMs;
  }

  /** A run is left out while the last one has not been claimed, so a slow handler builds no backlog. */
  async #addRun(
    batch: Batch,
    { parts, value, modRevision }: Entry,
    dueMs: number,
    nowMs: number,
  ): Promise<void> {
    const { moves } = this.#store;
    const record = value as ScheduleRecord;
    const idOf = (ms: number): string => `${parts.at(-1)}@${ms}`;
    const [id, atMs, { priority = 0 }] = [idOf(dueMs), Number(record.lastRunMs), activeRecordOf(record)];
    const last = partsOfPlace({ id: idOf(atMs), section: 'ready', atMs, priority, isSuspect: false });
    const isLeftOut = (await this.#store.get(last)) !== undefined;
    try {
      if (!isValidId(id) || record.payload === undefined) throw new Error('the queue did not write it');
      const next = moves.put(parts, {
        ...record,
        nextRunMs: nextRunMs(record, dueMs, nowMs),
        lastRunMs: isLeftOut ? atMs : dueMs,
      });
      const payload = Buffer.from(JSON.stringify(record.payload));
      const job: NewJob = { id, payload, atMs: dueMs, isDelayed: false, priority, rememberMs: 0 };
      const run = when(moves.isFree(id), moves.add(job, nowMs));
      batch.add(id, when([moves.unchanged(parts, modRevision)], isLeftOut ? [next] : [next, run]));
    } catch (error) {
      this.#warn('a queue has a schedule that is not valid, and skips it', error);
    }
  }
}

function holds({ worker, heldFrom }: WorkRequest, { by }: ActiveRecord): boolean {
  return by?.[0] === worker && by[1] >= heldFrom;
}

/** Whether the store has refused a batch for what it holds, so that another batch may pass. */
export function isRefusal(error: unknown): error is KvError {
  return error instanceof KvError && !error.maybeApplied && (!error.retryable || error.code === 'NO_SPACE');
}

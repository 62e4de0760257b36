/**
 * The keys of a queue, below `['queue', name]`, and the writes that move a job between them.
 *
 *     ['active', id]          ActiveRecord; its createRevision is the claim's fence
 *     ['dead', id]            DeadRecord
 *     ['delayed', time, id]   attempts so far
 *     ['ready', time, id]     attempts so far
 *     ['slot', number]        id; one for each claim under a concurrency limit
 *     ['value', id]           the payload
 *
 * Invariants:
 * - A job has its value and exactly one of active, dead, delayed and ready. A finished job has no key.
 * - Every move compares the key that it leaves, so a repeated or late write changes nothing.
 * - Clocks decide only when a job moves, never who owns it.
 * - All parts are ASCII strings, so keys are read as text, which is much faster than decoding tuples.
 */
import type { StoreCore } from '../client/store_core.ts';
import type { BatchOperation, KeyEntry, Store, TxnOperation } from '../client/types/store_types.ts';
import { KvError, messageOf, shortened } from '../foundation/errors.ts';

const TIME_DIGITS = 15;
const MAX_BACKOFF_MS = 3_600_000;
const MAX_ERROR_LENGTH = 1_000;

export interface QueueContext {
  readonly name: string;
  readonly core: StoreCore;
  readonly view: Store<unknown, unknown, string>;
  readonly visibilityMs: number;
  readonly maxAttempts: number;
  readonly backoffMs: number;
  readonly concurrency: number | undefined;
}
export type Entry = KeyEntry<unknown, string>;
export type Write = BatchOperation<unknown>;
export type Operation = TxnOperation<unknown>;

export interface ActiveRecord {
  /** The end of the claim. It is the first field, so that records sort by it. */
  readonly until: string;
  readonly attempt: number;
  readonly slot: string | undefined;
}
export interface DeadRecord {
  readonly attempts: number;
  readonly error: string;
  readonly failedAtMs: number;
}

/** Formats a time so that text order is time order. */
export const timeText = (ms: number): string => String(Math.ceil(ms)).padStart(TIME_DIGITS, '0');
export const nowMs = ({ core }: QueueContext): number => Math.floor(core.ports.clock.wallMs());
/** The parts of a key that was read as text. */
export const partsOf = (key: string): string[] => key.slice(1, -1).split('\0\x02');
export const idOf = ({ key }: Entry): string => key.slice(key.lastIndexOf('\x02') + 1, -1);
/** The bounds of the delayed jobs that are due. */
export const dueBy = (ms: number) => ({ prefix: ['delayed'], lt: ['delayed', timeText(ms + 1)] });

export const put = (key: readonly string[], value: unknown): Write => ({ type: 'put', key, value });
export const remove = (key: readonly string[]): Write => ({ type: 'delete', key });

/** The time and sequence number of each store's last job, which keep its jobs in order if the clock steps. */
const lastIds = new WeakMap<StoreCore, { ms: number; sequence: number }>();

export function newJob(queue: QueueContext, payload: unknown, delayMs = 0): { id: string; writes: Write[] } {
  const now = nowMs(queue);
  const last = lastIds.get(queue.core);
  const next = last && last.ms >= now ? { ...last, sequence: last.sequence + 1 } : { ms: now, sequence: 0 };
  lastIds.set(queue.core, next);
  const random = Buffer.from(queue.core.ports.random.bytes(9)).toString('base64url');
  const id = next.ms.toString(36).padStart(9, '0') + next.sequence.toString(36).padStart(6, '0') + random;
  const place = delayMs > 0 ? ['delayed', timeText(now + delayMs), id] : ['ready', timeText(next.ms), id];
  return { id, writes: [put(['value', id], payload), put(place, 0)] };
}

function release(id: string, { slot }: ActiveRecord): Write[] {
  return slot === undefined ? [remove(['active', id])] : [remove(['active', id]), remove(['slot', slot])];
}

/** Ends a failed attempt. */
export function retryOrBury(
  queue: QueueContext,
  id: string,
  record: ActiveRecord,
  error: string,
  delayMs: number,
): Write[] {
  const now = nowMs(queue);
  const dead: DeadRecord = { attempts: record.attempt, error, failedAtMs: now };
  const next =
    record.attempt >= queue.maxAttempts
      ? put(['dead', id], dead)
      : put([delayMs > 0 ? 'delayed' : 'ready', timeText(now + delayMs), id], record.attempt);
  return [...release(id, record), next];
}

/** A write by the holder of a claim. */
export interface Change {
  readonly claim: Claim;
  readonly operation: Operation;
}

/** One claim of a job. */
export class Claim {
  readonly id: string;
  readonly payload: unknown;
  readonly fence: number;
  readonly record: ActiveRecord;
  /** When the claim runs out, as far as this process knows. */
  untilMs: number;
  /** The application has acknowledged or failed the job itself. */
  isEnded = false;
  readonly #queue: QueueContext;

  constructor(queue: QueueContext, id: string, payload: unknown, fence: number, record: ActiveRecord) {
    this.#queue = queue;
    this.id = id;
    this.payload = payload;
    this.fence = fence;
    this.record = record;
    this.untilMs = Number(record.until);
  }

  ack(): Change {
    return this.#ifHeld([...release(this.id, this.record), remove(['value', this.id])]);
  }

  fail(error: unknown): Change {
    const { backoffMs } = this.#queue;
    // The exponent is bounded because 0 times Infinity is NaN.
    const doubledMs = backoffMs * 2 ** Math.min(this.record.attempt - 1, 32);
    const delayMs = Math.min(doubledMs, Math.max(backoffMs, MAX_BACKOFF_MS));
    return this.#ifHeld(retryOrBury(this.#queue, this.id, this.record, errorText(error), delayMs));
  }

  extend(untilMs: number): Change {
    return this.#ifHeld([put(['active', this.id], { ...this.record, until: timeText(untilMs) })]);
  }

  lostError(): KvError {
    const { id, fence } = this;
    const message =
      `job ${id} of the queue ${JSON.stringify(this.#queue.name)} is already finished, or was taken back ` +
      `after its visibility timeout: extend a long job, or raise visibilityMs (${this.#queue.visibilityMs})`;
    return new KvError('JOB_LOST', message, { details: { id, fence } });
  }

  #ifHeld(then: Write[]): Change {
    const compare = [{ key: ['active', this.id], createRevision: this.fence }];
    return { claim: this, operation: { type: 'txn', compare, then } };
  }
}

export function errorText(error: unknown): string {
  try {
    return shortened(String(messageOf(error ?? 'no reason given')), MAX_ERROR_LENGTH);
  } catch {
    // A handler may throw anything, such as an object without a prototype.
    return 'an error that cannot be converted to a string';
  }
}

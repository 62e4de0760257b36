/**
 * The writes that move a job between the keys of job_keys.ts. Nodes and clients both build them here.
 *
 * Invariants:
 * - Every move compares the key that it leaves, so a repeated, late or stale one changes nothing.
 * - Clocks decide only when a job moves, never who owns it.
 */
import type { Compare, DeleteOp, Operation, PutOp, TxnOp } from '../../kv/model/command.ts';
import { EMPTY_BYTES } from '../../kv/model/limits.ts';
import {
  type ActiveRecord,
  type DeadRecord,
  type Failure,
  isImplied,
  type Parts,
  type Place,
  partsOfPlace,
  type QueueKeys,
  timeOfId,
  timeText,
} from './job_keys.ts';

const MAX_BACKOFF_MS = 3_600_000;
/** A place ends by itself this long after its job is due, because workers of release 0.3.0 leave it. */
const PLACE_TTL_MS = 30 * 24 * 3_600_000;
const TIMED_OUT: Failure = { error: 'the visibility timeout ran out' };
const NO_PAYLOAD: Failure = { error: 'the payload of the job is missing' };

export interface QueueRules {
  readonly visibilityMs: number;
  readonly maxAttempts: number;
  readonly backoffMs: number;
  /** The most claims at once, or 0 for no limit. */
  readonly concurrency: number;
}

export const DEFAULT_RULES: QueueRules = {
  visibilityMs: 30_000,
  maxAttempts: 5,
  backoffMs: 1_000,
  concurrency: 0,
};

/** What the holder of a claim does with it. */
export type JobAction =
  | { readonly type: 'ack' }
  | { readonly type: 'extend' | 'postpone'; readonly ms: number }
  | { readonly type: 'fail'; readonly failure: Failure; readonly isFinal: boolean };

export interface JobChange {
  readonly id: string;
  readonly fence: number;
  readonly action: JobAction;
}

export interface NewJob {
  readonly id: string;
  readonly payload: Uint8Array;
  readonly atMs: number;
  readonly isDelayed: boolean;
  readonly priority: number;
  readonly turn?: Place['turn'];
  /** How long the id stays taken, even after the job has ended. */
  readonly rememberMs: number;
}

export const when = (compares: readonly Compare[], success: readonly Operation[]): TxnOp => ({
  type: 'txn',
  compares,
  success,
  failure: [],
});

export class JobMoves {
  readonly #keys: QueueKeys;

  constructor(keys: QueueKeys) {
    this.#keys = keys;
  }

  put(parts: Parts, value: unknown, ttlMs = 0): PutOp {
    return this.#putBytes(parts, Buffer.from(JSON.stringify(value)), ttlMs);
  }

  #putBytes(parts: Parts, value: Uint8Array, ttlMs: number): PutOp {
    const key = this.#keys.key(parts);
    return {
      type: 'put',
      key,
      value,
      ttlMs,
      lease: 0n,
      prevKv: false,
      ignoreValue: false,
      ignoreLease: false,
    };
  }

  remove(parts: Parts): DeleteOp {
    return removal(this.#keys.key(parts));
  }

  /** Holds if the key was last written at `revision`. With 0, if it is missing. */
  unchanged(parts: Parts, revision: number): Compare {
    return revisionIs('modRevision', this.#keys.key(parts), revision);
  }

  isHeld(id: string, fence: number): Compare {
    return revisionIs('createRevision', this.#keys.key(['active', id]), fence);
  }

  /** Holds if no job has or keeps the id. The first comparison is that of the payload. */
  isFree(id: string): Compare[] {
    return [this.unchanged(['value', id], 0), this.unchanged(['seen', id], 0)];
  }

  add({ id, payload, atMs, isDelayed, priority, turn, rememberMs }: NewJob, nowMs: number): PutOp[] {
    const place: Place = {
      id,
      section: isDelayed ? 'delayed' : 'ready',
      atMs,
      priority,
      turn,
      isSuspect: false,
    };
    const seen = rememberMs > 0 ? [this.put(['seen', id], true, Math.ceil(rememberMs))] : [];
    return [this.#putBytes(['value', id], payload, 0), ...this.wait(place, 0, nowMs), ...seen];
  }

  wait(place: Place, attempts: number, nowMs: number): PutOp[] {
    const parts = partsOfPlace(place);
    const waiting = this.put(parts, attempts);
    if (isImplied(parts)) return [waiting];
    const ttlMs = Math.ceil(Math.max(0, place.atMs - nowMs)) + PLACE_TTL_MS;
    return [waiting, this.put(['place', place.id], parts, ttlMs)];
  }

  /** Removes a ready or delayed key, with its place. */
  leave(parts: Parts): DeleteOp[] {
    const left = this.remove(parts);
    return isImplied(parts) ? [left] : [left, this.remove(['place', parts.at(-1)!])];
  }

  /** Makes a delayed job ready. Its place stays, and readers try both keys. */
  promote(parts: Parts, place: Place, attempts: number): Operation[] {
    return [this.remove(parts), this.put(partsOfPlace({ ...place, section: 'ready' }), attempts)];
  }

  claim(parts: Parts, revision: number, record: ActiveRecord): TxnOp {
    const id = parts.at(-1)!;
    const compares = [this.unchanged(parts, revision), this.unchanged(['active', id], 0)];
    const writes: Operation[] = [...this.leave(parts), this.put(['active', id], record)];
    if (record.slot !== undefined) {
      compares.push(this.unchanged(['slot', record.slot], 0));
      writes.push(this.put(['slot', record.slot], id));
    }
    return when(compares, writes);
  }

  /** Puts a job without a payload aside, because an import of release 0.3.0 may still bring it. */
  park(parts: Parts, place: Place, attempts: number, rules: QueueRules, nowMs: number): Operation[] {
    if (attempts >= rules.maxAttempts)
      return [...this.leave(parts), this.#bury(place.id, attempts, place.priority, NO_PAYLOAD, nowMs)];
    const later: Place = { ...place, section: 'delayed', atMs: nowMs + rules.visibilityMs };
    return [this.remove(parts), ...this.wait(later, attempts + 1, nowMs)];
  }

  ack(id: string, record: ActiveRecord): DeleteOp[] {
    return [...this.#release(id, record), this.remove(['value', id])];
  }

  change({ id, fence, action }: JobChange, record: ActiveRecord, rules: QueueRules, nowMs: number): TxnOp {
    return when([this.isHeld(id, fence)], this.#act(id, action, record, rules, nowMs));
  }

  #act(id: string, action: JobAction, record: ActiveRecord, rules: QueueRules, nowMs: number): Operation[] {
    const { attempt, priority = 0 } = record;
    const wait = (delayMs: number, attempts: number, readyAtMs = nowMs): Operation[] => {
      const section = delayMs > 0 ? 'delayed' : 'ready';
      const atMs = delayMs > 0 ? nowMs + delayMs : readyAtMs;
      const place: Place = { id, section, atMs, priority, isSuspect: false };
      return [...this.#release(id, record), ...this.wait(place, attempts, nowMs)];
    };
    switch (action.type) {
      case 'ack':
        return this.ack(id, record);
      case 'extend':
        return [this.put(['active', id], { ...record, until: timeText(nowMs + action.ms) })];
      case 'postpone':
        // Without a delay, the job keeps its turn.
        return wait(action.ms, Math.max(0, attempt - 1), Math.min(timeOfId(id) ?? nowMs, nowMs));
      case 'fail':
        if (action.isFinal || attempt >= rules.maxAttempts)
          return [...this.#release(id, record), this.#bury(id, attempt, priority, action.failure, nowMs)];
        return wait(backoffMsAfter(attempt, rules), attempt);
    }
  }

  /** Ends a claim that has run out. One such claim is usual in a deployment, so it raises no suspicion. */
  takeBack(id: string, record: ActiveRecord, { maxAttempts }: QueueRules, nowMs: number): Operation[] {
    const { attempt, priority = 0 } = record;
    const released = this.#release(id, record);
    if (attempt >= maxAttempts) return [...released, this.#bury(id, attempt, priority, TIMED_OUT, nowMs)];
    const isSuspect = attempt >= 2 || attempt + 1 >= maxAttempts;
    const place: Place = { id, section: 'ready', atMs: nowMs, priority, isSuspect };
    return [...released, ...this.wait(place, attempt, nowMs)];
  }

  #release(id: string, { slot }: ActiveRecord): DeleteOp[] {
    const active = this.remove(['active', id]);
    return slot === undefined ? [active] : [active, this.remove(['slot', slot])];
  }

  #bury(id: string, attempts: number, priority: number, failure: Failure, failedAtMs: number): PutOp {
    const dead: DeadRecord = { attempts, ...failure, failedAtMs, priority: priority || undefined };
    return this.put(['dead', id], dead);
  }
}

function backoffMsAfter(attempt: number, { backoffMs }: QueueRules): number {
  // The exponent is bounded because 0 times Infinity is NaN.
  const doubledMs = backoffMs * 2 ** Math.min(attempt - 1, 32);
  return Math.min(doubledMs, Math.max(backoffMs, MAX_BACKOFF_MS));
}

const removal = (key: Uint8Array): DeleteOp => ({
  type: 'delete',
  key,
  end: undefined,
  prevKv: false,
});

function revisionIs(target: Compare['target'], key: Uint8Array, number: number): Compare {
  return { target, result: '=', key, end: undefined, value: EMPTY_BYTES, lease: 0n, number };
}

/**
 * The writes that move a job between the keys of job_keys.ts. Nodes and clients both build them here.
 *
 * Invariants:
 * - Every move compares the key that it leaves, so a repeated, late or stale one changes nothing.
 * - Clocks decide only when a job moves, never who owns it.
 */

import { shortened } from '../../foundation/errors.ts';
import type { Compare, DeleteOp, Operation, PutOp, TxnOp } from '../../kv/model/command.ts';
import { counterBytes } from '../../kv/model/counters.ts';
import { EMPTY_BYTES } from '../../kv/model/limits.ts';
import { afterRevisionPart, revisionPut, revisionSuffix } from '../../kv/model/revision_keys.ts';
import { plainPut } from '../../kv/model/steps.ts';
import {
  type ActiveRecord,
  type Clocks,
  type DeadRecord,
  type Failure,
  isImplied,
  MAX_DURATION_MS,
  type Parts,
  type Place,
  partsOfPlace,
  type QueueKeys,
  readyPlaceOf,
  rememberingLast,
  timeOfId,
  timeText,
  turnOf,
} from './job_keys.ts';
import {
  type DoneRecord,
  type JobNotes,
  type JobResult,
  type JobRules,
  type LapsedClaim,
  type NextJob,
  nextJobBytes,
  type QueueRules,
} from './job_notes.ts';
import { duePartsOf, type RunEnd, runOfId, type ScheduleRecord } from './schedule_rule.ts';

const MAX_BACKOFF_MS = 3_600_000;
/** A place, and a failure, end this long after their job is due, so that none outlives a job for good. */
const HINT_TTL_MS = 30 * 24 * 3_600_000;
/** How long a worker may take to tell that it never got a job, and how many such claims a job remembers. */
const LAPSED_TTL_MS = 24 * 3_600_000;
const MAX_LAPSED_CLAIMS = 8;
/** How long after the end of its claim a worker can still learn that its job was cancelled. */
const STOPPED_TTL_MS = 60_000;
const MAX_RUN_ERROR_LENGTH = 300;
export const TIMED_OUT: Failure = { error: 'the visibility timeout ran out' };
const NO_PAYLOAD: Failure = { error: 'the payload of the job is missing' };

/** What the holder of a claim does with it. */
export type JobAction =
  | ({ readonly type: 'ack' } & JobResult)
  | { readonly type: 'extend'; readonly ms: number; readonly progress?: number | string | undefined }
  | { readonly type: 'postpone'; readonly ms: number }
  | {
      readonly type: 'fail';
      readonly failure: Failure;
      readonly isFinal: boolean;
      readonly delayMs?: number | undefined;
    };

export const GIVE_BACK: JobAction = { type: 'postpone', ms: 0 };

export interface JobChange {
  readonly id: string;
  readonly fence: number;
  readonly action: JobAction;
}

export interface NewJob {
  readonly id: string;
  readonly payload: Uint8Array;
  readonly place: Omit<Place, 'id'>;
  readonly rules?: JobRules | undefined;
  /** How long the id stays taken, even after the job has ended. */
  readonly rememberMs: number;
}

/** A claim, with what its end depends on. */
export interface HeldClaim {
  readonly id: string;
  readonly fence: number;
  readonly record: ActiveRecord;
  /** With the job's own, if it has failed. */
  readonly rules: QueueRules;
  readonly notes?: JobNotes | undefined;
  readonly lapsed?: readonly LapsedClaim[] | undefined;
  readonly next?: NextJob | undefined;
  /** The job is a run of a schedule that still exists. */
  readonly isRun?: boolean | undefined;
}

/** Where a job has stood in its group's line. */
export interface LinePlace {
  readonly group: string;
  readonly revision: number;
  readonly turn: string;
}

/**
 * Returns the place of a dead letter, unless it has no group.
 * @param addedRevision That of its payload.
 * @param diedRevision Orders the jobs of one commit whose notes release 0.9.0 has written, without a turn.
 */
export const linePlaceOf = (
  { group, turn }: JobRules = {},
  addedRevision: number | undefined,
  diedRevision: number,
): LinePlace | undefined =>
  group === undefined
    ? undefined
    : { group, revision: addedRevision ?? diedRevision, turn: turn ?? turnOf(diedRevision, 0) };

/** A move to which more can be added. */
export interface OpenMove extends TxnOp {
  readonly compares: Compare[];
  readonly success: Operation[];
}

type Write = PutOp | DeleteOp;

/** Only a job with an own id can have a next one, or be a run. */
export const hasOwnId = (id: string): boolean => timeOfId(id) === undefined;

export const stoppedParts = (id: string, fence: number): Parts => ['stopped', String(fence), id];

export const when = (compares: readonly Compare[], success: readonly Operation[]): TxnOp => ({
  type: 'txn',
  compares,
  success,
  failure: [],
});

export const isLastFailure = ({ record, rules }: HeldClaim, action: JobAction): boolean =>
  action.type === 'fail' && (action.isFinal || record.attempt >= rules.maxAttempts);

export class JobMoves {
  readonly #keys: QueueKeys;
  /** The end of a claim both compares and removes this key. */
  readonly #activeKey = rememberingLast((id: string) => this.#keys.key(['active', id]));

  constructor(keys: QueueKeys) {
    this.#keys = keys;
  }

  put(parts: Parts, value: unknown, ttlMs = 0): PutOp {
    return this.#putBytes(parts, Buffer.from(JSON.stringify(value)), ttlMs);
  }

  #putBytes(parts: Parts, value: Uint8Array, ttlMs: number): PutOp {
    const key = this.#keys.key(parts);
    return plainPut(key, value, ttlMs);
  }

  remove(parts: Parts): DeleteOp {
    return removal(this.#keys.key(parts));
  }

  /** Removes a key that few jobs have. */
  #cleanup(section: 'notes' | 'lapsed' | 'again' | 'done', id: string): DeleteOp {
    return {
      type: 'delete',
      key: this.#keys.key([section, id]),
      end: undefined,
      prevKv: false,
      isCleanup: true,
    };
  }

  /** Holds if the key was last written at `revision`. With 0, if it is missing. */
  unchanged(parts: Parts, revision: number): Compare {
    return revisionIs('modRevision', this.#keys.key(parts), revision);
  }

  exists(parts: Parts): Compare {
    return { ...this.unchanged(parts, 0), result: '>' };
  }

  isHeld(id: string, fence: number): Compare {
    return revisionIs('createRevision', this.#activeKey(id), fence);
  }

  /** Holds if no job has or keeps the id. The first comparison is that of the payload. */
  isFree(id: string): Compare[] {
    return [this.unchanged(['value', id], 0), this.unchanged(['seen', id], 0)];
  }

  /** Also replaces a job, once its state key is removed. */
  add({ id, payload, place, rules, rememberMs }: NewJob, nowMs: number): Write[] {
    const writes: Write[] = [
      this.#putBytes(['value', id], payload, 0),
      ...(rules?.group === undefined
        ? this.wait({ ...place, id }, 0, nowMs)
        : this.line(rules.group, { ...place, id }, 0)),
    ];
    if (rememberMs > 0) writes.push(this.put(['seen', id], true, Math.ceil(rememberMs)));
    if (rules !== undefined || hasOwnId(id)) writes.push(this.#notes(id, { rules }, 0));
    if (hasOwnId(id)) writes.push(this.#cleanup('again', id), this.#cleanup('lapsed', id));
    return writes;
  }

  /** Adds a job as soon as the present one with its id has ended. */
  addNext(id: string, next: NextJob): PutOp {
    return this.#putBytes(['again', id], nextJobBytes(next), 0);
  }

  /** Removes what a job has beside its state. */
  erase(id: string): DeleteOp[] {
    const rare = (['notes', 'lapsed', 'again'] as const).map((section) => this.#cleanup(section, id));
    return [this.remove(['value', id]), ...rare];
  }

  #notes(id: string, notes: JobNotes, delayMs: number): Write {
    if (notes.rules === undefined && notes.failure === undefined) return this.#cleanup('notes', id);
    return this.put(['notes', id], notes, notes.rules === undefined ? Math.ceil(delayMs) + HINT_TTL_MS : 0);
  }

  lapsed(id: string, claims: readonly LapsedClaim[]): Write {
    if (claims.length === 0) return this.remove(['lapsed', id]);
    return this.put(['lapsed', id], claims.slice(-MAX_LAPSED_CLAIMS), LAPSED_TTL_MS);
  }

  /** Writes or removes a schedule, with the key that orders it. */
  schedule(name: string, old: ScheduleRecord | undefined, next: ScheduleRecord | undefined): Write[] {
    const [before, after] = [duePartsOf(name, old), duePartsOf(name, next)];
    const writes =
      next === undefined
        ? [this.remove(['schedule', name]), this.remove(['ran', name])]
        : [this.#putBytes(['schedule', name], Buffer.from(JSON.stringify(next)), 0)];
    const stale = before !== undefined && before.join() !== after?.join() ? [this.remove(before)] : [];
    return [...writes, ...stale, ...(after === undefined ? [] : [this.put(after, true)])];
  }

  wait(place: Place, attempts: number, nowMs: number): PutOp[] {
    const parts = partsOfPlace(place);
    const waiting = this.#putBytes(parts, counterBytes(attempts), 0);
    if (isImplied(parts)) return [waiting];
    const ttlMs = Math.ceil(Math.max(0, place.atMs - nowMs)) + HINT_TTL_MS;
    return [waiting, this.put(['place', place.id], parts, ttlMs)];
  }

  /** Puts a job at the end of its group's line. The commit's revision orders the line. */
  line(group: string, { id, atMs, turn = turnOf(atMs, 0) }: Place, attempts: number): PutOp[] {
    const start = this.#keys.key(['line', group, '']).subarray(0, -1);
    return [
      revisionPut(start, afterRevisionPart([turn, id]), counterBytes(attempts)),
      this.put(['place', id], ['line', group, turn]),
    ];
  }

  /** Removes a ready, delayed or line key, with its place. */
  leave(parts: Parts): DeleteOp[] {
    const left = this.remove(parts);
    return isImplied(parts) ? [left] : [left, this.remove(['place', parts.at(-1)!])];
  }

  /** Makes a delayed job ready. Its place stays if it can, and readers try both keys. */
  promote(parts: Parts, place: Place, attempts: number, now: Clocks): Operation[] {
    const ready = readyPlaceOf(place, now);
    const writes = this.wait(ready, attempts, now.storeMs);
    return [this.remove(parts), ...(ready.atMs === place.atMs ? writes.slice(0, 1) : writes)];
  }

  /** Makes a dead letter ready, or returns it to its place in its group's line. */
  revive(id: string, priority: number, attempts: number, nowMs: number, line?: LinePlace): Write[] {
    if (line !== undefined)
      return [
        this.remove(['dead', id]),
        this.put(['line', line.group, revisionSuffix(line.revision), line.turn, id], attempts),
        this.put(['place', id], ['line', line.group, line.turn, Math.floor(nowMs)]),
      ];
    // A key that the id implies would tell the claim that the job has no notes.
    const atMs = nowMs === timeOfId(id) ? nowMs + 1 : nowMs;
    return [
      this.remove(['dead', id]),
      ...this.wait({ id, section: 'ready', atMs, priority }, attempts, atMs),
    ];
  }

  /**
   * The caller adds the removal of the job's waiting key, and its comparison.
   * @param recordBytes The JSON of `record`.
   */
  claim(id: string, hasPlace: boolean, record: ActiveRecord, recordBytes: Uint8Array): OpenMove {
    const active = this.#activeKey(id);
    const compares = [revisionIs('modRevision', active, 0)];
    const writes: Operation[] = hasPlace ? [this.remove(['place', id])] : [];
    writes.push(plainPut(active, recordBytes));
    if (record.slot !== undefined) {
      compares.push(this.unchanged(['slot', record.slot], 0));
      writes.push(this.put(['slot', record.slot], id));
    }
    return { type: 'txn', compares, success: writes, failure: [] };
  }

  /** Makes a move also remove a waiting key, on condition that it is as it was read. */
  takeOut(move: OpenMove, parts: Parts, revision: number): void {
    const key = this.#keys.key(parts);
    move.compares.push(revisionIs('modRevision', key, revision));
    move.success.unshift(removal(key));
  }

  /** Puts a job without a payload aside, because an import may still bring it. */
  park(parts: Parts, place: Place, attempts: number, rules: QueueRules, nowMs: number): Operation[] {
    if (attempts >= rules.maxAttempts)
      return [...this.leave(parts), this.#bury(place.id, attempts, place.priority, NO_PAYLOAD, nowMs)];
    const later: Place = { ...place, section: 'delayed', atMs: nowMs + rules.visibilityMs };
    return [this.remove(parts), ...this.wait(later, attempts + 1, nowMs)];
  }

  ack(claim: HeldClaim, now: Clocks, { result, resultError, resultDueMs, fence }: JobResult = {}): Write[] {
    const { id, record, next } = claim;
    const writes: Write[] = this.#release(id, record);
    if (claim.isRun) writes.push(...this.runEnd(claim, 'done', undefined, now));
    const { attempt: attempts, group, keepDoneMs } = record;
    if (keepDoneMs !== undefined) {
      const done: DoneRecord = {
        attempts,
        doneAtMs: now.wallMs,
        group,
        result,
        resultError,
        resultDueMs,
        fence,
      };
      writes.push(this.put(['done', id], done, keepDoneMs));
    }
    if (next !== undefined) return [...writes, ...this.#addNext(id, next, now)];
    // The usual job has only its payload, and in a group its notes.
    const isUsual = record.attempt === 1 && !hasOwnId(id);
    if (isUsual && record.since === undefined) writes.push(this.remove(['value', id]));
    else if (isUsual && group !== undefined)
      writes.push(this.remove(['value', id]), this.remove(['notes', id]));
    else writes.push(...this.erase(id));
    return writes;
  }

  /** Deletes a job in any state, and frees its id. An earlier job's result must not pass for this one's. */
  delete(state: Parts, { slot }: Pick<ActiveRecord, 'slot'> = {}): DeleteOp[] {
    const id = state.at(-1)!;
    const left = state[0] === 'active' ? this.#release(id, { slot }) : this.leave(state);
    const result = hasOwnId(id) ? [this.#cleanup('done', id)] : [];
    return [...left, ...this.erase(id), this.remove(['seen', id]), ...result];
  }

  /** Tells the worker, the leader's statistics and the schedule that a claim was cancelled. */
  markStopped(claim: HeldClaim, now: Clocks): PutOp[] {
    const leftMs = Math.min(
      MAX_DURATION_MS,
      Math.max(0, Math.ceil(Number(claim.record.until) - now.storeMs)),
    );
    const mark = this.put(stoppedParts(claim.id, claim.fence), true, leftMs + STOPPED_TTL_MS);
    return [mark, ...this.runEnd(claim, 'cancelled', undefined, now)];
  }

  /** Returns the writes of an action. The caller must guard them with `isHeld`. */
  act(claim: HeldClaim, action: JobAction, now: Clocks): Write[] {
    const { id, record, rules, notes } = claim;
    const nowMs = now.storeMs;
    const { attempt, priority = 0 } = record;
    const wait = (delayMs: number, attempts: number): Write[] => {
      const place: Place = {
        id,
        section: delayMs > 0 ? 'delayed' : 'ready',
        atMs: nowMs + delayMs,
        priority,
        turn: keptTurn(record),
      };
      return [...this.#release(id, record), ...this.wait(place, attempts, nowMs)];
    };
    switch (action.type) {
      case 'ack':
        return this.ack(claim, now, action);
      case 'extend': {
        const { ms, progress } = action;
        const report = progress === undefined ? undefined : { progress, progressJson: undefined };
        return [
          this.put(['active', id], { ...record, ahead: undefined, until: timeText(nowMs + ms), ...report }),
        ];
      }
      case 'postpone':
        return action.ms > 0 ? wait(action.ms, Math.max(0, attempt - 1)) : this.giveBack(id, record, nowMs);
      case 'fail': {
        // An attempt that is returned later must not revive a job that was given up on purpose.
        if (isLastFailure(claim, action))
          return this.#die(claim, action.failure, action.isFinal ? [] : claim.lapsed, now);
        const delayMs = action.delayMs ?? Math.ceil(backoffMsAfter(attempt, rules) * jitterOf(claim));
        const failure = { ...action.failure, failedAtMs: nowMs };
        return [
          ...wait(delayMs, attempt),
          this.#notes(id, { rules: notes?.rules, failure }, delayMs),
          ...this.runEnd(claim, 'retrying', failure, now),
        ];
      }
    }
  }

  /** Puts a job where it was before its claim. */
  giveBack(id: string, record: ActiveRecord, nowMs: number): Write[] {
    const { attempt, priority = 0, since, turn, suspect: isSuspect } = record;
    const atMs = since ?? Math.min(timeOfId(id) ?? nowMs, nowMs);
    const place: Place = { id, section: 'ready', atMs, priority, turn, isSuspect };
    return [...this.#release(id, record), ...this.wait(place, Math.max(0, attempt - 1), nowMs)];
  }

  /** Ends a claim that has run out. */
  takeBack(claim: HeldClaim, now: Clocks): Write[] {
    const { id, fence, record, rules, notes, lapsed: earlier = [] } = claim;
    const lapsed = record.by === undefined ? earlier : [...earlier, [fence, ...record.by] as const];
    const place = placeAfterTimeout(id, record, rules);
    if (place === undefined) return this.#die(claim, TIMED_OUT, lapsed, now);
    const failure = { ...TIMED_OUT, failedAtMs: now.storeMs };
    return [
      ...this.#release(id, record),
      ...this.wait(place, record.attempt, now.storeMs),
      this.#notes(id, { rules: notes?.rules, failure }, 0),
      this.lapsed(id, lapsed),
      ...this.runEnd(claim, 'retrying', failure, now),
    ];
  }

  /** The next job with the id takes the place of the dead letter. */
  #die(claim: HeldClaim, failure: Failure, lapsed: readonly LapsedClaim[] | undefined, now: Clocks): Write[] {
    const { id, record, notes, next } = claim;
    const writes = [...this.#release(id, record), ...this.runEnd(claim, 'dead', failure, now)];
    if (next !== undefined) return [...writes, ...this.#addNext(id, next, now)];
    writes.push(this.#bury(id, record.attempt, record.priority ?? 0, failure, now.storeMs));
    // A change of the notes tells the dispatcher that a seat may be free.
    if (notes?.failure !== undefined || notes?.rules?.group !== undefined)
      writes.push(this.#notes(id, { rules: notes.rules }, 0));
    return lapsed === undefined ? writes : [...writes, this.lapsed(id, lapsed)];
  }

  #addNext(id: string, { payload, priority, delayMs, runAtMs, rules }: NextJob, now: Clocks): Write[] {
    const isDate = runAtMs !== undefined && runAtMs > now.wallMs;
    const atMs = isDate ? runAtMs : now.storeMs + (runAtMs === undefined ? delayMs : 0);
    const section = isDate || atMs > now.storeMs ? 'delayed' : 'ready';
    return this.add(
      { id, payload, place: { section, atMs, priority, isDate }, rules, rememberMs: 0 },
      now.storeMs,
    );
  }

  runEnd(
    { id, isRun }: HeldClaim,
    outcome: RunEnd['outcome'],
    failure: Failure | undefined,
    now: Clocks,
  ): PutOp[] {
    if (!isRun) return [];
    const { name, runMs } = runOfId(id)!;
    const error = failure && shortened(failure.error, MAX_RUN_ERROR_LENGTH);
    return [this.put(['ran', name], { outcome, runMs, endedAtMs: now.wallMs, error } satisfies RunEnd)];
  }

  #release(id: string, { slot }: Pick<ActiveRecord, 'slot'>): DeleteOp[] {
    const active = removal(this.#activeKey(id));
    return slot === undefined ? [active] : [active, this.remove(['slot', slot])];
  }

  #bury(id: string, attempts: number, priority: number, failure: Failure, failedAtMs: number): PutOp {
    const dead: DeadRecord = { attempts, ...failure, failedAtMs, priority: priority || undefined };
    return this.put(['dead', id], dead);
  }
}

/**
 * Returns where a job waits after its claim has run out, or undefined if it dies. One such claim is usual in
 * a deployment, so it raises no suspicion. A job that was claimed ahead may never have begun.
 */
export function placeAfterTimeout(
  id: string,
  record: ActiveRecord,
  { maxAttempts }: QueueRules,
): Place | undefined {
  const { until, attempt, priority = 0 } = record;
  if (attempt >= maxAttempts && !record.ahead) return undefined;
  return {
    id,
    section: 'ready',
    atMs: Number(until),
    priority,
    turn: keptTurn(record),
    isSuspect: attempt >= 2 || attempt + 1 >= maxAttempts,
  };
}

/** A job of a group keeps its turn, so that its id never implies its key, and each claim reads its notes. */
const keptTurn = ({ group, turn }: ActiveRecord): string | undefined => group && turn;

/** From 0.75 to 1. It spreads the retries of jobs that have failed together. */
function jitterOf({ id, fence }: HeldClaim): number {
  let hash = fence | 0;
  for (let at = 0; at < id.length; at++) hash = Math.imul(hash ^ id.charCodeAt(at), 0x9e3779b1);
  return 1 - (hash >>> 0) / 2 ** 34;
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

/**
 * The stored rules of a queue, and what a job may have beside its payload and state (job_keys.ts).
 *
 * Invariant: the readers take any value, because anybody may have written to a queue's keys.
 */

import { bufferOf } from '../../foundation/encoding/byte_views.ts';
import { tryParseJson } from '../../foundation/encoding/stored_json.ts';
import { fieldsOf } from '../../foundation/is_object.ts';
import {
  attemptsOf,
  type DeadRecord,
  type Failure,
  isTurn,
  isValidId,
  MAX_CONCURRENCY,
  MAX_DURATION_MS,
  MAX_GROUP_CONCURRENCY,
  MAX_PRIORITY,
  textIn,
  wholeIn,
} from './job_keys.ts';

export interface QueueRules {
  readonly visibilityMs: number;
  readonly maxAttempts: number;
  readonly backoffMs: number;
  /** The most claims at once, or 0 for no limit. */
  readonly concurrency: number;
}
/** At most `limit` claims, including retries, in a window that begins with its first claim. */
export interface Rate {
  readonly limit: number;
  readonly windowMs: number;
}
export type StoredRules = { -readonly [Name in keyof QueueRules]?: number } & {
  groupConcurrency?: number;
  keepDoneMs?: number;
  rate?: Rate;
  groupRate?: Rate;
};
export type JobRules = Pick<StoredRules, 'maxAttempts' | 'backoffMs'> & {
  group?: string;
  /** Orders the jobs of a group that one commit has added. */
  turn?: string;
};

export const DEFAULT_RULES: QueueRules = {
  visibilityMs: 30_000,
  maxAttempts: 5,
  backoffMs: 1_000,
  concurrency: 0,
};

/** A job's own rules, and the failure that it waits to retry. */
export interface JobNotes {
  readonly rules?: JobRules | undefined;
  readonly failure?: (Failure & { readonly failedAtMs: number }) | undefined;
}

/** What an ack leaves of the job's result. */
export interface JobResult {
  /** The result's JSON, as text, so that its numbers stay as they were written. */
  readonly result?: string | undefined;
  /** Why the result was not kept. */
  readonly resultError?: string | undefined;
  /** The handler still runs. Its result is lost unless it comes by this time of the store. */
  readonly resultDueMs?: number | undefined;
  /** The claim whose handler has written the result after its ack, or is to. */
  readonly fence?: number | undefined;
}

export const NO_ROOM: JobResult = { resultError: 'a quota or a full disk left no room for it' };

export interface DoneRecord extends JobResult {
  readonly attempts: number;
  readonly doneAtMs: number;
  readonly group: string | undefined;
}

/** A claim that has run out, and whose worker may never have begun it. */
export type LapsedClaim = readonly [fence: number, worker: string, sequence: number];

/** The job that takes an id once its present job has ended. */
export interface NextJob {
  readonly payload: Uint8Array;
  readonly priority: number;
  /** Counts from the end of the present job. */
  readonly delayMs: number;
  /** A time of the wall clock, in place of `delayMs`. A leader of release 0.9.0 uses that delay. */
  readonly runAtMs?: number | undefined;
  readonly rules: JobRules | undefined;
}

const PAYLOAD_FIELD = ',"payload":';
const MAX_NEXT_HEAD_BYTES = 256;
const DAMAGED: NonNullable<JobNotes['failure']> = {
  error: 'the record of this dead letter is damaged',
  failedAtMs: 0,
};

export function rateOf(value: unknown): Rate | undefined {
  const fields = fieldsOf(value);
  const [limit, windowMs] = [wholeIn(fields['limit'], 1), wholeIn(fields['windowMs'], 1, MAX_DURATION_MS)];
  return limit === undefined || windowMs === undefined ? undefined : { limit, windowMs };
}

/** Has only the rules that are set, so that it can be spread over others. */
export function rulesOf(value: unknown): StoredRules {
  const { visibilityMs, maxAttempts, backoffMs, concurrency } = fieldsOf(value);
  const { groupConcurrency, keepDoneMs, rate, groupRate } = fieldsOf(value);
  const rules = {
    visibilityMs: wholeIn(visibilityMs, 1, MAX_DURATION_MS),
    maxAttempts: wholeIn(maxAttempts, 1),
    backoffMs: wholeIn(backoffMs, 0, MAX_DURATION_MS),
    concurrency: wholeIn(concurrency, 1, MAX_CONCURRENCY),
    groupConcurrency: wholeIn(groupConcurrency, 1, MAX_GROUP_CONCURRENCY),
    rate: rateOf(rate),
    groupRate: rateOf(groupRate),
    keepDoneMs: wholeIn(keepDoneMs, 1, MAX_DURATION_MS),
  };
  return Object.fromEntries(Object.entries(rules).filter(([, rule]) => rule !== undefined));
}

/** Returns undefined if the job has no rule of its own. */
export function jobRulesOf(value: unknown): JobRules | undefined {
  if (value === undefined) return undefined;
  const { maxAttempts, backoffMs, group, turn } = fieldsOf(value);
  const place = isValidId(group) ? (isTurn(turn) ? { group, turn } : { group }) : undefined;
  if (maxAttempts === undefined && backoffMs === undefined) return place;
  const rules = { ...rulesOf({ maxAttempts, backoffMs }), ...place };
  return Object.keys(rules).length > 0 ? rules : undefined;
}

function failureIn(value: unknown): JobNotes['failure'] {
  const { error, stack, cause, failedAtMs } = fieldsOf(value);
  if (typeof error !== 'string') return undefined;
  return { error, stack: textIn(stack), cause: textIn(cause), failedAtMs: wholeIn(failedAtMs, 0) ?? 0 };
}

export function notesOf(value: unknown): JobNotes {
  const { rules, failure } = fieldsOf(value);
  return { rules: jobRulesOf(rules), failure: failureIn(failure) };
}

/** A record that no queue wrote says so as its error. */
export function deadRecordOf(value: unknown): DeadRecord {
  const { error, stack, cause, failedAtMs } = failureIn(value) ?? DAMAGED;
  const attempts = attemptsOf(fieldsOf(value)['attempts']);
  return { attempts, error, failedAtMs, ...(stack && { stack }), ...(cause && { cause }) };
}

export function doneRecordOf(value: unknown): DoneRecord {
  const { attempts, doneAtMs, group, result, resultError, resultDueMs, fence } = fieldsOf(value);
  return {
    attempts: attemptsOf(attempts),
    doneAtMs: wholeIn(doneAtMs, 0) ?? 0,
    group: textIn(group),
    result: textIn(result),
    resultError: textIn(resultError),
    resultDueMs: wholeIn(resultDueMs, 0),
    fence: wholeIn(fence, 1),
  };
}

export const seatsOf = (value: unknown): string[] => (Array.isArray(value) ? value.filter(isValidId) : []);

const isLapsedClaim = (claim: unknown): claim is LapsedClaim =>
  Array.isArray(claim) &&
  claim.length === 3 &&
  claim.map((part) => typeof part).join() === 'number,string,number';

export const lapsedClaimsOf = (value: unknown): LapsedClaim[] =>
  Array.isArray(value) ? value.filter(isLapsedClaim) : [];

/** The payload is the last field, and stays as it is written. */
export function nextJobBytes({ payload, priority, delayMs, runAtMs, rules }: NextJob): Uint8Array {
  const head = JSON.stringify({ priority, delayMs, runAtMs, rules }).slice(0, -1);
  return Buffer.concat([Buffer.from(head + PAYLOAD_FIELD), payload, Buffer.from('}')]);
}

export function nextJobOf(bytes: Uint8Array): NextJob | undefined {
  const start = bufferOf(bytes).toString('latin1', 0, MAX_NEXT_HEAD_BYTES);
  const at = start.indexOf(PAYLOAD_FIELD);
  if (at < 0) return undefined;
  const { priority, delayMs, runAtMs, rules } = fieldsOf(tryParseJson(Buffer.from(`${start.slice(0, at)}}`)));
  return {
    payload: bytes.subarray(at + PAYLOAD_FIELD.length, -1),
    priority: wholeIn(priority, -MAX_PRIORITY, MAX_PRIORITY) ?? 0,
    delayMs: wholeIn(delayMs, 0, MAX_DURATION_MS) ?? 0,
    runAtMs: wholeIn(runAtMs, 0, MAX_DURATION_MS),
    rules: jobRulesOf(rules),
  };
}

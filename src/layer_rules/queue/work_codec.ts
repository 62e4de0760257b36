/**
 * A worker's call: its results, and the jobs that it wants next (docs/reference/binary_protocol.md).
 *
 *     request  := prefix:bytes worker:string sequence:varint ahead:varint flags:u8 limit:varint
 *                 waitMs:varint rules count*change [count*fence:varint]
 *     rules    := visibilityMs:varint maxAttempts:varint backoffMs:varint concurrency:varint
 *     change   := id:string fence:varint [4 extra:string] action
 *     extra    := the JSON of an ack's result, an extension's progress, or a failure's delay
 *     action   := 0 (ack) | 1 ms:varint (extend) | 2 ms:varint (postpone)
 *               | 3 isFinal:u8 error:string stack:string cause:string (fail)
 *     response := nowMs:varint count*applied:u8 count*(id:string fence:varint record:bytes payload:bytes)
 *     applied  := 0 (the claim had ended) | 1 | 2 (acknowledged, but there was no room for the result)
 *
 * Invariant: what a decoder returns does not refer to its input.
 */

import { unpooled } from '../../foundation/encoding/byte_views.ts';
import { tryParseJson } from '../../foundation/encoding/stored_json.ts';
import type { Random } from '../../foundation/ports.ts';
import { equalKeys } from '../../kv/model/keyspace.ts';
import { type ByteReader, type ByteWriter, malformed } from '../../wire/bytes/varint.ts';
import {
  type ActiveRecord,
  activeRecordOf,
  isProgress,
  isValidId,
  MAX_CONCURRENCY,
  MAX_DURATION_MS,
  wholeIn,
} from './job_keys.ts';
import type { JobAction, JobChange } from './job_moves.ts';
import { NO_ROOM, type QueueRules } from './job_notes.ts';

/** The most changes and the most jobs of one call. */
export const MAX_CALL_JOBS = 256;
/** The worker writes a larger result itself, so that a call stays small. */
export const MAX_CALL_RESULT_BYTES = 16 * 1024;
export const MAX_WAIT_MS = 60_000;
export const MAX_ERROR_LENGTH = 1_000;
export const MAX_STACK_LENGTH = 2_500;
const MAX_WORKER_LENGTH = 32;
/** A worker holds its running jobs, and the results of as many again. */
const MAX_HELD_FENCES = 4 * MAX_CONCURRENCY;
const [IS_RETRY, STOPS, TAKES_SUSPECT] = [1, 2, 4];
/** The flag of a call with one change: an ack whose result has found no room. Release 0.9.0 ignores it. */
const LACKED_ROOM = 8;
/** Without it, `ahead` counts as 0. */
const TAKES_AHEAD = 16;
const ACTIONS = ['ack', 'extend', 'postpone', 'fail'] as const;
/** Precedes an action that has a result, a progress or a delay. */
const WITH_EXTRA = 4;
const APPLIED_WITHOUT_RESULT = 2;

export interface WorkRequest {
  /** The stored prefix of the queue. */
  readonly prefix: Uint8Array;
  /** With `sequence`, identifies the call and the claims that it makes. */
  readonly worker: string;
  readonly sequence: number;
  /**
   * The fences of the claims that the worker holds. It does not take those back, and the leader gives back
   * any other claim of its earlier calls. Only a worker that makes one call at a time names them.
   */
  readonly held?: readonly number[] | undefined;
  /** The client repeats the call. The leader returns the jobs that an earlier attempt has claimed. */
  readonly isRetry: boolean;
  /** Only ends the wait of the call with this worker and sequence. */
  readonly stops: boolean;
  /** The worker runs no suspect job (job_keys.ts). */
  readonly takesSuspect: boolean;
  /** The most jobs to claim. */
  readonly limit: number;
  /** How many more it takes if it gets `limit` jobs, of those that may wait for a handler. */
  readonly ahead?: number | undefined;
  /** How long to wait for a job. A call with changes does not wait. */
  readonly waitMs: number;
  readonly rules: QueueRules;
  readonly changes: readonly JobChange[];
}

export interface ClaimedJob {
  readonly id: string;
  readonly fence: number;
  readonly record: ActiveRecord;
  /** The JSON of `record`, if it is at hand. */
  readonly recordBytes?: Uint8Array | undefined;
  readonly payload: Uint8Array;
}

export interface WorkResponse {
  /** The store's time. */
  readonly nowMs: number;
  /** For each change, false if its claim had ended. */
  readonly applied: readonly boolean[];
  /** The positions of the changes that were a job's last failure. Only nodes learn it, for the audit log. */
  readonly dead?: readonly number[] | undefined;
  /** The positions of the acks whose result a quota or a full disk has kept out. */
  readonly withoutResult?: readonly number[] | undefined;
  readonly jobs: readonly ClaimedJob[];
}

export function writeWorkRequest(writer: ByteWriter, request: WorkRequest): void {
  const { isRetry, stops, takesSuspect, ahead = 0, rules, changes } = request;
  writer.byteString(request.prefix).string(request.worker).varint(request.sequence).varint(ahead);
  const only = changes.length === 1 ? changes[0]!.action : undefined;
  const lackedRoom = only?.type === 'ack' && only.resultError !== undefined;
  writer.u8(
    (isRetry ? IS_RETRY : 0) |
      (stops ? STOPS : 0) |
      (takesSuspect ? TAKES_SUSPECT : 0) |
      (lackedRoom ? LACKED_ROOM : 0) |
      (ahead > 0 ? TAKES_AHEAD : 0),
  );
  writer.varint(request.limit).varint(request.waitMs);
  writer.varint(rules.visibilityMs).varint(rules.maxAttempts).varint(rules.backoffMs);
  writer.varint(rules.concurrency).varint(changes.length);
  for (const { id, fence, action } of changes) {
    const extra = extraOf(action);
    writer.string(id).varint(fence);
    if (extra !== undefined) writer.u8(WITH_EXTRA).string(extra);
    writer.u8(ACTIONS.indexOf(action.type));
    if (action.type === 'fail') {
      const { error, stack = '', cause = '' } = action.failure;
      writer.bool(action.isFinal).string(error).string(stack).string(cause);
    } else if (action.type !== 'ack') writer.varint(action.ms);
  }
  if (request.held === undefined) return;
  writer.varint(request.held.length);
  for (const fence of request.held) writer.varint(fence);
}

/** @throws KvError PROTOCOL */
export function readWorkRequest(reader: ByteReader): WorkRequest {
  const prefix = unpooled(reader.byteString());
  const worker = readText(reader, MAX_WORKER_LENGTH);
  const [sequence, ahead, flags] = [reader.varint(), reader.varint(), reader.u8()];
  const limit = reader.varintUpTo(MAX_CALL_JOBS, 'limit');
  const waitMs = reader.varintUpTo(MAX_WAIT_MS, 'wait');
  const rules = {
    visibilityMs: readDuration(reader),
    maxAttempts: reader.varint(),
    backoffMs: readDuration(reader),
    concurrency: reader.varintUpTo(MAX_CONCURRENCY, 'concurrency'),
  };
  const changes: JobChange[] = [];
  for (let left = reader.varintUpTo(MAX_CALL_JOBS, 'changes'); left > 0; left--) {
    const [id, fence] = [reader.string(), reader.varint()];
    if (!isValidId(id) || fence === 0) throw malformed('invalid job id or fence');
    const action = readAction(reader);
    const lackedRoom = (flags & LACKED_ROOM) !== 0 && action.type === 'ack';
    changes.push({ id, fence, action: lackedRoom ? { type: 'ack', ...NO_ROOM } : action });
  }
  const [isRetry, stops] = [(flags & IS_RETRY) !== 0, (flags & STOPS) !== 0];
  const takesSuspect = (flags & TAKES_SUSPECT) !== 0;
  const held =
    reader.remaining > 0
      ? Array.from({ length: reader.varintUpTo(MAX_HELD_FENCES, 'held claims') }, () => reader.varint())
      : undefined;
  return {
    prefix,
    worker,
    sequence,
    held,
    isRetry,
    stops,
    takesSuspect,
    limit,
    ahead: (flags & TAKES_AHEAD) === 0 ? 0 : Math.min(ahead, MAX_CALL_JOBS - limit),
    waitMs,
    rules,
    changes,
  };
}

/** Returns the text of an action's result, progress or delay. */
function extraOf(action: JobAction): string | undefined {
  if (action.type === 'ack') return action.result;
  if (action.type === 'postpone') return undefined;
  const extra = action.type === 'fail' ? action.delayMs : action.progress;
  return extra === undefined ? undefined : JSON.stringify(extra);
}

function readAction(reader: ByteReader): JobAction {
  const code = reader.u8();
  if (code !== WITH_EXTRA) return readPlainAction(reader, code);
  const extra = readText(reader, MAX_CALL_RESULT_BYTES);
  const action = readPlainAction(reader, reader.u8());
  if (action.type === 'ack') return { ...action, result: extra };
  const value = tryParseJson(Buffer.from(extra));
  const delayMs = wholeIn(value, 0, MAX_DURATION_MS);
  if (action.type === 'fail' && delayMs !== undefined) return { ...action, delayMs };
  if (action.type === 'extend' && isProgress(value)) return { ...action, progress: value };
  throw malformed('invalid progress or delay of a job');
}

function readPlainAction(reader: ByteReader, code: number): JobAction {
  const type = ACTIONS[code];
  if (type === undefined) throw malformed('unknown action on a job');
  if (type === 'ack') return { type };
  if (type !== 'fail') return { type, ms: readDuration(reader) };
  const [isFinal, error] = [reader.bool(), readText(reader, MAX_ERROR_LENGTH)];
  const [stack, cause] = [readText(reader, MAX_STACK_LENGTH), readText(reader, MAX_STACK_LENGTH)];
  return { type, isFinal, failure: { error, stack: stack || undefined, cause: cause || undefined } };
}

const readDuration = (reader: ByteReader): number => reader.varintUpTo(MAX_DURATION_MS, 'duration');

function readText(reader: ByteReader, maxLength: number): string {
  const text = reader.string();
  if (text.length > maxLength) throw malformed(`a text of more than ${maxLength} characters`);
  return text;
}

export function writeWorkResponse(writer: ByteWriter, response: WorkResponse): void {
  const { nowMs, applied, withoutResult, jobs } = response;
  writer.varint(nowMs).varint(applied.length);
  for (const [at, one] of applied.entries())
    writer.u8(withoutResult?.includes(at) ? APPLIED_WITHOUT_RESULT : Number(one));
  writer.varint(jobs.length);
  for (const { id, fence, record, recordBytes = Buffer.from(JSON.stringify(record)), payload } of jobs)
    writer.string(id).varint(fence).byteString(recordBytes).byteString(payload);
}

/** @throws KvError PROTOCOL */
export function readWorkResponse(reader: ByteReader): WorkResponse {
  const nowMs = reader.varint();
  const [applied, jobs]: [boolean[], ClaimedJob[]] = [[], []];
  const withoutResult: number[] = [];
  for (let left = reader.count(1); left > 0; left--) {
    const outcome = reader.varintUpTo(APPLIED_WITHOUT_RESULT, 'outcome');
    if (outcome === APPLIED_WITHOUT_RESULT) withoutResult.push(applied.length);
    applied.push(outcome > 0);
  }
  // The plain jobs of a response have the same record.
  let last: { bytes: Uint8Array; record: ActiveRecord } | undefined;
  for (let left = reader.count(4); left > 0; left--) {
    const [id, fence, bytes] = [reader.string(), reader.varint(), reader.byteString()];
    if (!last || !equalKeys(bytes, last.bytes)) last = { bytes, record: activeRecordOf(tryParseJson(bytes)) };
    jobs.push({ id, fence, record: last.record, payload: Buffer.from(reader.byteString()) });
  }
  return { nowMs, applied, jobs, ...(withoutResult.length > 0 && { withoutResult }) };
}

/** The call that ends the wait of `request`. */
export const stopOf = (request: WorkRequest): WorkRequest => ({
  ...request,
  held: undefined,
  stops: true,
  isRetry: false,
  limit: 0,
  waitMs: 0,
  changes: [],
});

export const newWorkerId = (random: Random): string => Buffer.from(random.bytes(9)).toString('base64url');

/** The identity of a caller that makes one call, and holds no earlier claim. */
export const singleCall = (random: Random) =>
  ({ worker: newWorkerId(random), sequence: 0, takesSuspect: true }) as const;

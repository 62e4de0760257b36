/**
 * Messages between the job runner (worker_runner.ts) and its worker threads (job_worker.ts), and error
 * serialization.
 *
 * Invariant: KvError and DiskError keep their class, code, message and details across threads. Other errors
 * keep their message, code and stack.
 */
import { ERROR_CODES, type ErrorCode, isError, KvError } from '../../../foundation/errors.ts';
import { DiskError, type DiskErrorCode } from '../../disk/disk.ts';
import type { MemoryTail } from '../../memtable/touch_pages.ts';
import type { TableInfo } from '../format/format.ts';
import type { FlushJob, MergeJob } from './job_runner.ts';

export type ToWorker =
  | { readonly type: 'flush'; readonly id: number; readonly job: FlushJob }
  | { readonly type: 'merge'; readonly id: number; readonly job: MergeJob }
  /** The rate limiter has granted the bytes that a merge requested. */
  | { readonly type: 'granted'; readonly id: number }
  | { readonly type: 'cancel'; readonly id: number }
  | { readonly type: 'prefault'; readonly tail: MemoryTail }
  | { readonly type: 'collect'; readonly unusedBytes: number }
  | { readonly type: 'close' };

export type FromWorker =
  /** The worker has loaded its code and accepts jobs. */
  | { readonly type: 'ready' }
  | { readonly type: 'take'; readonly id: number; readonly bytes: number }
  | { readonly type: 'done'; readonly id: number; readonly tables: readonly TableInfo[] }
  | { readonly type: 'failed'; readonly id: number; readonly error: SerializedError };

type Details = Readonly<Record<string, string | number | boolean>>;

type SerializedError =
  | {
      readonly kind: 'kv';
      readonly code: ErrorCode;
      readonly message: string;
      readonly details: Details;
      readonly cause: SerializedError | undefined;
    }
  | {
      readonly kind: 'disk';
      readonly code: DiskErrorCode;
      readonly path: string;
      readonly message: string;
      readonly cause: SerializedError | undefined;
    }
  | {
      readonly kind: 'other';
      readonly message: string;
      readonly code: string | undefined;
      readonly stack: string | undefined;
    };

/** Maximum depth of a serialized `cause` chain. */
const MAX_CAUSES = 4;

export function serializeError(error: unknown, causes = MAX_CAUSES): SerializedError {
  const cause =
    isError(error) && error.cause !== undefined && causes > 0
      ? serializeError(error.cause, causes - 1)
      : undefined;
  if (error instanceof KvError && error.code in ERROR_CODES) {
    const { code, message, details } = error;
    return { kind: 'kv', code, message, details, cause };
  }
  if (error instanceof DiskError) {
    const { code, path, message } = error;
    return { kind: 'disk', code, path, message, cause };
  }
  if (!isError(error)) return { kind: 'other', message: String(error), code: undefined, stack: undefined };
  const code = 'code' in error && typeof error.code === 'string' ? error.code : undefined;
  return { kind: 'other', message: error.message, code, stack: error.stack };
}

export function deserializeError(plain: SerializedError): Error {
  if (plain.kind === 'other') return new KvError('INTERNAL', plain.stack ?? plain.message);
  const cause = plain.cause === undefined ? undefined : deserializeCause(plain.cause);
  if (plain.kind === 'disk') return new DiskError(plain.code, plain.path, plain.message, cause);
  return new KvError(plain.code, plain.message, { details: plain.details, cause });
}

function deserializeCause(plain: SerializedError): Error {
  if (plain.kind !== 'other') return deserializeError(plain);
  const { message, code, stack } = plain;
  const error = new Error(message);
  if (stack !== undefined) error.stack = stack;
  return code === undefined ? error : Object.assign(error, { code });
}

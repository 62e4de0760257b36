/**
 * The errors that callers receive when a node stops or fails, or its disk does.
 *
 * One failure needs different errors for different callers. After a failed fsync, a server's client gets the
 * retryable UNAVAILABLE and can try another member, while an embedded store's caller gets a permanent error.
 * Each error also says whether the caller's write may have been applied.
 *
 * Invariant: an error is retryable only if a retry can succeed without intervention. A supervisor restarts a
 * server, and other members serve in the meantime. An embedded store stays failed until the application
 * reopens it.
 */
import { ERROR_CODES, isError, KvError } from '../foundation/errors.ts';
import { DiskError, OwnLockError } from '../storage/disk/disk.ts';

/** Creates the error for one caller. `maybeApplied` is true if its write may have taken effect. */
export type StopReason = (maybeApplied: boolean) => KvError;

export const STOPPING: StopReason = (maybeApplied) =>
  new KvError(
    'UNAVAILABLE',
    maybeApplied ? 'the node stopped before the write was committed' : 'the node is stopping',
    { maybeApplied },
  );

export const REMOVED: StopReason = (maybeApplied) =>
  new KvError(
    'UNAVAILABLE',
    'this node was removed from the cluster, and can join again only with an empty directory',
    { maybeApplied },
  );

/**
 * Returns the error factory for a permanently failed node. Its errors name the cause and, if known, the file.
 */
export function failureReason(failure: KvError, embedded: boolean): StopReason {
  const { details, code, message } = failure;
  // An embedded store stays failed until it is reopened, so a retry cannot help. If the failure has a
  // retryable code, report STORAGE_FAILED instead.
  const permanentCode = ERROR_CODES[code][1] ? 'STORAGE_FAILED' : code;
  return (maybeApplied) =>
    embedded
      ? new KvError(permanentCode, `the store has failed and must be opened again: ${message}`, {
          maybeApplied,
          details,
          cause: failure,
        })
      : new KvError('UNAVAILABLE', `the node has failed: ${code}: ${message}`, {
          maybeApplied,
          details,
          cause: failure,
        });
}

/** Adds the file path to the failure's details if its cause chain contains a `DiskError`. */
export function withFileDetails(failure: KvError): KvError {
  let cause: unknown = failure.cause;
  while (isError(cause) && !(cause instanceof DiskError)) cause = cause.cause;
  if (!(cause instanceof DiskError)) return failure;
  const details = { file: cause.path, diskError: cause.code, ...failure.details };
  // The node's files existed when it opened them, so a missing one was removed externally.
  const hint =
    cause.code === 'NOT_FOUND'
      ? ' (the data directory, or a part of it, was moved or removed while it was open)'
      : '';
  const { code, message, maybeApplied } = failure;
  return new KvError(code, message + hint, { maybeApplied, details, cause: failure.cause });
}

/** Converts a DiskError to a KvError. Returns other errors unchanged. */
export function asStorageError(error: unknown): unknown {
  if (!(error instanceof DiskError)) return error;
  const options = { cause: error, details: { file: error.path, diskError: error.code } };
  switch (error.code) {
    case 'LOCKED': {
      const details = { ...options.details, heldByThisProcess: error instanceof OwnLockError };
      return new KvError('LOCKED', error.message, { ...options, details });
    }
    case 'NO_SPACE':
      return new KvError('NO_SPACE', error.message, options);
    default:
      return new KvError('STORAGE_FAILED', error.message, options);
  }
}

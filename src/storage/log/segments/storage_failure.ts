/** Converts disk errors to the errors that the log reports to its callers. */
import { isError, KvError, messageOf } from '../../../foundation/errors.ts';
import { DiskError } from '../../disk/disk.ts';

/** Wraps any non-KvError as STORAGE_FAILED, keeping the original as the cause and in the message. */
export function storageFailed(error: unknown): KvError {
  if (error instanceof KvError) return error;
  const message = messageOf(error);
  const details = error instanceof DiskError ? { file: error.path, diskError: error.code } : {};
  return new KvError('STORAGE_FAILED', `the log failed: ${message}`, { cause: error, details });
}

/**
 * Converts a sync error to STORAGE_FAILED, never to the retryable NO_SPACE. Even if the cause is a full disk
 * or quota, written data may be lost, and a later sync may not report that.
 */
export function syncFailed(error: unknown): KvError {
  if (!isNoSpace(error)) return storageFailed(error);
  const { message, code, details } = storageFailed(error);
  const advice = 'what was written may be lost from the disk. Make room, and start the node again';
  return new KvError(code, `${message}; ${advice}`, { cause: error, details });
}

export function isNoSpace(error: unknown): boolean {
  return error instanceof DiskError && error.code === 'NO_SPACE';
}

/**
 * Converts errors of retryable calls (open, reset). A full disk becomes NO_SPACE, and other disk errors
 * become STORAGE_FAILED.
 */
export function asOpenError(error: unknown): KvError {
  if (isNoSpace(error)) {
    const message = isError(error) ? error.message : 'no space left';
    return new KvError('NO_SPACE', `no room for the log: ${message}`, { cause: error });
  }
  return storageFailed(error);
}

/** Awaits a sync. Even NO_SPACE becomes a permanent failure. */
export async function awaitSync(sync: Promise<void>): Promise<void> {
  try {
    await sync;
  } catch (error) {
    throw syncFailed(error);
  }
}

/** What the log tells its callers when the disk fails. */
import { isError, KvError, messageOf } from '../../../errors.ts';
import { DiskError } from '../../disk/disk.ts';

/** STORAGE_FAILED for anything that is not a KvError yet; the disk's own words stay in the message and as the cause. */
export function storageFailed(error: unknown): KvError {
  if (error instanceof KvError) return error;
  const message = messageOf(error);
  const details = error instanceof DiskError ? { file: error.path, diskError: error.code } : {};
  return new KvError('STORAGE_FAILED', `the log failed: ${message}`, { cause: error, details });
}

/**
 * The failure of a sync. Never NO_SPACE, which would be waited out and tried again: also where the disk was only full (or a quota used up), what had been written may be lost,
 * and the next sync may say nothing of it.
 */
export function syncFailed(error: unknown): KvError {
  if (!isNoSpace(error)) return storageFailed(error);
  const { message, code, details } = storageFailed(error);
  const wayOut = 'what was written may be lost from the disk. Make room, and start the node again';
  return new KvError(code, `${message}; ${wayOut}`, { cause: error, details });
}

export function isNoSpace(error: unknown): boolean {
  return error instanceof DiskError && error.code === 'NO_SPACE';
}

/** For calls that may be tried again (open, reset): a full disk is NO_SPACE, all else STORAGE_FAILED. */
export function asOpenError(error: unknown): KvError {
  if (isNoSpace(error)) {
    const message = isError(error) ? error.message : 'no space left';
    return new KvError('NO_SPACE', `no room for the log: ${message}`, { cause: error });
  }
  return storageFailed(error);
}

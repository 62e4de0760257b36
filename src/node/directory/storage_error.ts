/** Maps disk errors to the errors that callers see. */
import { KvError } from '../../foundation/errors.ts';
import { DiskError } from '../../storage/disk/disk.ts';

/** Converts a DiskError to a KvError. Returns other errors unchanged. */
export function asStorageError(error: unknown): unknown {
  if (!(error instanceof DiskError)) return error;
  const options = { cause: error, details: { file: error.path, diskError: error.code } };
  switch (error.code) {
    case 'LOCKED':
      return new KvError('LOCKED', error.message, options);
    case 'NO_SPACE':
      return new KvError('NO_SPACE', error.message, options);
    default:
      return new KvError('STORAGE_FAILED', error.message, options);
  }
}

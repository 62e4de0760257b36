/**
 * What the callers of a node that ends are told.
 *
 * Invariant: an error is called retryable only where another attempt may succeed without anyone's help: a server is started again by whoever watches over it, and other members answer
 * in its place; an embedded store stays as it is until its program opens it again.
 */
import { ERROR_CODES, isError, KvError } from '../errors.ts';
import { DiskError } from '../storage/disk/disk.ts';

/** The error for one caller; `maybeApplied`: its write may have taken effect. */
export type EndReason = (maybeApplied: boolean) => KvError;

export const STOPPING: EndReason = (maybeApplied) =>
  new KvError(
    'UNAVAILABLE',
    maybeApplied ? 'the node stopped before the write was committed' : 'the node is stopping',
    { maybeApplied },
  );

/** The node has failed for good. The error names the cause and, where it has one, the file. */
export function failedFor(failure: KvError, embedded: boolean): EndReason {
  const { details, code, message } = failure;
  // What could be tried again before can't be now.
  const lasting = ERROR_CODES[code][1] ? 'STORAGE_FAILED' : code;
  return (maybeApplied) =>
    embedded
      ? new KvError(lasting, `the store has failed and must be opened again: ${message}`, {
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

/** The failure with the file that it comes from, if one of its causes names one. */
export function withFile(failure: KvError): KvError {
  let cause: unknown = failure.cause;
  while (isError(cause) && !(cause instanceof DiskError)) cause = cause.cause;
  if (!(cause instanceof DiskError)) return failure;
  const details = { file: cause.path, diskError: cause.code, ...failure.details };
  // What a node has open was there when it opened.
  const hint =
    cause.code === 'NOT_FOUND'
      ? ' (the data directory, or a part of it, was moved or removed while it was open)'
      : '';
  const { code, message, maybeApplied } = failure;
  return new KvError(code, message + hint, { maybeApplied, details, cause: failure.cause });
}

/** Errors for responses that a connection cannot deliver, although the request was valid. */
import { KvError } from '../../foundation/errors.ts';

export const slowReaderError = (): KvError =>
  new KvError('OVERLOADED', 'too many answers wait to be read by this client');

export const oversizeError = (limitBytes: number, maybeApplied: boolean): KvError =>
  new KvError('FRAME_TOO_LARGE', 'the answer is longer than the client takes', {
    maybeApplied,
    details: { limitBytes },
  });

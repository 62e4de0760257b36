/** Makes an error of a call on many records say where that call has stopped. */

import { isError, KvError } from '../../foundation/errors.ts';
import { counted } from '../../foundation/wording/counted.ts';
import { detailOf } from './indexes.ts';
import type { RecordId } from './keys.ts';

const EARLIER_NOTE = / \([\w ]+ has stopped(?: at the record .*| after \d+ records?)\)$/;

/** @param done The number of records that the call has handled, if it reports that. */
export function stoppedAt(cause: unknown, call: string, id: RecordId | undefined, done?: number): unknown {
  const place = id === undefined ? '' : ` at the record ${id.json}`;
  const note = `${call} has stopped${place}${done === undefined ? '' : ` after ${counted(done, 'records')}`}`;
  if (cause instanceof KvError) {
    const { code, maybeApplied, issues } = cause;
    const details = {
      ...cause.details,
      ...(id && { id: detailOf(id) }),
      ...(done !== undefined && { done }),
    };
    return new KvError(code, `${note}: ${cause.message}`, { cause, details, maybeApplied, issues });
  }
  if (!isError(cause)) return cause;
  // The application's own error stays the same object, so that it can still recognize it.
  const { message: before, stack } = cause;
  const message = `${String(before).replace(EARLIER_NOTE, '')} (${note})`;
  for (const [name, value] of Object.entries({ message, stack: stack?.replace(before, () => message) }))
    Reflect.defineProperty(cause, name, { value, writable: true, configurable: true });
  return cause;
}

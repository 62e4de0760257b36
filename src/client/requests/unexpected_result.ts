/** Turns a failed result, or a result of the wrong type, into an error. */
import { KvError } from '../../foundation/errors.ts';
import type { CommandResult } from '../../kv/model/command.ts';

export function unexpectedResult(result: CommandResult): KvError {
  if (result.type === 'failed') return new KvError(result.code, result.message);
  return new KvError('PROTOCOL', `unexpected result '${result.type}'`, { maybeApplied: true });
}

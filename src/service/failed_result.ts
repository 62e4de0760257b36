/** Turns a command that the state machine rejected into an exception. */
import { KvError } from '../foundation/errors.ts';
import type { CommandResult, FailedResult } from '../kv/model/command.ts';

export function throwIfFailed(result: CommandResult): Exclude<CommandResult, FailedResult> {
  if (result.type === 'failed') throw new KvError(result.code, result.message);
  return result;
}

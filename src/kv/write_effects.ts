/** Tells whether a command can change the store, and whether it has. An error must not claim more. */

import { KvError } from '../foundation/errors.ts';
import type { Command, CommandResult, Operation, WriteId } from './model/command.ts';
import { type Step, someStep } from './model/steps.ts';

/** Returns undefined for a command without a session. */
export function writeIdOf(command: Command): WriteId | undefined {
  const plain = command.type === 'asUser' ? command.command : command;
  return 'id' in plain && plain.id.session !== 0 ? plain.id : undefined;
}

/** Whether a command is a transaction without a write in any branch. */
export function onlyReads(command: Command): boolean {
  if (command.type === 'asUser') return onlyReads(command.command);
  return command.type === 'txn' && !someStep(command, isWrite);
}

const isWrite = ({ type }: Step): boolean => type !== 'range';

/** Whether a result shows that its command has changed nothing. */
export function wroteNothing(result: CommandResult): boolean {
  switch (result.type) {
    case 'txn':
      return result.results.every(wroteNothing);
    case 'range':
      return true;
    case 'touch':
      return !result.found;
    case 'delete':
      return result.deleted === 0;
    default:
      return false;
  }
}

/** Returns the keys that a command has changed, without those of a deleted range. */
export function writtenKeys(sent: Command | Operation, result: CommandResult): Uint8Array[] {
  if (result.type === 'failed' || wroteNothing(result)) return [];
  if (sent.type === 'write') return writtenKeys(sent.operation, result);
  if (sent.type !== 'txn' || result.type !== 'txn') return 'key' in sent ? [sent.key] : [];
  const branch = result.succeeded ? sent.success : sent.failure;
  return result.results.flatMap((one, at) => writtenKeys(branch[at]!, one));
}

export const mayHaveWritten = (result: CommandResult): boolean => !wroteNothing(result);

/** Throws the error of a command that `onlyReads`, whose outcome is never in doubt. */
export function rethrowWithoutEffect(error: unknown): never {
  if (!(error instanceof KvError) || !error.maybeApplied) throw error;
  throw new KvError(error.code, error.message, { details: error.details, cause: error.cause });
}

/**
 * Corrects the outcome of a command that wrote nothing, so that its caller is not told that it took effect.
 *
 * For example, a transaction only reads a large range, and the client retries it. The session could not cache
 * so large a result, and answers the retry with a failure that says "the write took effect". That is wrong
 * for a transaction that only reads. The text is part of the replicated state and must stay as it is, so the
 * node corrects the failure just before it answers the caller.
 */
import { KvError } from '../../foundation/errors.ts';
import type { MaybePromise } from '../../foundation/record.ts';
import type { Command, CommandResult } from '../../kv/model/command.ts';
import { RESULT_NOT_KEPT, type SessionTable } from '../../kv/sessions.ts';
import { onlyReads, rethrowWithoutEffect, writeIdOf } from '../../kv/write_effects.ts';

/**
 * Returns `outcome`, but corrects a failure that wrongly says that the command took effect. A session gives
 * that failure to the retry of any command whose result was too large to cache, even a command that wrote
 * nothing.
 * @throws KvError SESSION_EXPIRED with `details.wroteNothing`, after which the client can safely send the
 * command with a new sequence number
 */
export function trueOutcome(
  command: Command,
  outcome: MaybePromise<CommandResult>,
  sessions: Pick<SessionTable, 'wroteNothing'>,
): MaybePromise<CommandResult> {
  if (command.type === 'write' && command.operation.type === 'put') return outcome;
  const [id, isRead] = [writeIdOf(command), onlyReads(command)];
  if (id === undefined && !isRead) return outcome;
  const correct = (result: CommandResult): CommandResult => {
    if (id === undefined || result.type !== 'failed' || !result.message.endsWith(RESULT_NOT_KEPT))
      return result;
    const wroteNothing = isRead || sessions.wroteNothing(id);
    if (wroteNothing === false) return result;
    const { code, revision } = result;
    if (wroteNothing === undefined)
      return {
        ...result,
        message: `the call ran at revision ${revision} and may have written; ${RESULT_NOT_KEPT}`,
      };
    const message = `the call wrote nothing, and ${RESULT_NOT_KEPT}: send it again with a new sequence number`;
    throw new KvError(code, message, { details: { wroteNothing } });
  };
  if (!(outcome instanceof Promise)) return correct(outcome);
  return outcome.then(correct, isRead ? rethrowWithoutEffect : undefined);
}

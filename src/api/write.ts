/**
 * Submits writes for listeners that build their own commands.
 *
 * Invariant: a retry gets the first command's result, and another command with the same write id is rejected.
 */
import { createHash } from 'node:crypto';
import { KvError } from '../foundation/errors.ts';
import type { Command, CommandResult, FailedResult, WriteId } from '../kv/model/command.ts';
import { onlyReads } from '../kv/write_effects.ts';
import type { CallOptions, Service } from '../service/service.ts';
import { encodeCommand } from '../wire/commands/command_codec.ts';
import { NO_WRITE_ID } from '../wire/commands/operation_codec.ts';

const FINGERPRINT_BYTES = 6;

type Result<T> = Extract<CommandResult, { readonly type: T }>;

/** @throws KvError if the store rejects the command */
export async function write<T extends CommandResult['type']>(
  service: Service,
  command: Command,
  expectedType: T,
  options: CallOptions,
): Promise<Result<T>> {
  const result = await service.write(encodeCommand(withFingerprint(command)), options);
  if (result.type === 'failed') throw toKvError(result, command);
  return expectResult(result, expectedType, 'id' in command ? command.id : NO_WRITE_ID);
}

/** Retries span releases, so the command that a listener builds for a request must not change. */
function withFingerprint(command: Command): Command {
  if (!('id' in command) || command.id.session === 0) return command;
  const hash = createHash('sha256')
    .update(encodeCommand({ ...command, id: NO_WRITE_ID }))
    .digest();
  return { ...command, id: { ...command.id, fingerprint: hash.readUIntBE(0, FINGERPRINT_BYTES) || 1 } };
}

function expectResult<T extends CommandResult['type']>(
  result: CommandResult,
  expectedType: T,
  id: WriteId,
): Result<T> {
  if (result.type === expectedType) return result as Result<T>;
  if (id.session !== 0) throw keyReused();
  throw new KvError('INTERNAL', `unexpected write result '${result.type}', expected '${expectedType}'`);
}

export const keyReused = (): KvError =>
  new KvError('INVALID_ARGUMENT', 'idempotency key was already used for a different write');

function toKvError({ code, message, details = {} }: FailedResult, command: Command): KvError {
  // An earlier attempt may have been applied. Without the session, its outcome is unknown.
  if (code === 'SESSION_EXPIRED')
    return new KvError(code, `${message}; open a new session`, { maybeApplied: !onlyReads(command) });
  return new KvError(code, message, { details });
}

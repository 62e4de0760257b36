/**
 * Checks permissions before a command is proposed. The state machine checks key permissions again when it
 * applies the command. Administrative actions are checked only here.
 *
 * Invariant: a denial never rests on permissions that are older than the call.
 */
import { KvError } from '../../../foundation/errors.ts';
import type { MaybePromise } from '../../../foundation/record.ts';
import type { PlainCommand } from '../../../kv/model/command.ts';
import { COMMAND_CALLS } from '../../../service/calls.ts';
import type { Identity } from '../../../service/identity.ts';
import { resolveAdminIdentity } from './administration.ts';
import type { AuthGate } from './auth_gate.ts';

/** Returns the identity under which the command is proposed. Rejects with a KvError if it is denied. */
export function authorizeWrite(
  gate: AuthGate,
  barrier: () => Promise<void>,
  command: PlainCommand,
  identity: Identity | undefined,
): MaybePromise<Identity | undefined> {
  if (identity?.user === '') return identity;
  const administration = COMMAND_CALLS[command.type];
  if (administration !== undefined) {
    return resolveAdminIdentity(gate, barrier, identity, () => {
      if (command.type === 'authChange') gate.checkChange(identity, command.change);
      else gate.checkCall(identity, administration);
    });
  }
  return checkOrRetry(barrier, () => {
    if (gate.auth.enabled) gate.checkCommand(gate.userOf(identity), command);
    return identity;
  });
}

/** Runs `check`. After a denial, catches up with the cluster and lets a second run decide. */
export async function checkWithBarrierRetry<T>(barrier: () => Promise<void>, check: () => T): Promise<T> {
  return checkOrRetry(barrier, check);
}

function checkOrRetry<T>(barrier: () => Promise<void>, check: () => T): MaybePromise<T> {
  try {
    return check();
  } catch (error) {
    if (!(error instanceof KvError)) throw error;
    return barrier().then(check);
  }
}

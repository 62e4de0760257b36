/**
 * Wraps client commands with the caller's identity, and validates commands forwarded by other nodes.
 *
 * Invariant: only nodes create `asUser`, `authChange` and `logOut` commands, and set `allowsEmptyRanges`.
 */

import { REQUEST_SLAB_BYTES, Slab } from '../../foundation/encoding/slab.ts';
import { type AuthChange, MAX_NAME_BYTES } from '../../kv/model/auth_types.ts';
import type { Command, PlainCommand } from '../../kv/model/command.ts';
import { ByteWriter } from '../bytes/varint.ts';
import { actionOf } from './actions.ts';
import {
  type ClientCommandLimits,
  COMMAND_VERSION,
  checkBound,
  checkClientCommand,
  checkEnd,
  KIND_AS_USER,
} from './command_codec.ts';

/** Maximum overhead of the `asUser` wrapper, excluding the user name. */
const AS_USER_BYTES = 24;

const slab = new Slab(REQUEST_SLAB_BYTES);
/** The last header encoded: consecutive commands usually come from one user. */
let header: { readonly user: string; readonly generation: number; readonly bytes: Uint8Array } | undefined;

/** Wraps a command with the cluster's internal identity, to distinguish it from a client's command. */
export function asCluster(command: PlainCommand): Command {
  return { type: 'asUser', user: '', generation: 0, command };
}

/** Prepends an `asUser` header to an encoded command, without re-encoding it. */
export function encodeAsUser(user: string, generation: number, command: Uint8Array): Uint8Array {
  if (header?.user !== user || header.generation !== generation) {
    const writer = new ByteWriter().u8(COMMAND_VERSION).u8(KIND_AS_USER).string(user).varint(generation);
    header = { user, generation, bytes: writer.copy() };
  }
  const bytes = slab.allocate(header.bytes.length + command.length);
  bytes.set(header.bytes);
  bytes.set(command, header.bytes.length);
  return bytes;
}

/**
 * Like `checkClientCommand`, for a command forwarded by another node. Also accepts `asUser`, `authChange`
 * and `logOut`.
 */
export function checkForwardedCommand(command: Command, limits: ClientCommandLimits, sizeBytes = 0): void {
  let inner = command;
  let innerBytes = sizeBytes;
  if (command.type === 'asUser') {
    inner = command.command;
    innerBytes = Math.max(0, sizeBytes - AS_USER_BYTES - MAX_NAME_BYTES);
  }
  if (inner.type === 'txn' && inner.allowsEmptyRanges) inner = { ...inner, allowsEmptyRanges: undefined };
  if (inner.type === 'authChange') checkAuthChange(inner.change, limits);
  else if (inner.type !== 'logOut') checkClientCommand(inner, limits, innerBytes);
}

/**
 * Checks that a grant or revoke targets user keys or an action, and no other system key.
 * @throws KvError INVALID_ARGUMENT, KEY_TOO_LARGE
 */
export function checkAuthChange(change: AuthChange, limits: Pick<ClientCommandLimits, 'maxKeyBytes'>): void {
  const keys = change.type === 'roleGrant' ? change.grant : change.type === 'roleRevoke' ? change : undefined;
  if (keys === undefined) return;
  if (actionOf(keys) !== undefined && (change.type !== 'roleGrant' || change.grant.kind === 'write')) return;
  checkBound(keys.key, limits);
  if (keys.end !== undefined) checkEnd(keys.end, limits);
}

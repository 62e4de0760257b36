/**
 * Keeps the secret that signs tokens (tokens.ts) out of what clients get: snapshots and pages of the log.
 *
 * The secret is replicated state, so a snapshot has it, and so has each command that sets it. A client gets
 * the secret's hash in its place. The hash signs no token that the cluster accepts, and a restore derives its
 * own secret from it.
 *
 * Invariants:
 * - The hash is as long as the secret, so sizes and formats stay the same.
 * - A snapshot followed by entries gives the same state as a later snapshot.
 */
import { createHash } from 'node:crypto';
import { type AuthState, SECRET_BYTES } from '../kv/model/auth_types.ts';
import { encode } from '../wire/bytes/layout.ts';
import { AUTH_STATE } from '../wire/commands/auth_codec.ts';
import { decodeCommand, KIND_AUTH_CHANGE } from '../wire/commands/command_codec.ts';
import { EntryReader, kindOffset } from '../wire/commands/entry_codec.ts';
import { KIND_IMPORT } from '../wire/commands/import_codec.ts';

const hashOf = (secret: Uint8Array): Buffer =>
  createHash('sha256').update('kvorum withheld secret').update(secret).digest();

/**
 * Returns an encoded state as clients get it. Only its section `auth` is encoded again, because the rest may
 * have the format of an earlier release, and would change its size.
 */
export function stateWithoutSecret(state: Uint8Array, auth: AuthState | undefined): Uint8Array {
  if (auth === undefined || auth.secret.length === 0) return state;
  const copy = Buffer.copyBytesFrom(state);
  copy.set(
    encode(AUTH_STATE, { ...auth, secret: hashOf(auth.secret) }),
    copy.lastIndexOf(encode(AUTH_STATE, auth)),
  );
  return copy;
}

/** Returns the data of a command entry as clients get it. The argument is not changed. */
export const entryWithoutSecrets = (data: Uint8Array): Uint8Array =>
  changeSecrets(data, (secret) => secret.set(hashOf(secret)));

/**
 * Compares the data of two command entries, except for their secrets. Nodes before release 0.10.0 send the
 * secret itself, so an archive may have an entry in either form.
 */
export function isSameEntry(one: Uint8Array, other: Uint8Array): boolean {
  const erased = (data: Uint8Array): Uint8Array => changeSecrets(data, (secret) => secret.fill(0));
  return Buffer.compare(erased(one), erased(other)) === 0;
}

/** Calls `change` with each secret in a copy of the data. Returns the data itself if it has none. */
function changeSecrets(data: Uint8Array, change: (secret: Uint8Array) => void): Uint8Array {
  let changed = data;
  for (const reader = new EntryReader(data); reader.next();) {
    if (!endsWithSecret(reader)) continue;
    if (changed === data) changed = new Uint8Array(data);
    change(changed.subarray(reader.end - SECRET_BYTES, reader.end));
  }
  return changed;
}

/** A secret is the last field of its command. The first checks spare other commands the decoding. */
function endsWithSecret({ bytes, start, end }: EntryReader): boolean {
  if (bytes[end - SECRET_BYTES - 1] !== SECRET_BYTES) return false;
  const kind = bytes[kindOffset(bytes, start)];
  if (kind !== KIND_AUTH_CHANGE && kind !== KIND_IMPORT) return false;
  const outer = decodeCommand(bytes, start, end);
  const command = outer.type === 'asUser' ? outer.command : outer;
  const fields = command.type === 'authChange' ? command.change : command;
  return 'secret' in fields && fields.secret.length === SECRET_BYTES;
}

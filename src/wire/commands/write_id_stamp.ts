/** Adds a write id (write_id.ts) to a command that is already encoded. */
import { REQUEST_SLAB_BYTES, Slab } from '../../foundation/slab.ts';
import type { WriteId } from '../../kv/model/command.ts';
import { putVarint, varintBytes } from '../bytes/varint.ts';
import { KIND_TXN, KIND_WRITE } from './command_codec.ts';
import { KIND_LEASE_GRANT, KIND_LEASE_REVOKE } from './lease_codec.ts';

/** The id follows the version byte and the kind byte. */
const ID_AT = 2;
const KINDS_WITH_ID: readonly unknown[] = [KIND_WRITE, KIND_TXN, KIND_LEASE_GRANT, KIND_LEASE_REVOKE];

const slab = new Slab(REQUEST_SLAB_BYTES);

/** True if the command can carry an id and was encoded with NO_WRITE_ID. */
export function hasEmptyWriteId(command: Uint8Array): boolean {
  return KINDS_WITH_ID.includes(command[1]) && command[ID_AT] === 0;
}

/** Returns a copy. REQUIRES: `hasEmptyWriteId(command)`, and the id has a session. */
export function withWriteId(
  command: Uint8Array,
  { session, sequence, acknowledgedBelow }: WriteId,
): Uint8Array {
  const outstanding = sequence - acknowledgedBelow;
  const extraBytes = varintBytes(session) + varintBytes(sequence) + varintBytes(outstanding) - 1;
  const bytes = slab.allocate(extraBytes + command.length);
  bytes.set(command, extraBytes);
  for (let i = 0; i < ID_AT; i++) bytes[i] = command[i]!;
  putVarint(bytes, putVarint(bytes, putVarint(bytes, ID_AT, session), sequence), outstanding);
  return bytes;
}

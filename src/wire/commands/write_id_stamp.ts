/** Sets the write id (write_id.ts) of a command that is already encoded. */
import { REQUEST_SLAB_BYTES, Slab } from '../../foundation/slab.ts';
import type { WriteId } from '../../kv/model/command.ts';
import { ByteReader, putVarint, varintBytes } from '../bytes/varint.ts';
import { KIND_TXN, KIND_WRITE } from './command_codec.ts';
import { KIND_LEASE_GRANT, KIND_LEASE_REVOKE } from './lease_codec.ts';
import { readWriteId } from './write_id.ts';

/** The id follows the version byte and the kind byte. */
const ID_AT = 2;
const KINDS_WITH_ID: readonly unknown[] = [KIND_WRITE, KIND_TXN, KIND_LEASE_GRANT, KIND_LEASE_REVOKE];

const slab = new Slab(REQUEST_SLAB_BYTES);

/** True if the command can carry an id and was encoded with NO_WRITE_ID. */
export function hasEmptyWriteId(command: Uint8Array): boolean {
  return KINDS_WITH_ID.includes(command[1]) && command[ID_AT] === 0;
}

/** Returns a copy with another id. REQUIRES: the command can carry an id, and the new one has a session. */
export function withWriteId(
  command: Uint8Array,
  { session, sequence, acknowledgedBelow }: WriteId,
): Uint8Array {
  const outstanding = sequence - acknowledgedBelow;
  const reader = new ByteReader(command, ID_AT);
  readWriteId(reader);
  const bodyAt = ID_AT + varintBytes(session) + varintBytes(sequence) + varintBytes(outstanding);
  const bytes = slab.allocate(bodyAt + reader.remaining);
  bytes.set(reader.rest(), bodyAt);
  for (let i = 0; i < ID_AT; i++) bytes[i] = command[i]!;
  putVarint(bytes, putVarint(bytes, putVarint(bytes, ID_AT, session), sequence), outstanding);
  return bytes;
}

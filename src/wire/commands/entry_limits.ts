/**
 * Encodes state machine limits inside a log entry, so that every node applies the entry's later commands
 * under the same limits (kv/model/limits.ts).
 *
 *     limits := an expire command (kind 5) of one key
 *     key    := 0x00 'b' maxCommandBytes maxDeleteRangeKeys maxSessions sessionIdleMs maxLeases
 *               maxLeaseKeys minLeaseTtlMs maxUsers maxRoles maxRolesPerUser maxGrantsPerRole
 *               maxAuthBytes                                                             (varints)
 *
 * No store contains such a key, so older nodes treat the record as a no-op expiry. Only commands that depend
 * on a limit need the record before them.
 *
 * Invariants: a limits record produces no result, and clients cannot send one.
 */
import { KvError } from '../../foundation/errors.ts';
import { SPACE_SYSTEM } from '../../kv/model/keyspace.ts';
import type { StateMachineLimits } from '../../kv/model/limits.ts';
import { ByteReader, ByteWriter } from '../bytes/varint.ts';
import {
  COMMAND_VERSION,
  KIND_AS_USER,
  KIND_AUTH_CHANGE,
  KIND_EXPIRE,
  KIND_OPEN_SESSION,
  KIND_TXN,
  KIND_WRITE,
} from './command_codec.ts';
import { KIND_LEASE_GRANT } from './lease_codec.ts';
import { OP_PUT, OP_TOUCH, PUT_PREV_KV, PUT_TTL } from './operation_codec.ts';

const KEY_TAG = 0x62;
/** Version, kind and a key count of 1. A one-byte key length and the key follow. */
const HEADER: readonly number[] = [COMMAND_VERSION, KIND_EXPIRE, 1];
const KEY_AT = HEADER.length + 1;

export function encodeLimits(limits: StateMachineLimits): Uint8Array {
  const key = new ByteWriter(64).u8(SPACE_SYSTEM).u8(KEY_TAG);
  key.varint(limits.maxCommandBytes).varint(limits.maxDeleteRangeKeys);
  key.varint(limits.maxSessions).varint(limits.sessionIdleMs);
  key.varint(limits.maxLeases).varint(limits.maxLeaseKeys).varint(limits.minLeaseTtlMs);
  key.varint(limits.maxUsers).varint(limits.maxRoles).varint(limits.maxRolesPerUser);
  key.varint(limits.maxGrantsPerRole).varint(limits.maxAuthBytes);
  const writer = new ByteWriter(64);
  for (const byte of HEADER) writer.u8(byte);
  return writer.byteString(key.finish()).finish();
}

/** Returns whether the command in [start, end) is a limits record. */
export function isLimitsRecord(bytes: Uint8Array, start: number, end: number): boolean {
  return (
    bytes[start + 1] === KIND_EXPIRE &&
    end - start > KEY_AT + 1 &&
    bytes[start + 2] === 1 &&
    bytes[start + KEY_AT] === SPACE_SYSTEM &&
    bytes[start + KEY_AT + 1] === KEY_TAG
  );
}

/**
 * REQUIRES: `isLimitsRecord` is true for the range.
 * @throws KvError PROTOCOL, or UNSUPPORTED if the record has limits unknown to this build.
 */
export function decodeLimits(bytes: Uint8Array, start: number, end: number): StateMachineLimits {
  const reader = new ByteReader(bytes, start + KEY_AT + 2, end);
  const limits: StateMachineLimits = {
    maxCommandBytes: reader.varint(),
    maxDeleteRangeKeys: reader.varint(),
    maxSessions: reader.varint(),
    sessionIdleMs: reader.varint(),
    maxLeases: reader.varint(),
    maxLeaseKeys: reader.varint(),
    minLeaseTtlMs: reader.varint(),
    maxUsers: reader.varint(),
    maxRoles: reader.varint(),
    maxRolesPerUser: reader.varint(),
    maxGrantsPerRole: reader.varint(),
    maxAuthBytes: reader.varint(),
  };
  if (reader.remaining > 0)
    throw new KvError('UNSUPPORTED', 'a log entry names limits that this node does not know');
  return limits;
}

/** Returns whether the outcome of an encoded command depends on the limits. */
export function dependsOnLimits(command: Uint8Array): boolean {
  let at = 1;
  if (command[at] === KIND_AS_USER) {
    const user = new ByteReader(command, at + 1);
    user.skip(user.varint());
    user.varint();
    at = user.offset + 1;
  }
  switch (command[at]) {
    case KIND_WRITE:
      return !isPlainWrite(command, at + 1);
    case KIND_TXN:
    case KIND_OPEN_SESSION:
    case KIND_LEASE_GRANT:
    case KIND_AUTH_CHANGE:
      return true;
    default:
      return false;
  }
}

/**
 * Returns true for a put without a lease, a touch, or a single-key delete without `prevKv`. `at` is the
 * offset of the write ID.
 */
function isPlainWrite(command: Uint8Array, at: number): boolean {
  let operation = skipVarint(command, at);
  if (command[at] !== 0) operation = skipVarint(command, skipVarint(command, operation));
  const flags = command[operation + 1] as number;
  const opcode = command[operation];
  if (opcode === OP_PUT) return (flags & ~(PUT_PREV_KV | PUT_TTL)) === 0;
  return opcode === OP_TOUCH || flags === 0;
}

function skipVarint(bytes: Uint8Array, start: number): number {
  let at = start;
  while ((bytes[at] as number) >= 0x80) at++;
  return at + 1;
}

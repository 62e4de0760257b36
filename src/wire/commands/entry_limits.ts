/**
 * The limits that a log entry names: by them every node applies the commands that follow in the entry (kv/model/limits.ts).
 *
 *     limits := an expire command (kind 5) of one key
 *     key    := 0x00 'b' maxCommandBytes maxDeleteRangeKeys maxSessions sessionIdleMs maxLeases maxLeaseKeys minLeaseTtlMs
 *               maxUsers maxRoles maxRolesPerUser maxGrantsPerRole maxAuthBytes                                              (varints)
 *
 * No store holds such a key, so nodes of earlier builds find nothing to expire and go on. A command that depends on none of the limits needs no such command before it.
 *
 * Invariants: it has no result; clients cannot send it.
 */
import { KvError } from '../../errors.ts';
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
/** Version, kind, one key; then the key's length, which takes one byte, and the key. */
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

/** Whether the command in [start, end) names limits. */
export function namesLimits(bytes: Uint8Array, start: number, end: number): boolean {
  return (
    bytes[start + 1] === KIND_EXPIRE &&
    end - start > KEY_AT + 1 &&
    bytes[start + 2] === 1 &&
    bytes[start + KEY_AT] === SPACE_SYSTEM &&
    bytes[start + KEY_AT + 1] === KEY_TAG
  );
}

/** REQUIRES: `namesLimits`. @throws KvError PROTOCOL; UNSUPPORTED for limits that this build does not know */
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

/** Whether limits decide what becomes of an encoded command. */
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

/** `at`: of the write's id. A put without a lease, a touch, or a delete of one key whose record is not asked for. */
function isPlainWrite(command: Uint8Array, at: number): boolean {
  let operation = afterVarint(command, at);
  if (command[at] !== 0) operation = afterVarint(command, afterVarint(command, operation));
  const flags = command[operation + 1] as number;
  const number = command[operation];
  if (number === OP_PUT) return (flags & ~(PUT_PREV_KV | PUT_TTL)) === 0;
  return number === OP_TOUCH || flags === 0;
}

function afterVarint(bytes: Uint8Array, start: number): number {
  let at = start;
  while ((bytes[at] as number) >= 0x80) at++;
  return at + 1;
}

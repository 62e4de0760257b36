/**
 * Binary encoding of a Raft log entry's data: a batch of commands under one index.
 *
 *     entry := version:u8(1) timeMs:u64 count:u32 count*(length:varint command)
 *
 * A limits record may take the place of a command and applies to the commands after it.
 * `EntryReader` does not return it as a command.
 *
 * Invariants:
 * - The header has a fixed size.
 * - Commands (command_codec.ts) are embedded unchanged.
 * - An entry has at least one command.
 */
import { KvError } from '../../foundation/errors.ts';
import { SPACE_SYSTEM } from '../../kv/model/keyspace.ts';
import type { StateMachineLimits } from '../../kv/model/limits.ts';
import {
  ByteReader,
  ByteWriter,
  MAX_VARINT_BYTES,
  malformed,
  putVarint,
  varintBytes,
} from '../bytes/varint.ts';
import {
  COMMAND_VERSION,
  KIND_AS_USER,
  KIND_AUTH_CHANGE,
  KIND_EMPTY_RANGES_TXN,
  KIND_EXEMPT_TXN,
  KIND_EXPIRE,
  KIND_OPEN_SESSION,
  KIND_TXN,
  KIND_WRITE,
} from './command_codec.ts';
import { KIND_IMPORT } from './import_codec.ts';
import { KIND_LEASE_GRANT } from './lease_codec.ts';
import { OP_PUT, OP_TOUCH, PUT_PREV_KV, PUT_TTL } from './operation_codec.ts';

const ENTRY_VERSION = 1;
const COUNT_AT = 9;
const HEADER_BYTES = 13;
/** Entries are released in creation order, so a slab does not outlive its entries for long. */
const SLAB_BYTES = 256 * 1024;
const MAX_SHARED_BYTES = 8 * 1024;
const TWO_32 = 0x1_0000_0000;

/**
 * Batches commands into one entry's data. The builder is reusable after `finish`. Commands are copied only by
 * `finish`, so callers must not modify them until then.
 */
export class EntryBuilder {
  private commands: Uint8Array[] = [];
  private size = HEADER_BYTES;
  private slab: Buffer = Buffer.alloc(0);
  private slabUsed = 0;

  get count(): number {
    return this.commands.length;
  }

  /** Encoded size of the entry with the commands added so far. */
  get sizeBytes(): number {
    return this.size;
  }

  add(command: Uint8Array): void {
    this.commands.push(command);
    this.size += varintBytes(command.length) + command.length;
  }

  /**
   * Encodes the entry into newly allocated memory and resets the builder.
   * REQUIRES: at least one command, and `timeMs` is a safe integer >= 0.
   */
  finish(timeMs: number): Uint8Array {
    const bytes = this.allocate(this.size);
    putHeader(bytes, timeMs, this.commands.length);
    let at = HEADER_BYTES;
    for (const command of this.commands) at = putCommand(bytes, at, command);
    this.commands = [];
    this.size = HEADER_BYTES;
    return bytes;
  }

  /** Small entries share a slab, because allocating an ArrayBuffer costs more than filling it. */
  private allocate(size: number): Buffer {
    if (size > MAX_SHARED_BYTES) return Buffer.allocUnsafeSlow(size);
    if (size > this.slab.length - this.slabUsed) {
      this.slab = Buffer.allocUnsafeSlow(SLAB_BYTES);
      this.slabUsed = 0;
    }
    const bytes = this.slab.subarray(this.slabUsed, this.slabUsed + size);
    this.slabUsed += size;
    return bytes;
  }
}

/** Encodes single-command entries into one reused buffer. */
export class ReusedEntry {
  private readonly bytes: Buffer;
  /** The last view returned. Cached because consecutive entries usually have the same size. */
  private view: Uint8Array;

  /** @param capacityBytes Maximum entry size. */
  constructor(capacityBytes: number) {
    this.bytes = Buffer.allocUnsafeSlow(capacityBytes);
    this.view = this.bytes.subarray(0, 0);
  }

  /**
   * Returns the entry's data, valid until the next call, or undefined if it does not fit.
   * @param limits An encoded limits record to place before the command.
   */
  encode(command: Uint8Array, timeMs: number, limits?: Uint8Array): Uint8Array | undefined {
    const { bytes } = this;
    const limitsBytes = limits === undefined ? 0 : MAX_VARINT_BYTES + limits.length;
    if (HEADER_BYTES + limitsBytes + MAX_VARINT_BYTES + command.length > bytes.length) return undefined;
    putHeader(bytes, timeMs, limits === undefined ? 1 : 2);
    const at = limits === undefined ? HEADER_BYTES : putCommand(bytes, HEADER_BYTES, limits);
    const end = putCommand(bytes, at, command);
    if (this.view.length !== end) this.view = new Uint8Array(bytes.buffer, 0, end);
    return this.view;
  }
}

/** Returns the offset after the command. */
function putCommand(bytes: Uint8Array, at: number, command: Uint8Array): number {
  const start = putVarint(bytes, at, command.length);
  bytes.set(command, start);
  return start + command.length;
}

function putHeader(bytes: Uint8Array, timeMs: number, count: number): void {
  bytes[0] = ENTRY_VERSION;
  putU32(bytes, 1, timeMs >>> 0);
  putU32(bytes, 5, Math.floor(timeMs / TWO_32));
  putU32(bytes, COUNT_AT, count);
}

function putU32(bytes: Uint8Array, at: number, value: number): void {
  bytes[at] = value;
  bytes[at + 1] = value >>> 8;
  bytes[at + 2] = value >>> 16;
  bytes[at + 3] = value >>> 24;
}

/** Iterates over an entry's commands without allocating views. */
export class EntryReader {
  readonly bytes: Uint8Array;
  /** The leader's clock when it proposed the entry. */
  readonly timeMs: number;
  /** Limits that apply to the current command, or undefined if the entry specifies none. */
  limits: StateMachineLimits | undefined = undefined;
  /** Byte range [start, end) of the current command, for `decodeCommand(bytes, start, end)`. */
  start = 0;
  end = 0;
  private readonly reader: ByteReader;
  private left: number;

  /** @throws KvError UNSUPPORTED_VERSION, PROTOCOL. */
  constructor(data: Uint8Array) {
    const reader = new ByteReader(data);
    const version = reader.u8();
    if (version !== ENTRY_VERSION) {
      throw new KvError(
        'UNSUPPORTED_VERSION',
        `unsupported log entry version ${version}; this node supports version ${ENTRY_VERSION}`,
      );
    }
    this.bytes = data;
    this.timeMs = reader.u64();
    const count = reader.u32();
    // A command takes at least three bytes: length, version and kind.
    if (count === 0 || count * 3 > reader.remaining)
      throw malformed(`invalid command count ${count} in log entry`);
    this.reader = reader;
    this.left = count;
  }

  /** Moves to the next command; false after the last one. @throws KvError PROTOCOL. */
  next(): boolean {
    const reader = this.reader;
    while (this.left > 0) {
      this.left--;
      const size = reader.varint();
      this.start = reader.offset;
      reader.skip(size);
      this.end = reader.offset;
      if (!isLimitsRecord(this.bytes, this.start, this.end)) return true;
      this.limits = decodeLimits(this.bytes, this.start, this.end);
    }
    reader.expectEnd();
    return false;
  }

  /** Returns a view of the current command. */
  command(): Uint8Array {
    return this.bytes.subarray(this.start, this.end);
  }
}

/**
 * Calls `visit` with a view of each command in order. Returns the entry's timestamp.
 * @throws KvError UNSUPPORTED_VERSION, PROTOCOL.
 */
export function decodeEntry(data: Uint8Array, visit: (command: Uint8Array, timeMs: number) => void): number {
  const reader = new EntryReader(data);
  while (reader.next()) visit(reader.command(), reader.timeMs);
  return reader.timeMs;
}

const KEY_TAG = 0x62;
/** Version, kind and a key count of 1. A one-byte key length and the key follow. */
const HEADER: readonly number[] = [COMMAND_VERSION, KIND_EXPIRE, 1];
const KEY_AT = HEADER.length + 1;

/**
 * Encodes state machine limits inside a log entry, so that every node applies the entry's later commands
 * under the same limits (kv/model/limits.ts).
 *
 *     limits := an expire command (kind 5) of one key
 *     key    := 0x00 'b' maxCommandBytes maxDeleteRangeKeys maxSessions sessionIdleMs maxLeases
 *               maxLeaseKeys minLeaseTtlMs maxUsers maxRoles maxRolesPerUser maxGrantsPerRole
 *               maxAuthBytes                                                             (varints)
 *
 * No store contains such a key. Only commands that depend on a limit need the record before them.
 *
 * Invariants: a limits record produces no result, and clients cannot send one.
 */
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
    throw new KvError('UNSUPPORTED', 'log entry contains limits that this node does not support');
  return limits;
}

/** Returns the offset of the kind of the command at `start`, or of the command that it wraps. */
export function kindOffset(bytes: Uint8Array, start: number): number {
  if (bytes[start + 1] !== KIND_AS_USER) return start + 1;
  const user = new ByteReader(bytes, start + 2);
  user.skip(user.varint());
  user.varint();
  return user.offset + 1;
}

/** Returns whether the outcome of an encoded command depends on the limits. */
export function dependsOnLimits(command: Uint8Array): boolean {
  const at = kindOffset(command, 0);
  switch (command[at]) {
    case KIND_WRITE:
      return !isPlainWrite(command, at + 1);
    case KIND_TXN:
    case KIND_EXEMPT_TXN:
    case KIND_EMPTY_RANGES_TXN:
    case KIND_OPEN_SESSION:
    case KIND_LEASE_GRANT:
    case KIND_AUTH_CHANGE:
    case KIND_IMPORT:
      return true;
    default:
      return false;
  }
}

/**
 * Returns true for a put without a lease, a touch, or any other write without flags. `at` is the
 * offset of the write ID.
 */
function isPlainWrite(command: Uint8Array, at: number): boolean {
  let operation = skipVarint(command, at);
  if (command[at] !== 0) {
    // A 0 in place of the sequence announces a fingerprint.
    if (command[operation] === 0) operation = skipVarint(command, operation + 1);
    operation = skipVarint(command, skipVarint(command, operation));
  }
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

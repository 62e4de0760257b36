/**
 * Binary encoding of the steps of an import (kv/model/import_types.ts) and of its section of the state.
 *
 *     kind 17   import   step:u8 run:varint body
 *     step 0    begin    source count*authChange                 (auth_codec.ts)
 *     step 1    changes  from:position to:position count*change
 *     step 2    leases   count*(lease:u64 ttlMs:varint)
 *     step 3    finish   secret:byteString
 *     source   := clusterId:u64 revision:varint compactRevision:varint settledRevision:varint enablesAuth:u8
 *     position := revision:varint sub:varint
 *     change   := position key:byteString version:varint
 *                 [createRevision:varint value:byteString lease:u64 ttlMs:varint]      unless version is 0
 *
 *     section 7 := 0:u8 | 1:u8 run:varint source next:position ownsAccounts:u8        0: restored
 *
 * Invariant: decoded changes are in ascending order within [from, to), and every number is in range.
 */
import { MAX_LEASE_TTL_MS } from '../../kv/leases.ts';
import type { AuthChange } from '../../kv/model/auth_types.ts';
import {
  comparePositions,
  type ImportCommand,
  type ImportedChange,
  type ImportedLease,
  type ImportSource,
  type ImportState,
  type Position,
} from '../../kv/model/import_types.ts';
import { EMPTY_BYTES } from '../../kv/model/limits.ts';
import { ByteReader, ByteWriter, malformed } from '../bytes/varint.ts';
import { readAuthChange, writeAuthChange } from './auth_codec.ts';

export const KIND_IMPORT = 17;
/** Leaves room for the store's own writes, and for a restore that raises the revision. */
export const MAX_IMPORTED_REVISION = 2 ** 51;
const MAX_SUB = 2 ** 31;
const STEPS = ['begin', 'changes', 'leases', 'finish'] as const;
const MIN_CHANGE_BYTES = 4;
const MIN_LEASE_BYTES = 9;
const DELETED = { createRevision: 0, value: EMPTY_BYTES, lease: 0n, ttlMs: 0 };

/** Writes the command's kind byte and body. */
export function writeImportCommand(writer: ByteWriter, command: ImportCommand): void {
  writer.u8(KIND_IMPORT).u8(STEPS.indexOf(command.step)).varint(command.run);
  switch (command.step) {
    case 'begin':
      writeSource(writer, command.source).varint(command.accounts.length);
      for (const change of command.accounts) writeAuthChange(writer, change);
      break;
    case 'changes':
      writePosition(writePosition(writer, command.from), command.to).varint(command.changes.length);
      for (const change of command.changes) {
        writePosition(writer, change).byteString(change.key).varint(change.version);
        if (change.version !== 0)
          writeLease(writer.varint(change.createRevision).byteString(change.value), change);
      }
      break;
    case 'leases':
      writer.varint(command.leases.length);
      for (const lease of command.leases) writeLease(writer, lease);
      break;
    case 'finish':
      writer.byteString(command.secret);
  }
}

/** @throws KvError PROTOCOL */
export function readImportCommand(reader: ByteReader): ImportCommand {
  const step = STEPS[reader.u8()];
  const head = { type: 'import', run: reader.varint() } as const;
  const list = <T>(minBytes: number, read: (reader: ByteReader) => T): T[] =>
    Array.from({ length: reader.count(minBytes) }, () => read(reader));
  switch (step) {
    case 'begin':
      return { ...head, step, source: readSource(reader), accounts: list(1, readAccountChange) };
    case 'changes': {
      const [from, to] = [readPosition(reader), readPosition(reader)];
      const changes = list(MIN_CHANGE_BYTES, readChange);
      const isOrdered = changes.every((change, i) => comparePositions(change, changes[i + 1] ?? to) < 0);
      if (!isOrdered || comparePositions(from, changes[0] ?? to) > 0)
        throw malformed('imported changes out of order');
      return { ...head, step, from, to, changes };
    }
    case 'leases': {
      const leases = list(MIN_LEASE_BYTES, readLease);
      if (leases.some(({ lease }) => lease === 0n)) throw malformed('invalid lease ID 0');
      return { ...head, step, leases };
    }
    case 'finish':
      return { ...head, step, secret: reader.byteString() };
    default:
      throw malformed('unknown step of an import');
  }
}

export function encodeImportSection(state: ImportState | undefined): Uint8Array {
  const writer = new ByteWriter(64);
  if (state !== undefined) writer.bool(state !== 'restored');
  if (typeof state === 'object')
    writePosition(writeSource(writer.varint(state.run), state.source), state.next).bool(state.ownsAccounts);
  return writer.finish();
}

/** @throws KvError PROTOCOL */
export function decodeImportSection(body: Uint8Array): ImportState {
  const reader = new ByteReader(body);
  const state: ImportState = reader.bool()
    ? {
        run: reader.varint(),
        source: readSource(reader),
        next: readPosition(reader),
        ownsAccounts: reader.bool(),
      }
    : 'restored';
  reader.expectEnd();
  return state;
}

/** Only `finish` enables authentication, with a secret. */
function readAccountChange(reader: ByteReader): AuthChange {
  const change = readAuthChange(reader);
  if (change.type === 'enable') throw malformed('imported accounts cannot enable authentication');
  if (change.type === 'rotate') throw malformed('imported accounts cannot replace the token secret');
  return change;
}

function readChange(reader: ByteReader): ImportedChange {
  const { revision, sub } = readPosition(reader);
  if (revision < 2) throw malformed(`a change cannot have revision ${revision}`);
  const key = reader.byteString();
  const version = reader.varintUpTo(MAX_IMPORTED_REVISION, 'the version');
  if (version === 0) return { revision, sub, key, version, ...DELETED };
  const createRevision = reader.varintUpTo(revision, 'the create revision');
  if (createRevision === 0) throw malformed('invalid create revision 0');
  const value = reader.byteString();
  const { lease, ttlMs } = readLease(reader);
  return { revision, sub, key, version, createRevision, value, lease, ttlMs };
}

const writePosition = (writer: ByteWriter, { revision, sub }: Position): ByteWriter =>
  writer.varint(revision).varint(sub);

const readRevision = (reader: ByteReader): number => reader.varintUpTo(MAX_IMPORTED_REVISION, 'the revision');

const readPosition = (reader: ByteReader): Position => ({
  revision: readRevision(reader),
  sub: reader.varintUpTo(MAX_SUB, 'the number of a change'),
});

const writeLease = (writer: ByteWriter, { lease, ttlMs }: ImportedLease): ByteWriter =>
  writer.bigU64(BigInt.asUintN(64, lease)).varint(ttlMs);

const readLease = (reader: ByteReader): ImportedLease => ({
  lease: BigInt.asIntN(64, reader.bigU64()),
  ttlMs: reader.varintUpTo(MAX_LEASE_TTL_MS, 'the TTL'),
});

function writeSource(writer: ByteWriter, source: ImportSource): ByteWriter {
  writer.bigU64(source.clusterId).varint(source.revision).varint(source.compactRevision);
  return writer.varint(source.settledRevision).bool(source.enablesAuth);
}

function readSource(reader: ByteReader): ImportSource {
  const clusterId = reader.bigU64();
  const revision = readRevision(reader);
  const compactRevision = reader.varintUpTo(revision, 'the compacted revision');
  const settledRevision = reader.varintUpTo(compactRevision, 'the settled revision');
  return { clusterId, revision, compactRevision, settledRevision, enablesAuth: reader.bool() };
}

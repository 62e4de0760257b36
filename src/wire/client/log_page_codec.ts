/**
 * Committed log entries for a continuous backup: question and answer (docs/formats/tcp_protocol.md).
 *
 *     request := from:varint archived:varint maxBytes:varint waitMs:varint reader:string
 *     page    := clusterId:u64 node:varint members:varint firstIndex:varint previousTerm:varint appliedIndex:varint revision:varint timeMs:varint count:varint entry*
 *     entry   := term:varint kind:u8 data:byteString                                     indexes count on from `from`
 *
 * Invariant: reading throws KvError PROTOCOL for anything but the grammar.
 */
import { ENTRY_CONFIGURATION, type Entry, type EntryKind } from '../../raft/types.ts';
import { type ByteReader, type ByteWriter, malformed } from '../bytes/varint.ts';

const MIN_ENTRY_BYTES = 3;

export interface LogPageRequest {
  /** The first entry wanted. */
  readonly from: number;
  /** Entries up to this one are safe in the archive: nodes keep those after it for a while. */
  readonly archived: number;
  readonly maxBytes: number;
  /** How long to wait for an entry where there is none yet. */
  readonly waitMs: number;
  /** Tells archives apart: up to MAX_READER_LENGTH characters. */
  readonly reader: string;
}

export interface LogPage {
  readonly clusterId: string;
  /** Who answers, and how many members there are. */
  readonly node: number;
  readonly members: number;
  /** The first entry that the node still has. Above `from`: the log was cut, and no entries come. */
  readonly firstIndex: number;
  /** Of the entry before `from`; 0: the node does not know it. */
  readonly previousTerm: number;
  /** What the node has applied. Below `from` - 1: the cluster has fewer entries than the archive, and no entries come. */
  readonly appliedIndex: number;
  /** The store's revision after the last entry of the page, or after `from` - 1 where there are none; 0: the node does not know it. */
  readonly revision: number;
  /** Until this time, by the store's clock, there was no entry from `from` on in the whole cluster; 0: there is one. */
  readonly timeMs: number;
  readonly entries: readonly Entry[];
}

export const MAX_READER_LENGTH = 64;

export function writeLogPageRequest(writer: ByteWriter, request: LogPageRequest): void {
  const { from, archived, maxBytes, waitMs, reader } = request;
  writer.varint(from).varint(archived).varint(maxBytes).varint(waitMs).string(reader);
}

export function readLogPageRequest(reader: ByteReader): LogPageRequest {
  return {
    from: reader.varint(),
    archived: reader.varint(),
    maxBytes: reader.varint(),
    waitMs: reader.varint(),
    reader: reader.string(),
  };
}

export function writeLogPage(writer: ByteWriter, page: LogPage): void {
  writer.bigU64(BigInt(page.clusterId)).varint(page.node).varint(page.members).varint(page.firstIndex);
  writer.varint(page.previousTerm).varint(page.appliedIndex).varint(page.revision).varint(page.timeMs);
  writer.varint(page.entries.length);
  for (const { term, kind, data } of page.entries) writer.varint(term).u8(kind).byteString(data);
}

/** Entries are views of the reader's bytes. @param from as in the request */
export function readLogPage(reader: ByteReader, from: number): LogPage {
  const head = {
    clusterId: String(reader.bigU64()),
    node: reader.varint(),
    members: reader.varint(),
    firstIndex: reader.varint(),
    previousTerm: reader.varint(),
    appliedIndex: reader.varint(),
    revision: reader.varint(),
    timeMs: reader.varint(),
  };
  const entries: Entry[] = [];
  const count = reader.count(MIN_ENTRY_BYTES);
  for (let index = from; index < from + count; index++) {
    const term = reader.varint();
    const kind = reader.u8();
    if (kind > ENTRY_CONFIGURATION) throw malformed(`no entry has the kind ${kind}`);
    entries.push({ index, term, kind: kind as EntryKind, data: reader.byteString() });
  }
  return { ...head, entries };
}

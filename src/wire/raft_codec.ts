/**
 * Wire encoding of Raft messages. docs/internals/formats/peer_protocol.md also describes the enclosing
 * frames.
 *
 *     message   := version u8 (1), type u8, from varint, to varint, term varint, body
 *     body of
 *       1 preVoteRequest          lastIndex varint, lastTerm varint
 *       2 preVoteResponse         granted bool
 *       3 voteRequest             lastIndex varint, lastTerm varint, transfer bool
 *       4 voteResponse            granted bool
 *       5 appendRequest           prevIndex varint, prevTerm varint, commit varint, count varint,
 *                                 header[count], concatenated entry data
 *       6 appendResponse          rejected bool, index varint, hintIndex varint, hintTerm varint
 *       7 heartbeatRequest        commit varint, readRound varint
 *       8 heartbeatResponse       readRound varint
 *       9 readIndexRequest        context varint
 *      10 readIndexResponse       context varint, index varint
 *      11 snapshotChunkRequest    snapshot, offset varint, data (rest of the payload)
 *      12 snapshotChunkResponse   snapshotIndex varint, nextOffset varint
 *      13 timeoutNowRequest       (empty)
 *     header    := term varint, kind u8, dataBytes varint         (entry i has index prevIndex + 1 + i)
 *     snapshot  := index varint, term varint, sizeBytes varint, configuration
 *     configuration := ids voters, ids votersOutgoing, ids learners, count varint, member[count],
 *                  lastId varint
 *     ids       := count varint, id varint[count]
 *     member    := id varint, peerAddress string, clientAddress string
 *
 * Invariants:
 * - Entry and snapshot data is never copied. Encoding returns it as separate parts, and decoding returns
 *   views.
 * - The encoding is canonical.
 * - Decoding throws only KvError PROTOCOL or UNSUPPORTED_VERSION, and allocates memory in proportion to the
 *   payload size.
 */
import { KvError } from '../foundation/errors.ts';
import {
  type AppendRequest,
  type Configuration,
  ENTRY_CONFIGURATION,
  type Entry,
  type EntryKind,
  type Member,
  type Message,
  type NodeId,
  type SnapshotMeta,
} from '../raft/types.ts';
import { ByteReader, ByteWriter, malformed } from './bytes/varint.ts';

/** Encoding version. A node rejects messages of any other version. */
const RAFT_MESSAGE_VERSION = 1;

/** Wire numbers of the message types; never reused. */
export const TYPE_NUMBERS = {
  preVoteRequest: 1,
  preVoteResponse: 2,
  voteRequest: 3,
  voteResponse: 4,
  appendRequest: 5,
  appendResponse: 6,
  heartbeatRequest: 7,
  heartbeatResponse: 8,
  readIndexRequest: 9,
  readIndexResponse: 10,
  snapshotChunkRequest: 11,
  snapshotChunkResponse: 12,
  timeoutNowRequest: 13,
} as const satisfies Record<Message['type'], number>;

/** Initial header buffer size, large enough that small messages never grow it. */
const HEADER_BYTES = 64;
const ENTRY_HEADER_BYTES = 20;
const MIN_ENTRY_HEADER_BYTES = 3;
const MIN_MEMBER_BYTES = 3;
/** Maximum length of an ID or member list. Far above any real cluster size, yet cheap to allocate. */
const MAX_LIST_LENGTH = 4096;

/**
 * Encodes a message as buffers to send in order: the header, then any entry or snapshot data, which is not
 * copied.
 */
export function encodeMessage(message: Message): Uint8Array[] {
  const entryCount = message.type === 'appendRequest' ? message.entries.length : 0;
  const writer = new ByteWriter(HEADER_BYTES + entryCount * ENTRY_HEADER_BYTES);
  writer.u8(RAFT_MESSAGE_VERSION).u8(TYPE_NUMBERS[message.type]);
  writer.varint(message.from).varint(message.to).varint(message.term);
  switch (message.type) {
    case 'preVoteRequest':
      writer.varint(message.lastIndex).varint(message.lastTerm);
      break;
    case 'voteRequest':
      writer.varint(message.lastIndex).varint(message.lastTerm).bool(message.transfer);
      break;
    case 'preVoteResponse':
    case 'voteResponse':
      writer.bool(message.granted);
      break;
    case 'appendRequest':
      return encodeAppend(writer, message);
    case 'appendResponse':
      writer.bool(message.rejected).varint(message.index);
      writer.varint(message.hintIndex).varint(message.hintTerm);
      break;
    case 'heartbeatRequest':
      writer.varint(message.commit).varint(message.readRound);
      break;
    case 'heartbeatResponse':
      writer.varint(message.readRound);
      break;
    case 'readIndexRequest':
      writer.varint(message.context);
      break;
    case 'readIndexResponse':
      writer.varint(message.context).varint(message.index);
      break;
    case 'snapshotChunkRequest':
      putSnapshotMeta(writer, message.snapshot);
      writer.varint(message.offset);
      return message.data.length === 0 ? [writer.finish()] : [writer.finish(), message.data];
    case 'snapshotChunkResponse':
      writer.varint(message.snapshotIndex).varint(message.nextOffset);
      break;
    case 'timeoutNowRequest':
      break;
  }
  return [writer.finish()];
}

function encodeAppend(writer: ByteWriter, message: AppendRequest): Uint8Array[] {
  const entries = message.entries;
  writer.varint(message.prevIndex).varint(message.prevTerm).varint(message.commit).varint(entries.length);
  const parts: Uint8Array[] = new Array(1);
  for (let i = 0; i < entries.length; i++) {
    const entry = entries[i]!;
    if (entry.index !== message.prevIndex + 1 + i) {
      throw new KvError(
        'INTERNAL',
        `non-contiguous entry ${entry.index} in an append request with prevIndex ${message.prevIndex}`,
      );
    }
    writer.varint(entry.term).u8(entry.kind).varint(entry.data.length);
    if (entry.data.length > 0) parts.push(entry.data);
  }
  parts[0] = writer.finish();
  return parts;
}

/**
 * Decodes one message. Entry and chunk data are views into `payload`, so the caller must not modify it
 * afterwards.
 * @throws KvError PROTOCOL on malformed input, or UNSUPPORTED_VERSION for another encoding version.
 */
export function decodeMessage(payload: Uint8Array): Message {
  const reader = new ByteReader(payload);
  const version = reader.u8();
  if (version !== RAFT_MESSAGE_VERSION) {
    throw new KvError(
      'UNSUPPORTED_VERSION',
      `unsupported Raft message version ${version}; this node supports version ${RAFT_MESSAGE_VERSION}`,
    );
  }
  const type = reader.u8();
  const from = reader.varint();
  const to = reader.varint();
  const term = reader.varint();
  const message = decodeBody(reader, type, from, to, term);
  reader.expectEnd();
  return message;
}

function decodeBody(reader: ByteReader, type: number, from: NodeId, to: NodeId, term: number): Message {
  switch (type) {
    case TYPE_NUMBERS.appendRequest:
      return decodeAppend(reader, from, to, term);
    case TYPE_NUMBERS.appendResponse: {
      const rejected = reader.bool();
      const index = reader.varint();
      const hintIndex = reader.varint();
      return {
        type: 'appendResponse',
        from,
        to,
        term,
        rejected,
        index,
        hintIndex,
        hintTerm: reader.varint(),
      };
    }
    case TYPE_NUMBERS.heartbeatRequest: {
      const commit = reader.varint();
      return { type: 'heartbeatRequest', from, to, term, commit, readRound: reader.varint() };
    }
    case TYPE_NUMBERS.heartbeatResponse:
      return { type: 'heartbeatResponse', from, to, term, readRound: reader.varint() };
    case TYPE_NUMBERS.readIndexRequest:
      return { type: 'readIndexRequest', from, to, term, context: reader.varint() };
    case TYPE_NUMBERS.readIndexResponse: {
      const context = reader.varint();
      return { type: 'readIndexResponse', from, to, term, context, index: reader.varint() };
    }
    case TYPE_NUMBERS.preVoteRequest: {
      const lastIndex = reader.varint();
      return { type: 'preVoteRequest', from, to, term, lastIndex, lastTerm: reader.varint() };
    }
    case TYPE_NUMBERS.voteRequest: {
      const lastIndex = reader.varint();
      const lastTerm = reader.varint();
      return { type: 'voteRequest', from, to, term, lastIndex, lastTerm, transfer: reader.bool() };
    }
    case TYPE_NUMBERS.preVoteResponse:
      return { type: 'preVoteResponse', from, to, term, granted: reader.bool() };
    case TYPE_NUMBERS.voteResponse:
      return { type: 'voteResponse', from, to, term, granted: reader.bool() };
    case TYPE_NUMBERS.snapshotChunkRequest:
      return decodeSnapshotChunk(reader, from, to, term);
    case TYPE_NUMBERS.snapshotChunkResponse: {
      const snapshotIndex = reader.varint();
      return {
        type: 'snapshotChunkResponse',
        from,
        to,
        term,
        snapshotIndex,
        nextOffset: reader.varint(),
      };
    }
    case TYPE_NUMBERS.timeoutNowRequest:
      return { type: 'timeoutNowRequest', from, to, term };
    default:
      throw malformed(`unknown Raft message type ${type}`);
  }
}

function decodeAppend(reader: ByteReader, from: NodeId, to: NodeId, term: number): AppendRequest {
  const prevIndex = reader.varint();
  const prevTerm = reader.varint();
  const commit = reader.varint();
  const count = reader.count(MIN_ENTRY_HEADER_BYTES);
  if (prevIndex + count > Number.MAX_SAFE_INTEGER) throw malformed('entry index exceeds 2^53 - 1');
  const headersAt = reader.offset;
  // Entry data follows the last header. The first pass finds where it starts, and the second builds the
  // entries.
  let dataBytes = 0;
  for (let i = 0; i < count; i++) {
    if (reader.varint() > term) throw malformed(`entry term exceeds the message term ${term}`);
    if (reader.u8() > ENTRY_CONFIGURATION) throw malformed('unknown log entry kind');
    dataBytes += reader.varint();
  }
  if (dataBytes !== reader.remaining)
    throw malformed(`entry data length mismatch: expected ${dataBytes} bytes, got ${reader.remaining}`);
  let dataAt = reader.offset;
  reader.offset = headersAt;
  const bytes = reader.bytes;
  const entries: Entry[] = new Array(count);
  for (let i = 0; i < count; i++) {
    const entryTerm = reader.varint();
    const kind = entryKind(reader.u8());
    const length = reader.varint();
    entries[i] = {
      index: prevIndex + 1 + i,
      term: entryTerm,
      kind,
      data: bytes.subarray(dataAt, dataAt + length),
    };
    dataAt += length;
  }
  reader.offset = dataAt;
  return { type: 'appendRequest', from, to, term, prevIndex, prevTerm, commit, entries };
}

function entryKind(value: number): EntryKind {
  switch (value) {
    case 0:
    case 1:
    case 2:
      return value;
    default:
      throw malformed(`unknown log entry kind ${value}`);
  }
}

function decodeSnapshotChunk(reader: ByteReader, from: NodeId, to: NodeId, term: number): Message {
  const snapshot = readSnapshotMeta(reader);
  const offset = reader.varint();
  const data = reader.rest();
  if (offset + data.length > snapshot.sizeBytes)
    throw malformed(`snapshot chunk extends past the snapshot size of ${snapshot.sizeBytes} bytes`);
  return { type: 'snapshotChunkRequest', from, to, term, snapshot, offset, data };
}

function putSnapshotMeta(writer: ByteWriter, snapshot: SnapshotMeta): void {
  writer.varint(snapshot.index).varint(snapshot.term).varint(snapshot.sizeBytes);
  putConfiguration(writer, snapshot.configuration);
}

/** @throws KvError PROTOCOL */
function readSnapshotMeta(reader: ByteReader): SnapshotMeta {
  const index = reader.varint();
  const term = reader.varint();
  const sizeBytes = reader.varint();
  return { index, term, configuration: readConfiguration(reader), sizeBytes };
}

function putIds(writer: ByteWriter, ids: readonly NodeId[]): void {
  writer.varint(ids.length);
  for (const id of ids) writer.varint(id);
}

function readIds(reader: ByteReader): NodeId[] {
  const count = checkListLength(reader.count(1));
  const ids: NodeId[] = new Array(count);
  for (let i = 0; i < count; i++) ids[i] = reader.varint();
  return ids;
}

function checkListLength(count: number): number {
  if (count > MAX_LIST_LENGTH) throw malformed(`too many members: ${count}, the limit is ${MAX_LIST_LENGTH}`);
  return count;
}

function putConfiguration(writer: ByteWriter, configuration: Configuration): void {
  putIds(writer, configuration.voters);
  putIds(writer, configuration.votersOutgoing);
  putIds(writer, configuration.learners);
  writer.varint(configuration.members.length);
  for (const member of configuration.members)
    writer.varint(member.id).string(member.peerAddress).string(member.clientAddress);
  writer.varint(configuration.lastId);
}

function readConfiguration(reader: ByteReader): Configuration {
  const voters = readIds(reader);
  const votersOutgoing = readIds(reader);
  const learners = readIds(reader);
  const count = checkListLength(reader.count(MIN_MEMBER_BYTES));
  const members: Member[] = new Array(count);
  for (let i = 0; i < count; i++) {
    const id = reader.varint();
    const peerAddress = reader.string();
    members[i] = { id, peerAddress, clientAddress: reader.string() };
  }
  return { voters, votersOutgoing, learners, members, lastId: reader.varint() };
}

/**
 * Wire encoding of peer frames: Raft messages, and node-to-node requests and responses such as forwarded
 * writes and status queries.
 *
 *     payload  := 0 raftMessage (raft_codec.ts)
 *               | 1 id:varint operation:u8 [distance:varint] timeoutMs:varint body
 *               | 2 id:varint ok:u8(1) body
 *               | 2 id:varint ok:u8(0) error (error_codec.ts)
 *               | 3 address:string            the sender's peer address
 *               | 4 term:varint timeMs:u64    store time from that term's leader (term 0: a non-leader)
 *
 * Bodies:
 * - `PEER_WRITE`: an encoded command. The response is an encoded result.
 * - `PEER_TRACED_WRITE`: the same, with traceparent:string tracestate:string before the command.
 * - `PEER_SNAPSHOT_READ`: the response is raw snapshot data.
 * - `PEER_LEASE_RENEW`: count*lease:u64. The response is count*ttlMs:varint, with 0 for an unknown lease.
 * - All other bodies are UTF-8 JSON, since they are not on hot paths.
 */
import type { KvError } from '../foundation/errors.ts';
import { ByteReader, ByteWriter, malformed } from './bytes/varint.ts';
import { decodeError, encodeError } from './error_codec.ts';

export const FRAME_RAFT = 0;
export const FRAME_REQUEST = 1;
export const FRAME_RESPONSE = 2;
export const FRAME_INTRODUCTION = 3;
export const FRAME_TIME = 4;

export const PEER_WRITE = 1;
export const PEER_STATUS = 2;
export const PEER_MEMBERS = 3;
export const PEER_MEMBER_ADD = 4;
export const PEER_MEMBER_PROMOTE = 5;
export const PEER_MEMBER_REMOVE = 6;
export const PEER_MOVE_LEADER = 7;
/**
 * The leader notifies a member that its removal is committed. Replication to that member has stopped, so it
 * cannot learn this from the log.
 */
export const PEER_REMOVED = 8;
/**
 * Requests a snapshot that covers a given index, to repair a damaged store. `PEER_SNAPSHOT_READ` fetches its
 * data.
 */
export const PEER_SNAPSHOT = 9;
export const PEER_SNAPSHOT_READ = 10;
/** Requests the hash of the key space (node/calls/maintenance_service.ts). */
export const PEER_HASH = 11;
/** A batch of lease keep-alives. */
export const PEER_LEASE_RENEW = 12;
/** Changes a member's peer address. */
export const PEER_MEMBER_UPDATE = 13;
/** A `PEER_WRITE` with trace context. Sent only to nodes whose status advertises tracing. */
export const PEER_TRACED_WRITE = 14;
export type PeerOperation =
  | typeof PEER_WRITE
  | typeof PEER_STATUS
  | typeof PEER_MEMBERS
  | typeof PEER_MEMBER_ADD
  | typeof PEER_MEMBER_PROMOTE
  | typeof PEER_MEMBER_REMOVE
  | typeof PEER_MOVE_LEADER
  | typeof PEER_REMOVED
  | typeof PEER_SNAPSHOT
  | typeof PEER_SNAPSHOT_READ
  | typeof PEER_HASH
  | typeof PEER_LEASE_RENEW
  | typeof PEER_MEMBER_UPDATE
  | typeof PEER_TRACED_WRITE;

export const RAFT_PREFIX: Uint8Array = Uint8Array.of(FRAME_RAFT);

/** A flag in the byte of the operation. */
const HAS_DISTANCE = 0x80;

interface PeerRequest {
  readonly id: number;
  readonly operation: PeerOperation;
  /** Of a session's write, as its ticket has it (service/session_order.ts). Release 0.9.0 cannot read it. */
  readonly distance?: number | undefined;
  readonly timeoutMs: number;
  readonly body: Uint8Array;
}
type PeerResponse =
  | { readonly id: number; readonly ok: true; readonly body: Uint8Array }
  | { readonly id: number; readonly ok: false; readonly error: KvError };

/** Reused to encode the header of every request and response. */
const headerWriter = new ByteWriter();

export function encodeRequest({ id, operation, distance, timeoutMs, body }: PeerRequest): Uint8Array[] {
  headerWriter.reset().u8(FRAME_REQUEST).varint(id);
  if (distance === undefined) headerWriter.u8(operation);
  else headerWriter.u8(operation | HAS_DISTANCE).varint(distance);
  return [headerWriter.varint(timeoutMs).copy(), body];
}

export function encodeResponse(response: PeerResponse): Uint8Array[] {
  headerWriter.reset().u8(FRAME_RESPONSE).varint(response.id).bool(response.ok);
  if (response.ok) return [headerWriter.copy(), response.body];
  encodeError(headerWriter, response.error);
  return [headerWriter.finish()];
}

/** REQUIRES: the payload begins with FRAME_REQUEST. @throws KvError PROTOCOL */
export function decodeRequest(payload: Uint8Array): PeerRequest {
  const reader = new ByteReader(payload, 1);
  const id = reader.varint();
  const byte = reader.u8();
  const operation = operationOf(byte & ~HAS_DISTANCE);
  const distance = (byte & HAS_DISTANCE) === 0 ? undefined : reader.varint();
  const timeoutMs = reader.varint();
  return { id, operation, distance, timeoutMs, body: reader.rest() };
}

/** REQUIRES: the payload begins with FRAME_RESPONSE. @throws KvError PROTOCOL */
export function decodeResponse(payload: Uint8Array): PeerResponse {
  const reader = new ByteReader(payload, 1);
  const id = reader.varint();
  if (reader.bool()) return { id, ok: true, body: reader.rest() };
  const error = decodeError(reader);
  reader.expectEnd();
  return { id, ok: false, error };
}

function operationOf(number: number): PeerOperation {
  if (number >= PEER_WRITE && number <= PEER_TRACED_WRITE) return number as PeerOperation;
  throw malformed(`unknown peer operation ${number}`);
}

const utf8 = new TextDecoder('utf-8', { fatal: true });

export function encodeJson(value: unknown): Uint8Array {
  return new TextEncoder().encode(JSON.stringify(value));
}

/** @throws KvError PROTOCOL when the bytes are not JSON. */
export function decodeJson(bytes: Uint8Array): unknown {
  try {
    return JSON.parse(utf8.decode(bytes));
  } catch {
    throw malformed('invalid JSON');
  }
}

/** @param address HOST:PORT of the sender */
export function encodeIntroduction(address: string): Uint8Array {
  return new ByteWriter(64).u8(FRAME_INTRODUCTION).string(address).finish();
}

/**
 * Returns the sender's address without validating it.
 * @throws KvError PROTOCOL
 */
export function decodeIntroduction(payload: Uint8Array): string {
  const reader = new ByteReader(payload);
  if (reader.u8() !== FRAME_INTRODUCTION) throw malformed('expected an introduction frame');
  const address = reader.string();
  reader.expectEnd();
  return address;
}

/** The store's clock, as sent to other nodes. */
interface StoreTime {
  /** The sender's term if it is the leader, otherwise 0. */
  readonly term: number;
  readonly timeMs: number;
}

export function encodeStoreTime({ term, timeMs }: StoreTime): Uint8Array {
  return new ByteWriter(32).u8(FRAME_TIME).varint(term).u64(timeMs).finish();
}

/** @throws KvError PROTOCOL */
export function decodeStoreTime(payload: Uint8Array): StoreTime {
  const reader = new ByteReader(payload);
  if (reader.u8() !== FRAME_TIME) throw malformed('expected a store time frame');
  const term = reader.varint();
  const timeMs = reader.u64();
  reader.expectEnd();
  return { term, timeMs };
}

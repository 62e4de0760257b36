/**
 * Handshake and frame kinds of the peer protocol (docs/internals/formats/peer_protocol.md).
 *
 *     payload := kind u8, body
 *     1 hello    magic "KVPR", version u8, clusterId u64, from varint, to varint    dialer's first frame
 *     2 welcome  magic "KVPR", version u8, clusterId u64, id varint                 acceptor's response
 *     3 refusal  code u16, message string    replaces hello or welcome; the sender then closes
 *     4 ping     (empty)
 *     5 pong     (empty)
 *     6 data     opaque payload              dialer to acceptor only
 *     7 renew    (empty)                     from the acceptor: asks the dialer to reconnect
 *                                            from the dialer: last frame; a new connection takes over
 *
 * The refusal, and the hello up to its version field, never change layout. That lets nodes report a version
 * mismatch to each other.
 */
import { type ErrorCode, errorCodeOf, errorNumber, KvError } from '../src/foundation/errors.ts';
import type { NodeId } from '../src/raft/types.ts';
import { ByteReader, ByteWriter } from '../src/wire/bytes/varint.ts';

/** IDs from this value up are never assigned to members, so the probed node sees an unknown peer. */
export const FIRST_PROBE_ID = 2 ** 52;

const PEER_PROTOCOL_VERSION = 1;
/** Maximum frame size before the handshake completes. */
export const MAX_HANDSHAKE_BYTES = 512;

const KIND_HELLO = 1;
export const KIND_WELCOME = 2;
export const KIND_REFUSAL = 3;
export const KIND_PING = 4;
export const KIND_PONG = 5;
export const KIND_DATA = 6;
/** Sent only over TLS, because releases without TLS do not support this kind. */
export const KIND_RENEW = 7;

/** Leaves space for the refusal's other fields, and for U+FFFD if truncation splits a character. */
const MAX_REFUSAL_TEXT_BYTES = MAX_HANDSHAKE_BYTES - 16;

const MAGIC = 0x5250564b; // "KVPR" read as u32le

export interface Hello {
  readonly version: number;
  readonly clusterId: bigint;
  readonly from: NodeId;
  readonly to: NodeId;
}

export interface Welcome {
  readonly version: number;
  readonly clusterId: bigint;
  readonly id: NodeId;
}

export interface Refusal {
  readonly code: ErrorCode;
  readonly message: string;
}

export function encodeHello(clusterId: bigint, from: NodeId, to: NodeId): Uint8Array {
  return preamble(KIND_HELLO).bigU64(clusterId).varint(from).varint(to).finish();
}

export function encodeWelcome(clusterId: bigint, id: NodeId): Uint8Array {
  return preamble(KIND_WELCOME).bigU64(clusterId).varint(id).finish();
}

export function encodeRefusal(code: ErrorCode, message: string): Uint8Array {
  const text = Buffer.from(message).subarray(0, MAX_REFUSAL_TEXT_BYTES).toString();
  return new ByteWriter().u8(KIND_REFUSAL).u16(errorNumber(code)).string(text).finish();
}

/**
 * @throws KvError PROTOCOL if the payload is not a hello, or UNSUPPORTED_VERSION for another protocol
 * version.
 */
export function decodeHello(payload: Uint8Array): Hello {
  const reader = new ByteReader(payload);
  const version = readPreamble(reader, KIND_HELLO);
  const clusterId = reader.bigU64();
  const from = reader.varint();
  const hello = { version, clusterId, from, to: reader.varint() };
  reader.expectEnd();
  return hello;
}

/**
 * Decodes the acceptor's response: a welcome or a refusal.
 * @throws KvError PROTOCOL if it is neither, or UNSUPPORTED_VERSION for another protocol version.
 */
export function decodeWelcome(payload: Uint8Array): Welcome | Refusal {
  const reader = new ByteReader(payload);
  if (payload[0] === KIND_REFUSAL) {
    reader.u8();
    const code = errorCodeOf(reader.u16());
    return { code, message: reader.string() };
  }
  const version = readPreamble(reader, KIND_WELCOME);
  const clusterId = reader.bigU64();
  const welcome = { version, clusterId, id: reader.varint() };
  reader.expectEnd();
  return welcome;
}

/**
 * Validates a hello against this node's cluster and ID. Returns a refusal, or undefined if it is acceptable.
 */
export function checkHello(hello: Hello, clusterId: bigint, id: NodeId): Refusal | undefined {
  if (hello.clusterId !== clusterId)
    return {
      code: 'CLUSTER_MISMATCH',
      message: `cluster ID mismatch: this node belongs to cluster ${clusterId}`,
    };
  if (hello.to !== id)
    return { code: 'MEMBER_NOT_FOUND', message: `node ID mismatch: this is node ${id}, not ${hello.to}` };
  if (hello.from === id || hello.from === 0)
    return {
      code: 'MEMBER_EXISTS',
      message: `invalid peer ID ${hello.from}: must differ from 0 and from this node's ID`,
    };
  return undefined;
}

function preamble(kind: number): ByteWriter {
  return new ByteWriter(40).u8(kind).u32(MAGIC).u8(PEER_PROTOCOL_VERSION);
}

function readPreamble(reader: ByteReader, kind: number): number {
  if (reader.u8() !== kind || reader.u32() !== MAGIC)
    throw new KvError('PROTOCOL', 'invalid handshake: not the Kvorum peer protocol');
  const version = reader.u8();
  if (version !== PEER_PROTOCOL_VERSION) {
    throw new KvError(
      'UNSUPPORTED_VERSION',
      `unsupported peer protocol version ${version}; this node supports version ${PEER_PROTOCOL_VERSION}`,
    );
  }
  return version;
}

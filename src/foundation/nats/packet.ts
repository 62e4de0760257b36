/**
 * Packet codec for byte streams over a message bus. See docs/reference/nats_protocol.md for the
 * protocol.
 *
 *     packet := kind:u8 stream:u48le body
 *       1 open    version:u8 window:u32le      opens a stream, with the dialer's receive window
 *       2 opened  window:u32le                 accepts it, with the acceptor's receive window
 *       3 data    at:u48le bytes               `at` is the byte offset in this direction
 *       4 taken   upTo:u48le                   total bytes that the receiver has consumed
 *       5 end     at:u48le                     the sender's data ends at this offset
 *       6 reset   reason:utf8                  closes both directions; an empty reason is a clean close
 */
import { KvError } from '../errors.ts';

export const STREAM_VERSION = 1;
export const ID_BYTES = 6;

export const OPEN = 1;
export const OPENED = 2;
export const DATA = 3;
export const TAKEN = 4;
export const END = 5;
export const RESET = 6;

const OFFSET_BYTES = 6;
const BODY_OFFSET = 1 + ID_BYTES;
/** Offset of the payload in a data packet. */
export const DATA_HEADER_BYTES = BODY_OFFSET + OFFSET_BYTES;
const MAX_REASON_BYTES = 256;

export type Packet =
  | { readonly kind: typeof OPEN; readonly version: number; readonly windowBytes: number }
  | { readonly kind: typeof OPENED; readonly windowBytes: number }
  | { readonly kind: typeof DATA; readonly at: number; readonly bytes: Uint8Array }
  | { readonly kind: typeof TAKEN | typeof END; readonly at: number }
  | { readonly kind: typeof RESET; readonly reason: string };

/**
 * Returns a packet's stream ID.
 * @throws KvError PROTOCOL if the packet is too short
 */
export function streamIdOf(packet: Uint8Array): number {
  if (packet.length < BODY_OFFSET) throw malformed(packet);
  return viewOf(packet).readUIntLE(1, ID_BYTES);
}

/** No stream has this ID. Its packets are about the cluster's name (server/nats_name/claims.ts). */
export const CLAIM_STREAM = 0;

export const isClaimPacket = (packet: Uint8Array): boolean =>
  packet.length >= BODY_OFFSET && streamIdOf(packet) === CLAIM_STREAM;

/** @throws KvError PROTOCOL */
export function decodePacket(packet: Uint8Array): Packet {
  const view = viewOf(packet);
  const kind = packet[0];
  const bodyBytes = packet.length - BODY_OFFSET;
  switch (kind) {
    case OPEN:
      if (bodyBytes < 5) break;
      return { kind, version: view[BODY_OFFSET]!, windowBytes: view.readUInt32LE(BODY_OFFSET + 1) };
    case OPENED:
      if (bodyBytes < 4) break;
      return { kind, windowBytes: view.readUInt32LE(BODY_OFFSET) };
    case DATA:
      if (bodyBytes <= OFFSET_BYTES) break;
      return {
        kind,
        at: view.readUIntLE(BODY_OFFSET, OFFSET_BYTES),
        bytes: packet.subarray(DATA_HEADER_BYTES),
      };
    case TAKEN:
    case END:
      if (bodyBytes !== OFFSET_BYTES) break;
      return { kind, at: view.readUIntLE(BODY_OFFSET, OFFSET_BYTES) };
    case RESET:
      return { kind, reason: view.toString('utf8', BODY_OFFSET, BODY_OFFSET + MAX_REASON_BYTES) };
  }
  throw malformed(packet);
}

export function encodeOpen(stream: number, windowBytes: number): Buffer {
  const packet = allocPacket(OPEN, stream, 5);
  packet[BODY_OFFSET] = STREAM_VERSION;
  packet.writeUInt32LE(windowBytes, BODY_OFFSET + 1);
  return packet;
}

export function encodeOpened(stream: number, windowBytes: number): Buffer {
  const packet = allocPacket(OPENED, stream, 4);
  packet.writeUInt32LE(windowBytes, BODY_OFFSET);
  return packet;
}

/** Allocates a data packet. The caller writes `sizeBytes` of payload at offset `DATA_HEADER_BYTES`. */
export function allocDataPacket(stream: number, at: number, sizeBytes: number): Buffer {
  const packet = allocPacket(DATA, stream, OFFSET_BYTES + sizeBytes);
  packet.writeUIntLE(at, BODY_OFFSET, OFFSET_BYTES);
  return packet;
}

export function encodeOffset(kind: typeof TAKEN | typeof END, stream: number, at: number): Buffer {
  const packet = allocPacket(kind, stream, OFFSET_BYTES);
  packet.writeUIntLE(at, BODY_OFFSET, OFFSET_BYTES);
  return packet;
}

export function encodeReset(stream: number, reason: string): Buffer {
  const text = Buffer.from(reason).subarray(0, MAX_REASON_BYTES);
  const packet = allocPacket(RESET, stream, text.length);
  packet.set(text, BODY_OFFSET);
  return packet;
}

function allocPacket(kind: number, stream: number, bodyBytes: number): Buffer {
  const packet = Buffer.allocUnsafe(BODY_OFFSET + bodyBytes);
  packet[0] = kind;
  packet.writeUIntLE(stream, 1, ID_BYTES);
  return packet;
}

const viewOf = (bytes: Uint8Array): Buffer => Buffer.from(bytes.buffer, bytes.byteOffset, bytes.length);

function malformed(packet: Uint8Array): KvError {
  return new KvError('PROTOCOL', `invalid stream packet: kind ${packet[0]}, ${packet.length} bytes`);
}

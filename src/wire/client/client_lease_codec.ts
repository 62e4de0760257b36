/**
 * Wire encoding of lease requests and responses (docs/reference/binary_protocol.md). Each request
 * follows its frame's timeout field. Grants and revokes are sent as session commands instead, so that retries
 * are deduplicated.
 *
 *     keepAlive   := lease:u64              response: revision:varint ttlMs:varint
 *     timeToLive  := lease:u64 keys:bool    response: revision:varint lease:u64 ttlMs:varint
 *                                                     left:varint count*key:bytes
 *     leases      := -                      response: revision:varint count*lease:u64
 *
 * `left` is the remaining time in milliseconds plus one, or 0 if the lease does not exist. Decoders throw
 * KvError PROTOCOL on malformed input.
 */

import type { ByteReader, ByteWriter } from '../bytes/varint.ts';
import { readLease, readLeaseIds, writeLeaseIds } from '../commands/lease_codec.ts';
import type {
  LeaseKeepAliveResponse,
  LeasesResponse,
  LeaseTimeToLiveResponse,
} from '../messages/messages.ts';

export function writeLease(writer: ByteWriter, lease: bigint): ByteWriter {
  return writer.bigU64(BigInt.asUintN(64, lease));
}

export function writeKeepAliveResponse(
  writer: ByteWriter,
  { revision, ttlMs }: LeaseKeepAliveResponse,
): void {
  writer.varint(revision).varint(ttlMs);
}

export function readKeepAliveResponse(reader: ByteReader): LeaseKeepAliveResponse {
  return { revision: reader.varint(), ttlMs: reader.varint() };
}

export function writeTimeToLive(writer: ByteWriter, response: LeaseTimeToLiveResponse): void {
  const { revision, lease, ttlMs, remainingMs, keys } = response;
  writeLease(writer.varint(revision), lease).varint(ttlMs);
  writer.varint(Math.floor(remainingMs) + 1).varint(keys.length);
  for (const key of keys) writer.byteString(key);
}

/** The returned keys are copied from the input. */
export function readTimeToLive(reader: ByteReader): LeaseTimeToLiveResponse {
  const revision = reader.varint();
  const lease = readLease(reader);
  const ttlMs = reader.varint();
  const remainingMs = reader.varint() - 1;
  const keys: Uint8Array[] = [];
  for (let left = reader.count(1); left > 0; left--) keys.push(new Uint8Array(reader.byteString()));
  return { revision, lease, ttlMs, remainingMs, keys };
}

export function writeLeases(writer: ByteWriter, { revision, leases }: LeasesResponse): void {
  writeLeaseIds(writer.varint(revision), leases);
}

export function readLeases(reader: ByteReader): LeasesResponse {
  return { revision: reader.varint(), leases: readLeaseIds(reader) };
}

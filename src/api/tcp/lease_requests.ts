/** Handles the TCP door's lease keep-alives and queries. Grants and revokes use WRITE. */

import type { CallOptions, Service } from '../../service/service.ts';
import type { ByteReader, ByteWriter } from '../../wire/bytes/varint.ts';
import { OPCODE } from '../../wire/client/client_frames.ts';
import {
  writeKeepAliveResponse,
  writeLeases,
  writeTimeToLive,
} from '../../wire/client/client_lease_codec.ts';
import { readLease } from '../../wire/commands/lease_codec.ts';

export const isLeaseOpcode = (opcode: number): boolean =>
  opcode >= OPCODE.LEASE_KEEP_ALIVE && opcode <= OPCODE.LEASES;

/**
 * Like `handleAdmin`, with `reader` positioned after the timeout field.
 * @throws KvError PROTOCOL for a malformed payload
 */
export async function handleLease(
  { leases }: Service,
  opcode: number,
  reader: ByteReader,
  call: CallOptions,
): Promise<(out: ByteWriter) => void> {
  switch (opcode) {
    case OPCODE.LEASE_KEEP_ALIVE: {
      const lease = readLease(reader);
      reader.expectEnd();
      const renewed = await leases.keepAlive(lease, call);
      return (out) => writeKeepAliveResponse(out, renewed);
    }
    case OPCODE.LEASE_TIME_TO_LIVE: {
      const lease = readLease(reader);
      const withKeys = reader.bool();
      reader.expectEnd();
      const found = await leases.timeToLive(lease, withKeys, call);
      return (out) => writeTimeToLive(out, found);
    }
    default: {
      reader.expectEnd();
      const found = await leases.list(call);
      return (out) => writeLeases(out, found);
    }
  }
}

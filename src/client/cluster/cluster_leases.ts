/**
 * Sends lease requests to a cluster. All are safe to retry, because a duplicate keep-alive only renews the
 * lease again.
 */

import type { ByteReader, ByteWriter } from '../../wire/bytes/varint.ts';
import { OPCODE } from '../../wire/client/client_frames.ts';
import {
  readKeepAliveResponse,
  readLeases,
  readTimeToLive,
  writeLease,
} from '../../wire/client/client_lease_codec.ts';
import type {
  LeaseKeepAliveResponse,
  LeasesResponse,
  LeaseTimeToLiveResponse,
} from '../../wire/messages/messages.ts';
import type { ChannelOptions, LeaseCalls } from '../types/channel.ts';
import type { CallRequest } from './call.ts';
import type { ClusterClient } from './cluster_client.ts';
import { plainCall } from './plain_call.ts';

export class ClusterLeases implements LeaseCalls {
  readonly #cluster: ClusterClient;

  constructor(cluster: ClusterClient) {
    this.#cluster = cluster;
  }

  keepAlive(lease: bigint, options: ChannelOptions): Promise<LeaseKeepAliveResponse> {
    const write = (writer: ByteWriter): void => void writeLease(writer, lease);
    return this.#cluster.call(leaseCall(OPCODE.LEASE_KEEP_ALIVE, write, readKeepAliveResponse), options);
  }
  timeToLive(lease: bigint, withKeys: boolean, options: ChannelOptions): Promise<LeaseTimeToLiveResponse> {
    const write = (writer: ByteWriter): void => void writeLease(writer, lease).bool(withKeys);
    return this.#cluster.call(leaseCall(OPCODE.LEASE_TIME_TO_LIVE, write, readTimeToLive), options);
  }
  list(options: ChannelOptions): Promise<LeasesResponse> {
    return this.#cluster.call(
      leaseCall(OPCODE.LEASES, () => undefined, readLeases),
      options,
    );
  }
}

/** Lease calls prefer the leader, which has the most accurate store time and batches keep-alives. */
function leaseCall<T>(
  opcode: number,
  write: (writer: ByteWriter) => void,
  read: (reader: ByteReader) => T,
): CallRequest<T> {
  return plainCall({ opcode, write, read, preferLeader: true });
}

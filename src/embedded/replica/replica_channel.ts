/**
 * Implements `Channel` for a replica: reads and watches use the local copy, and all else goes to the cluster.
 *
 * Invariants:
 * - A write is applied once, because it goes through a session.
 * - Once a write has returned, every read at every level sees it.
 */

import { LocalReadChannel } from '../../api/service_channel.ts';
import type { ClusterClient } from '../../client/cluster/cluster_client.ts';
import { TcpChannel } from '../../client/cluster/tcp_channel.ts';
import { withSessions } from '../../client/retries/session_channel.ts';
import type { CallByName, Channel, ChannelOptions } from '../../client/types/channel.ts';
import type { StoreSnapshot } from '../../client/types/maintenance_types.ts';
import type { SeenRevisions } from '../../client/types/seen_revisions.ts';
import type { MaybePromise } from '../../foundation/record.ts';
import type { CommandResult } from '../../kv/model/command.ts';
import type {
  GetRequest,
  GetResponse,
  RangeRequest,
  RangeResponse,
  ReadLevel,
  ScanPageRequest,
  ScanPageResponse,
} from '../../wire/messages/messages.ts';
import type { ApplicationReplica } from './application_replica.ts';

export class ReplicaChannel extends LocalReadChannel implements Channel {
  readonly getsValueAtAnyLevel = true;
  readonly seen: SeenRevisions;
  readonly #replica: ApplicationReplica;
  readonly #remote: Channel;
  #remoteCalls = 0;

  constructor(replica: ApplicationReplica, cluster: ClusterClient, maxSessionResults: number) {
    const { ports, timeoutMs } = cluster;
    const remote = withSessions(new TcpChannel(cluster), { ports, timeoutMs, maxSessionResults });
    super(replica, { timers: ports.timers, stop: () => replica.close().finally(() => remote.close()) });
    this.seen = replica.seen;
    this.#replica = replica;
    this.#remote = remote;
  }

  readonly endSession = async (): Promise<void> => this.#remote.endSession?.();

  readonly call: CallByName = (name, args, options) =>
    this.#counted(() => this.#remote.call!(name, args, options));

  write(command: Uint8Array, options: ChannelOptions): Promise<CommandResult> {
    // The client may keep the bytes for longer than the caller does.
    const kept = new Uint8Array(command);
    return this.#counted(async () => {
      const result = await this.#remote.write(kept, options);
      await this.#replica.sawWrite(result.revision);
      return result;
    });
  }

  getValue(storedKey: Uint8Array, level: ReadLevel): MaybePromise<Uint8Array | undefined> {
    return this.#replica.getValue(storedKey, level);
  }

  // Only the nodes have the store's clock, so they serve the reads by time.

  override get(request: GetRequest, options: ChannelOptions): MaybePromise<GetResponse> {
    if (request.atTimeMs === undefined) return super.get(request, options);
    return this.#counted(() => this.#remote.get(request, options));
  }

  override scan(request: ScanPageRequest, options: ChannelOptions): MaybePromise<ScanPageResponse> {
    if (request.atTimeMs === undefined) return super.scan(request, options);
    return this.#counted(() => this.#remote.scan(request, options));
  }

  override range(request: RangeRequest, options: ChannelOptions): Promise<RangeResponse> {
    if (request.atTimeMs === undefined) return super.range(request, options);
    return this.#counted(() => this.#remote.range(request, options));
  }

  snapshot(options: ChannelOptions): Promise<StoreSnapshot> {
    return this.#counted(() => this.#remote.snapshot!(options));
  }

  startRevision(): number {
    return this.#replica.revision;
  }

  override get busy(): boolean {
    return super.busy || this.#remoteCalls > 0 || this.#replica.copy.waiters.pending;
  }

  async #counted<T>(call: () => MaybePromise<T>): Promise<T> {
    this.#remoteCalls++;
    try {
      return await call();
    } finally {
      this.#remoteCalls--;
    }
  }
}

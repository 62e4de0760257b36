/**
 * A client store whose channel records details that the store API hides: the revision of each response, and
 * the session and sequence number of each write.
 */

import { ClusterClient } from '../../../src/client/cluster/cluster_client.ts';
import { TcpChannel } from '../../../src/client/cluster/tcp_channel.ts';
import { createStore } from '../../../src/client/store.ts';
import type { Channel, ChannelOptions } from '../../../src/client/types/channel.ts';
import type { Store } from '../../../src/client/types/store_types.ts';
import { realPorts } from '../../../src/foundation/real_ports.ts';
import type { CommandResult } from '../../../src/kv/model/command.ts';
import { decodeCommand } from '../../../src/wire/commands/command_codec.ts';
import type {
  GetRequest,
  GetResponse,
  RangeRequest,
  RangeResponse,
  ScanPageRequest,
  ScanPageResponse,
} from '../../../src/wire/messages/messages.ts';

/** The protocol-level details of one store call. */
export interface CallTrace {
  revision: number;
  readonly writeIds: string[];
}

const CONNECT_TIMEOUT_MS = 20_000;

export class RecordedStore {
  readonly store: Store;
  readonly channel: Channel;
  readonly #tracingChannel: TracingChannel;

  private constructor(store: Store, channel: TracingChannel) {
    this.store = store;
    this.channel = channel;
    this.#tracingChannel = channel;
  }

  static async connect(
    endpoints: readonly string[],
    name: string,
    timeoutMs: number,
  ): Promise<RecordedStore> {
    const ports = realPorts();
    const cluster = new ClusterClient({ endpoints, ports, timeoutMs, name });
    try {
      const { limits } = await cluster.firstWelcome(ports.clock.monotonicMs() + CONNECT_TIMEOUT_MS);
      const channel = new TracingChannel(new TcpChannel(cluster));
      const { maxSessionResults } = limits;
      return new RecordedStore(
        createStore({ channel, limits, ports, maxSessionResults, timeoutMs }),
        channel,
      );
    } catch (error) {
      cluster.close();
      throw error;
    }
  }

  /**
   * Runs one store call and records its details. Calls must not overlap, or the details are attributed to the
   * wrong call.
   */
  async call<T>(run: (store: Store, trace: CallTrace) => Promise<T>): Promise<T> {
    const trace: CallTrace = { revision: 0, writeIds: [] };
    this.#tracingChannel.trace = trace;
    return run(this.store, trace);
  }
}

class TracingChannel implements Channel {
  readonly needsSession = true;
  readonly #channel: TcpChannel;
  trace: CallTrace = { revision: 0, writeIds: [] };

  constructor(channel: TcpChannel) {
    this.#channel = channel;
  }

  async write(command: Uint8Array, options: ChannelOptions): Promise<CommandResult> {
    const { trace } = this;
    const decoded = decodeCommand(command);
    if ('id' in decoded) trace.writeIds.push(`${decoded.id.session}/${decoded.id.sequence}`);
    const result = await this.#channel.write(command, options);
    if ('revision' in result) trace.revision = result.revision;
    return result;
  }

  async get(request: GetRequest, options: ChannelOptions): Promise<GetResponse> {
    const { trace } = this;
    const response = await this.#channel.get(request, options);
    trace.revision = response.revision;
    return response;
  }

  scan(request: ScanPageRequest, options: ChannelOptions): Promise<ScanPageResponse> {
    return this.#channel.scan(request, options);
  }

  range(request: RangeRequest, options: ChannelOptions): Promise<RangeResponse> {
    return this.#channel.range(request, options);
  }

  watch(
    request: Parameters<TcpChannel['watch']>[0],
    options: ChannelOptions,
  ): ReturnType<TcpChannel['watch']> {
    return this.#channel.watch(request, options);
  }

  close(): Promise<void> {
    return this.#channel.close();
  }
}

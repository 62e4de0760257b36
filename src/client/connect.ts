/** Opens a store over a cluster. */
import type { NatsOptions } from '../nats/nats_options.ts';
import type { Tracer } from '../observability/tracing/tracer.ts';
import type { Ports } from '../ports.ts';
import type { TlsOptions } from '../tls/tls_options.ts';
import { ClusterClient, type ClusterClientOptions, DEFAULT_TIMEOUT_MS } from './cluster/cluster_client.ts';
import { TcpChannel } from './cluster/tcp_channel.ts';
import { CONNECT_OPTIONS } from './requests/option_names.ts';
import { createStore } from './store.ts';
import { tracedChannel } from './traced_channel.ts';
import type { Store } from './types/store_types.ts';

/** A cluster behind NATS servers: HOST:PORT or URL of some of them, and how to show who one is there. */
export interface NatsConnectOptions extends NatsOptions {
  /** Its name in subjects: the setting `nats.cluster` of its nodes. Default: main. */
  readonly cluster?: string | undefined;
}

export interface ConnectOptions {
  /** HOST:PORT of some nodes, perhaps after https://; the others are learned from them. */
  readonly endpoints?: readonly string[] | undefined;
  /** In place of `endpoints`: reaches the nodes over NATS servers. Such a store keeps its process alive until it is closed. */
  readonly nats?: NatsConnectOptions | undefined;
  /** Connects over TLS; `true`: the authorities of Node.js are trusted. Endpoints with https:// imply it. */
  readonly tls?: boolean | TlsOptions | undefined;
  /** For connecting, and for each call that names none. Default 5 seconds. */
  readonly timeoutMs?: number | undefined;
  /** Who to be, where rights are enforced. With `password`. */
  readonly user?: string | undefined;
  readonly password?: string | undefined;
  /** In place of user and password: a token of a node, or of an outside issuer. A function is asked for one whenever a connection begins, and before its token ends. */
  readonly token?: string | (() => string | Promise<string>) | undefined;
  /** Shown in the nodes' logs. */
  readonly name?: string | undefined;
  /** Tells a tracing library of every call, and the nodes of its span: `tracing()` of kvorum/otel. */
  readonly tracer?: Tracer | undefined;
}

/**
 * Connects to a cluster: resolves once one of the nodes has greeted.
 * @throws KvError UNAVAILABLE that says of each endpoint why it failed; CLUSTER_MISMATCH, UNSUPPORTED_VERSION, INVALID_ARGUMENT, AUTH_FAILED.
 */
export async function connectWith(
  options: ConnectOptions,
  ports: Ports,
  way: Pick<ClusterClientOptions, 'background' | 'dial' | 'addressOf' | 'onClose'> = {},
): Promise<Store> {
  CONNECT_OPTIONS.check(options);
  const timeoutMs = options.timeoutMs ?? DEFAULT_TIMEOUT_MS;
  const { endpoints = [], name, user, password, token, tracer } = options;
  const cluster = new ClusterClient({ endpoints, ports, ...way, timeoutMs, name, user, password, token });
  try {
    const { limits } = await cluster.firstGreeting(ports.clock.monotonicMs() + timeoutMs);
    return createStore({
      channel: tracedChannel(new TcpChannel(cluster), tracer),
      limits,
      ports,
      maxSessionResults: limits.maxSessionResults,
      timeoutMs,
    });
  } catch (error) {
    cluster.close();
    throw error;
  }
}

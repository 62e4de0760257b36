/** Kvorum's own client, for connections that end without a goodbye. */
import { ClusterClient } from '../../../../src/client/cluster/cluster_client.ts';
import { TcpChannel } from '../../../../src/client/cluster/tcp_channel.ts';
import { createStore } from '../../../../src/client/store.ts';
import type { CallByName } from '../../../../src/client/types/channel.ts';
import type { Store } from '../../../../src/client/types/store_types.ts';
import { ANY_NODE, addressOfNode, natsDialer } from '../../../../src/foundation/nats/client_dial.ts';
import { NatsBus } from '../../../../src/foundation/nats/nats_bus.ts';
import { realPorts } from '../../../../src/foundation/real_ports.ts';
import { dialTcpUnref } from '../../../../src/foundation/streams/net_streams.ts';

/** The default timeout of a call. A round can last longer, because it continues while memory grows. */
export const TIMEOUT_MS = 60_000;

const ports = realPorts();

export interface Destination {
  readonly endpoint: string;
  readonly nats: string;
  readonly token: string | undefined;
  /** Of a store's calls. Default: `TIMEOUT_MS`. */
  readonly timeoutMs?: number;
  /** Breaks the connection, as the end of a client's process does. */
  readonly signal: AbortSignal;
  /** Gets the write sessions that the connection opens, which outlive it. */
  readonly sessions: { add(session: number): unknown };
}

export interface StoreClient {
  readonly store: Store;
  readonly call: CallByName;
  readonly cluster: ClusterClient;
}

export function onAbort(signal: AbortSignal, close: () => unknown): void {
  if (signal.aborted) close();
  else signal.addEventListener('abort', close);
}

/** As `connect`, but it can end without a goodbye, and reads from the node that it was given. */
export async function openStore(target: Destination, overNats = false): Promise<StoreClient> {
  const { token, signal, sessions, timeoutMs = TIMEOUT_MS } = target;
  const bus = overNats ? new NatsBus({ servers: [target.nats], name: 'load', ports }) : undefined;
  const dialer = bus && natsDialer(bus, 'main', ports, '_INBOX');
  const route = dialer
    ? { endpoints: [ANY_NODE], dial: dialer.dial, addressOf: ({ id }: { id: number }) => addressOfNode(id) }
    : { endpoints: [target.endpoint], dial: dialTcpUnref };
  const cluster = new ClusterClient({ ...route, ports, token, timeoutMs });
  onAbort(signal, () => {
    cluster.close();
    dialer?.close();
    return bus?.close();
  });
  const { limits } = await cluster.firstWelcome(ports.clock.monotonicMs() + TIMEOUT_MS);
  const channel = new TcpChannel(cluster, 'nearest');
  const write = channel.write.bind(channel);
  channel.write = async (command, options) => {
    const result = await write(command, options);
    if (result.type === 'session') sessions.add(result.session);
    return result;
  };
  const { maxSessionResults } = limits;
  const store = createStore({ channel, limits, ports, maxSessionResults, timeoutMs });
  return { store, cluster, call: (name, args, options) => channel.call(name, args, options) };
}

/** Uses the types that release 0.6.0 added. It is compiled, and never run. */
import { connect as dial } from 'node:net';
import {
  type NotReached,
  type OpenOptions,
  type open,
  type PeerListener,
  type PeerTransport,
  type ReclaimOptions,
  type ReclaimProgress,
  type ReclaimResult,
  type Server,
  type ServerOptions,
  type Store,
  startServer,
  startTestCluster,
  type TestCluster,
  type TestClusterOptions,
  type TestConnectOptions,
} from 'kvorum';
import { collection } from 'kvorum/collections';
import { queue } from 'kvorum/queue';
import {
  type ConformanceCase,
  type ConformanceOptions,
  type InMemoryNetwork,
  memoryNetwork,
  type NatsTransportOptions,
  natsTransport,
  type TransportFactory,
  tcpTransport,
  transportConformance,
} from 'kvorum/transports';
import { z } from 'zod';

declare const store: Store;

// Wrappers take their types from the functions.
export const opening = (options: Parameters<typeof open>[0]): OpenOptions => options;
export const starting = (options: Parameters<typeof startServer>[0]): ServerOptions => options;
export const testing = (options: Parameters<typeof startTestCluster>[0]): TestClusterOptions => options ?? {};
export async function restarted(start: () => Promise<Server>): Promise<void> {
  let server = await startServer({ path: 'data' });
  await server.stop();
  server = await start();
}

export const steps: Record<ReclaimProgress['step'], number> = {
  ...{ waiting: 0, files: 0, tables: 0, log: 0 },
  ...{ backup: 0, snapshots: 0, unreachable: 0, ended: 0 },
};
const reclaiming: ReclaimOptions = {
  keepHistory: true,
  timeoutMs: 1_000,
  onProgress: ({ step, doneBytes, leftBytes }) => {
    steps[step] = doneBytes + leftBytes;
  },
};
const result: ReclaimResult = await store.maintenance.reclaim(reclaiming);
export const left: readonly NotReached[] = result.complete ? [] : result.notReached;
export const freed: number[] = result.members.map(({ beforeBytes, afterBytes }) => beforeBytes - afterBytes);

const stored = z
  .object({ cents: z.number(), count: z.number() })
  .transform((line) => ({ ...line, total: line.cents * line.count }));
const schema = z
  .object({ euros: z.number(), count: z.number() })
  .transform(({ euros, count }) => ({ cents: euros * 100, count }))
  .pipe(stored);
export const lines = collection(store, 'lines', { schema, stored });
await lines.put(1, { euros: 2.5, count: 1 });
export const total: number | undefined = (await lines.update(1, () => ({ cents: 1, count: 4 })))?.total;
await lines.migrate(({ cents, count }) => ({ cents, count }));
await lines.deleteMany(lines.scan());

const mails = queue<string>(store, 'mails');
await mails.enqueue('a', { timeoutMs: 1_000, signal: AbortSignal.timeout(1_000) });
export const ids: string[][] = await Promise.all([[{ payload: 'b' }]].map(mails.enqueueMany));

const listener: PeerListener = { close: async () => undefined };
const own: TransportFactory = (node): PeerTransport => ({
  address: `unix://${node}`,
  listen: async () => listener,
  dial: (address) => dial(address.slice('unix://'.length)),
});
const patience: ConformanceOptions = { timeoutMs: 1_000 };
export const cases: ConformanceCase[] = transportConformance(own, patience);
const network: InMemoryNetwork = memoryNetwork();
network.partition(['a'], ['b', 'c']);
const nats: NatsTransportOptions = { servers: ['10.0.0.9:4222'], node: 'a' };
for (const transport of [network.transport('a'), natsTransport(nats), tcpTransport('10.0.0.1:7401')])
  await startServer({ path: 'data', transport, config: { storage: { memoryBytes: 2 ** 30 } } });

const five: TestClusterOptions = { nodes: 5, config: { raft: { tickMs: 10 } } };
const cluster: TestCluster = await startTestCluster(five);
const pinned: TestConnectOptions = { node: await cluster.leader({ timeoutMs: 1_000 }) };
export const texts: Store<string | Uint8Array, Uint8Array, string> = await cluster.connect({
  ...pinned,
  keys: 'utf8',
});
cluster.partition([1], cluster.nodes.slice(1));
await cluster.restart(...cluster.nodes);
await cluster[Symbol.asyncDispose]();

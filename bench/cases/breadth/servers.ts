/** The servers that a side can name. Each suite starts its own. All but NATS sync every write. */
import { execFileSync } from 'node:child_process';
import { existsSync } from 'node:fs';
import { join } from 'node:path';
import { fileURLToPath } from 'node:url';
import { connect } from '@nats-io/transport-node';
import { eventually, forkChild, freePorts, stopChild } from '../../harness/processes.ts';
import type { BenchOptions } from '../../harness/result.ts';
import { startEtcd } from '../../peers/etcd_cluster.ts';
import { type ClusterOptions, startKvorum } from '../../peers/kvorum_cluster.ts';
import { makeBucket, startNats } from '../../peers/nats_servers.ts';
import { startRedis } from '../../peers/redis.ts';
import { assertListening } from './bare_clients.ts';
import { certificateOf, USER } from './side.ts';

export type Server = { readonly ports: readonly number[]; readonly pids: readonly number[] };
type Context = { options: BenchOptions; command: string; certs: string; cleanUps: (() => unknown)[] };
const portOf = (address: string): number => Number(address.split(':').at(-1));

function stoppedLater<T extends { stop(): unknown } | undefined>({ cleanUps }: Context, server: T): T {
  cleanUps.push(() => server?.stop());
  return server;
}

/** All servers of a run share one CA. */
function certificate({ command, certs }: Context, name: Parameters<typeof certificateOf>[1]) {
  if (!existsSync(certs))
    execFileSync(process.execPath, [command, 'certs', 'init', '--dir', certs], { stdio: 'pipe' });
  return certificateOf(certs, name);
}

async function nodes(context: Context, more: ClusterOptions): Promise<Server> {
  const { options, command } = context;
  const cluster = stoppedLater(context, await startKvorum(options, { command, ...more }));
  if (more.client?.tls !== undefined) {
    const { auth } = cluster.store;
    await auth.addRole(USER.user);
    await auth.grant(USER.user, 'readwrite', { prefix: '' });
    for (const name of ['root', USER.user]) {
      await auth.addUser(name, USER.password);
      await auth.grantRole(name, name);
    }
    await auth.enable();
  }
  return { ports: cluster.options.endpoints.map(portOf), pids: cluster.pids };
}

/** With mutual TLS for clients and peers, rights, JWT and an audit log. */
const secureNodes = (count: number) => (context: Context) =>
  nodes(context, {
    count,
    client: { tls: certificate(context, 'client-root') },
    flagsOf: (id) => [
      '--certs-dir',
      context.certs,
      '--audit-dir',
      join(context.options.directory, `audit-${id}`),
    ],
  });

async function redis(context: Context, flags: string[] = [], port?: number): Promise<Server | undefined> {
  const server = stoppedLater(context, await startRedis(context.options, 'fsync', flags));
  return server && { ports: [port ?? server.port], pids: [server.pid] };
}

async function nats(context: Context, name: string) {
  const directory = join(context.options.directory, name);
  const config = `max_payload: 32MB\njetstream { store_dir: "${directory}" }`;
  const server = stoppedLater(context, await startNats({ ...context.options, directory }, 1, config));
  return server && { address: server.addresses[0]!, ports: server.addresses.map(portOf), pids: server.pids };
}

async function baseline({ cleanUps }: Context, name: string, args: string[] = []): Promise<Server> {
  const ports = await freePorts(1);
  const child = forkChild(fileURLToPath(new URL(`../../peers/${name}.js`, import.meta.url)), [
    `${ports[0]}`,
    ...args,
  ]);
  cleanUps.push(() => stopChild(child));
  await eventually(30_000, () => assertListening(ports[0]!));
  return { ports, pids: [child.pid!] };
}

/** Each returns undefined if its program is not installed. */
export const SERVERS = {
  node: (context) => nodes(context, { count: 1 }),
  cluster: (context) => nodes(context, { count: 3 }),
  secureNode: secureNodes(1),
  secureCluster: secureNodes(3),
  async natsNode(context) {
    const bus = await nats(context, 'bus');
    const node = bus && (await nodes(context, { count: 1, nats: bus.address }));
    return bus && { ports: bus.ports, pids: [...bus.pids, ...node!.pids] };
  },
  async natsKv(context) {
    const bus = await nats(context, 'bucket');
    if (bus === undefined) return undefined;
    const connection = await connect({ servers: bus.address });
    await makeBucket(connection, 1).finally(() => connection.close());
    return bus;
  },
  async etcd(context) {
    const flags = ['--max-txn-ops', '10000', '--max-request-bytes', String(32 << 20)];
    const server = stoppedLater(context, await startEtcd(context.options, 1, flags));
    return server && { ports: server.urls.map(portOf), pids: server.pids };
  },
  redis: (context) => redis(context),
  async secureRedis(context) {
    const { caFile, certFile, keyFile } = certificate(context, 'node-shared');
    const [port] = await freePorts(1);
    const files = ['--tls-ca-cert-file', caFile, '--tls-cert-file', certFile, '--tls-key-file', keyFile];
    const user = ['--user', USER.user, 'on', `>${USER.password}`, '~*', '&*', '+@all'];
    return redis(context, ['--tls-port', `${port}`, ...files, ...user], port);
  },
  http: (context) => baseline(context, 'http_echo'),
  tls: (context) => baseline(context, 'tls_server', Object.values(certificate(context, 'node-shared'))),
} satisfies Record<string, (context: Context) => Promise<Server | undefined>>;

/** Real nodes with little memory and few files, their NATS server, and the accounts that they keep. */

import { randomBytes } from 'node:crypto';
import { rmSync } from 'node:fs';
import { join } from 'node:path';
import { TcpChannel } from '../../../../src/client/cluster/tcp_channel.ts';
import type { Store } from '../../../../src/client/types/store_types.ts';
import { hasCode } from '../../../../src/foundation/errors.ts';
import { throwIfFailed } from '../../../../src/service/service.ts';
import { encodeCommand } from '../../../../src/wire/commands/command_codec.ts';
import { Scrape } from '../../../server/scrape.ts';
import { requireBinaries } from '../../../support/binaries.ts';
import { NatsServer } from '../../../support/nats_server.ts';
import { ProcessCluster } from '../../../support/process_cluster.ts';
import { PACKED_MAIN, temporaryDirectory } from '../../../support/processes.ts';
import { skip, skipUnlessLinux } from '../../../support/skip.ts';
import { eventually } from '../../../support/waiting.ts';
import { logIn, sendHttp } from '../clients/http.ts';
import { openStore, type StoreClient, TIMEOUT_MS } from '../clients/store.ts';
import { LimitedNode, tcpSockets } from '../limited_node.ts';
import { LivenessProbe } from '../liveness_probe.ts';
import { storedKeyOf } from './command_loads.ts';
import { inBatches, OWN_PREFIX, QUEUE, ROOT, STORED_COUNTS } from './load.ts';
import { canShowLimit, showLimit } from './shown_limit.ts';

/** Prints the nodes' warnings, and the stages of each round. */
export const IS_VERBOSE = process.env['KVORUM_LOADS_LOG'] === '1';

export interface ClusterOptions {
  readonly members: number;
  readonly limitMib: number;
  /** The Node.js program that runs the nodes. */
  readonly nodeBinary: string;
  readonly natsBinary: string;
}

/** The options of the tests. Skips the test and returns undefined if this machine cannot run it. */
export function clusterOptions(members: number, limitMib = 512): ClusterOptions | undefined {
  if (skipUnlessLinux('control groups')) return undefined;
  if (!canShowLimit()) return void skip('needs the right to create a mount namespace: run as root');
  const natsBinary = requireBinaries(['nats-server'])?.['nats-server'];
  return natsBinary === undefined
    ? undefined
    : { members, limitMib, nodeBinary: process.execPath, natsBinary };
}

/** No limit on size or number differs from its default. The times allow for a busy machine. */
const CONFIG = {
  node: { requestTimeoutMs: TIMEOUT_MS },
  raft: { electionTicks: 400 },
  storage: { durability: 'os' },
};
/** The gauges that count what clients make a node hold. A new part of the memory budget joins by itself. */
const ACCOUNTS =
  /^kvorum_(memory_held_bytes|connections\{|watches|watch_queued|calls_running|reads_waiting|leases$|quotas$|raft_proposals_pending|apply_backlog)/;
/** These parts hold stored data, and rightly stay full. */
const CACHES = /part="(memtables|block_cache|version_cache|log_cache)"/;

const texts = new Map<number, { text: string; value: Buffer }>();

export function valueOfSize(bytes: number): { readonly text: string; readonly value: Buffer } {
  if (!texts.has(bytes)) {
    const text = randomBytes(bytes).toString('base64url').slice(0, bytes);
    texts.set(bytes, { text, value: Buffer.from(text) });
  }
  return texts.get(bytes)!;
}

export class LimitedCluster {
  readonly options: ClusterOptions;
  readonly nodes: LimitedNode[] = [];
  readonly endpoints: string[] = [];
  readonly nats: NatsServer;
  /** The write sessions of all clients, which outlive them until `cleanUp`. */
  readonly sessions = new Set<number>();
  readonly probe = new LivenessProbe();
  readonly #directory = temporaryDirectory();
  readonly #storedSizes = new Set<number>();
  #peerPorts: number[] = [];

  constructor(options: ClusterOptions) {
    this.options = options;
    this.nats = new NatsServer(options.natsBinary, 'max_payload: 24MB\nmax_pending: 1GB');
  }

  async start(): Promise<void> {
    const { members, limitMib, nodeBinary } = this.options;
    await this.nats.start();
    const launcher = showLimit(join(this.#directory, 'cgroup'), limitMib, nodeBinary);
    const env = {
      KVORUM_NODE_LOG_LEVEL: process.env['KVORUM_NODE_LOG_LEVEL'] ?? 'warn',
      NODE_V8_COVERAGE: undefined,
    };
    const cluster = await ProcessCluster.create(
      members,
      this.#directory,
      async (args) => new LimitedNode(args, { launcher, node: nodeBinary, main: PACKED_MAIN, env }),
    );
    this.endpoints.push(...cluster.endpoints);
    this.#peerPorts = cluster.members.map(({ peerAddress }) => Number(peerAddress.split(':').at(-1)));
    for (const { id } of cluster.members) {
      const bootstrap = id === 1 ? [] : ['--join', this.endpoints[0]!];
      const node = await cluster.start(id, {
        bootstrap,
        config: CONFIG,
        args: ['--nats', this.nats.address],
      });
      this.nodes.push(node);
      if (IS_VERBOSE) node.command.child.stderr!.pipe(process.stderr);
      await node.listening();
    }
    await this.asRoot(async (root, { call }) => {
      await root.auth.addUser(ROOT.user, ROOT.password);
      await root.auth.addRole('root');
      await root.auth.grantRole(ROOT.user, 'root');
      const voters = async () =>
        (await call('members', [], {})).members.filter(({ role }) => role === 'voter');
      await eventually('all members vote', async () => (await voters()).length === members || undefined);
    });
  }

  async stop(): Promise<void> {
    await Promise.all([
      ...this.nodes.map((node) => node.stop('SIGKILL')),
      this.nats.stop(),
      this.probe.stop(),
    ]);
    rmSync(this.#directory, { recursive: true, force: true });
  }

  async asRoot<T>(work: (root: Store, client: StoreClient) => Promise<T>, token?: string): Promise<T> {
    const end = new AbortController();
    try {
      const { sessions, endpoints, nats } = this;
      const client = await openStore({
        endpoint: endpoints[0]!,
        nats: nats.address,
        token,
        sessions,
        signal: end.signal,
      });
      return await work(client.store, client);
    } finally {
      end.abort();
    }
  }

  /** Writes the stored values of a size, once. */
  async store(root: Store, bytes: number): Promise<void> {
    if (this.#storedSizes.has(bytes)) return;
    this.#storedSizes.add(bytes);
    const { value } = valueOfSize(bytes);
    const keys = Array.from({ length: STORED_COUNTS.get(bytes)! }, (_, at) => storedKeyOf(bytes, at));
    while (keys.length > 0)
      await root.batch(keys.splice(0, Math.ceil(1e6 / bytes)).map((key) => ({ type: 'put', key, value })));
  }

  /** Enables authentication, and returns a token of the root user. */
  async secure(root: Store): Promise<string> {
    await root.auth.enable();
    return logIn(this.endpoints[0]!, ROOT);
  }

  /** Removes what a round has left in the replicated state. That must work however full the nodes are. */
  async cleanUp(token?: string): Promise<void> {
    if (token !== undefined) await this.asRoot((root) => root.auth.disable(), token);
    await this.asRoot(async (store, { cluster }) => {
      const channel = new TcpChannel(cluster, 'leader');
      const closeSessions = async (): Promise<void> => {
        await inBatches([...this.sessions], async (session) =>
          throwIfFailed(await channel.write(encodeCommand({ type: 'closeSession', session }), {})),
        );
        this.sessions.clear();
      };
      // The deletes need a session, and a load may have taken all.
      await closeSessions();
      const isOurs = (name: string): boolean => name !== 'root';
      await inBatches(await store.leases.list(), (id) =>
        // It may have expired since.
        store.leases.revoke(id).catch(async (error: unknown) => {
          if ((await store.leases.timeToLive(id)) !== undefined) throw error;
        }),
      );
      await inBatches(await store.maintenance.quotas(), ({ prefix }) =>
        // A call that was on its way may have removed it since.
        store.maintenance.removeQuota(prefix).catch((error: unknown) => {
          if (!hasCode(error, 'NOT_FOUND')) throw error;
        }),
      );
      await inBatches((await store.auth.users()).filter(isOurs), (user) => store.auth.deleteUser(user));
      await inBatches((await store.auth.roles()).filter(isOurs), (role) => store.auth.deleteRole(role));
      await store.deleteRange({ prefix: OWN_PREFIX });
      await store.deleteRange({ prefix: ['queue', QUEUE] });
      await closeSessions();
    });
  }

  /** What clients make each node hold now, by account. */
  async accounts(): Promise<Map<string, number>> {
    const accounts = new Map<string, number>();
    for (const [at, node] of this.nodes.entries()) {
      const { values } = await scrape(this.endpoints[at]!);
      for (const [name, value] of values)
        if (ACCOUNTS.test(name) && !CACHES.test(name)) accounts.set(`node ${at + 1}: ${name}`, value);
      // The files of the store grow with its data, but each is open once, and none after its deletion.
      const open = node
        .descriptors()
        .filter((one) => /^socket:/.test(one) || one.startsWith(this.#directory));
      // Two followers may connect to each other at any time.
      const ofPeers = socketsOfPorts(this.#peerPorts);
      const all = open.filter((one) => !ofPeers.has(one));
      const files = new Set(all.filter((one) => !/^socket:|[(]deleted[)]$/.test(one)));
      const sockets = all.filter((one) => one.startsWith('socket:')).length;
      accounts.set(`node ${at + 1}: sockets`, sockets);
      accounts.set(`node ${at + 1}: files that are deleted or open twice`, all.length - sockets - files.size);
    }
    return accounts;
  }
}

/** Returns the TCP sockets that have one of the ports at either end, named as in /proc/PID/fd. */
function socketsOfPorts(ports: readonly number[]): Set<string> {
  const found = tcpSockets().filter(({ local, remote }) => ports.includes(local) || ports.includes(remote));
  return new Set(found.map(({ name }) => name));
}

/** Leaves no connection open, which would count in the next scrape. */
async function scrape(endpoint: string): Promise<Scrape> {
  const { status, text } = await sendHttp(endpoint, '/metrics');
  if (status !== 200) throw new Error(`/metrics answered ${status}`);
  return new Scrape(text);
}

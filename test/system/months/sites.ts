/** The two things that run for months: three whole servers, and an embedded store. All I/O is in memory. */
import { Socket } from 'node:net';
import type { Duplex } from 'node:stream';
import { ClusterLogSource, type LogSource } from '../../../src/backup/archiver/log_source.ts';
import { ClusterClient } from '../../../src/client/cluster/cluster_client.ts';
import { TcpConnection } from '../../../src/client/cluster/tcp_connection.ts';
import { storeOnCluster } from '../../../src/client/connect_with.ts';
import { internalsOf } from '../../../src/client/internals.ts';
import type { Store } from '../../../src/client/types/store_types.ts';
import { NodeLogSource } from '../../../src/embedded/embedded_backup.ts';
import { EmbeddedChannel } from '../../../src/embedded/embedded_channel.ts';
import { startEmbeddedNode } from '../../../src/embedded/embedded_node.ts';
import { settingsOf } from '../../../src/embedded/open_options.ts';
import { storeView } from '../../../src/embedded/store_view.ts';
import type { Logger } from '../../../src/foundation/observability/logger.ts';
import type { Ports, TimerHandle } from '../../../src/foundation/ports.ts';
import { realPorts } from '../../../src/foundation/real_ports.ts';
import { type ConfigInput, parseConfig } from '../../../src/foundation/settings/config.ts';
import type { Listen, ListenEvents } from '../../../src/foundation/streams/byte_stream.ts';
import type { KvorumNode } from '../../../src/node/node.ts';
import { ScryptPasswords } from '../../../src/security/passwords.ts';
import { startServerOn } from '../../../src/server/start_server.ts';
import { memoryNetwork, streamPair } from '../../../transports/memory_streams.ts';
import { AgedDisk, DATA_PATH, emptyState, TWO_32 } from './aged_disk.ts';
import { DAY_MS, type EventLoop } from './event_loop.ts';
import { ARCHIVE_ID } from './memory_archive.ts';

const MIB = 1024 * 1024;
export const LOG_RETAIN_BYTES = MIB;

/** Small, so that log, history and tree reach their full sizes within the first week. */
const SETTINGS = {
  storage: {
    memoryBytes: 256 * MIB,
    memtableSizeBytes: MIB,
    checkpointLogBytes: MIB,
    segmentSizeBytes: MIB / 4,
    preallocateBytes: MIB / 16,
    logCacheBytes: MIB,
    blockCacheBytes: MIB,
    logRetainBytes: LOG_RETAIN_BYTES,
  },
  node: { historyRevisions: 100 },
} satisfies ConfigInput;

/** Timeouts that outlast a few beats. */
const SERVER_SETTINGS = {
  ...SETTINGS,
  node: {
    ...SETTINGS.node,
    requestTimeoutMs: 60_000,
    tokenTtlMs: DAY_MS / 8,
    rangeHashIntervalMs: DAY_MS / 4,
  },
  // The sessions of killed clients stay until the table is full.
  limits: { maxSessions: 12 },
  raft: { tickMs: 10_000, heartbeatTicks: 1, electionTicks: 1_000 },
  // A long poll lasts until the next beat.
  log: { slowCallMs: 0 },
  server: { peerListen: 'none', insecure: 'yes', idleTimeoutMs: DAY_MS / 4 },
} satisfies ConfigInput;

export interface Login {
  readonly user: string;
  readonly password: string;
}

export interface Client {
  readonly store: Store;
  /** Ends as a process does that is killed. The embedded store has no such client. */
  vanish?(): void;
  leave(): Promise<void>;
}

export interface Site {
  readonly nodes: readonly KvorumNode[];
  readonly disks: readonly AgedDisk[];
  /** The open connections of clients and peers. */
  connectionCount(): number;
  connect(login?: Login): Promise<Client>;
  logSource(login: Login): LogSource;
  /** Opens a connection to a client port, if there is one. */
  dial?(turn: number): Duplex;
}

export async function startEmbedded(logger: Logger): Promise<Site> {
  const settings = settingsOf({ path: DATA_PATH, config: SETTINGS, logger });
  const disk = new AgedDisk();
  const member = { id: 1, peerAddress: 'embedded:0', clientAddress: 'embedded:0' };
  await disk.createDirectory(settings.config, 1, [member], await emptyState());
  const node = await startEmbeddedNode({ path: DATA_PATH, disk, config: settings.config, logger });
  const channel = new EmbeddedChannel(node.service, () => node.stop(), realPorts().timers);
  const store = storeView(settings, { channel, isBusy: () => false }) as Store;
  return {
    nodes: [node],
    disks: [disk],
    connectionCount: () => 0,
    connect: async () => ({ store, leave: async () => undefined }),
    logSource: () => new NodeLogSource(node, ARCHIVE_ID),
  };
}

export async function startServers(logger: Logger, loop: EventLoop): Promise<Site> {
  startRequestIdsNearTheirEnd();
  // The client port serves HTTP only on sockets.
  Object.defineProperty(Socket, Symbol.hasInstance, {
    value: (stream: object) =>
      SOCKETS.has(stream) || Object.prototype.isPrototypeOf.call(Socket.prototype, stream),
  });
  const network = memoryNetwork();
  const members = [1, 2, 3].map((id) => ({
    id,
    peerAddress: `memory://${id}`,
    clientAddress: `node-${id}.invalid:7400`,
  }));
  const endpoints = members.map(({ clientAddress }) => clientAddress);
  const listeners = new Map<string, ListenEvents>();
  let connectionCount = 0;
  const counted = (stream: Duplex): Duplex => {
    connectionCount++;
    return stream.once('close', () => connectionCount--);
  };
  const listen: Listen = async (address, events) => {
    listeners.set(address, events);
    return { address, close: async () => void listeners.delete(address) };
  };
  let dials = 0;
  const dial = (address: string): Duplex => {
    const [client, server] = streamPair();
    listeners.get(address)!.accept(counted(asSocket(server, `fd00::${(++dials).toString(16)}`)));
    return client;
  };
  const state = await emptyState();
  const passwords = new ScryptPasswords({ logN: 1, onThisThread: true });
  const disks: AgedDisk[] = [];
  const nodes: KvorumNode[] = [];
  for (const { id, clientAddress } of members) {
    const disk = new AgedDisk();
    await disk.createDirectory(parseConfig(SERVER_SETTINGS), id, members, state);
    const inner = network.transport(String(id));
    const transport: typeof inner = {
      ...inner,
      listen: (accept, ...rest) => inner.listen((stream) => accept(counted(stream)), ...rest),
    };
    const config = { ...SERVER_SETTINGS, server: { ...SERVER_SETTINGS.server, clientListen: clientAddress } };
    const options = { path: DATA_PATH, config, logger, transport, founders: { id, members } };
    nodes.push((await startServerOn({ ports: realPorts(), disk, listen, passwords }, options)).node);
    disks.push(disk);
  }
  while (!nodes.every(({ parts }) => parts.checks.start.passed)) await loop.sleep(100);
  nodes[0]!.campaign();
  await Promise.all(nodes.map((node) => node.whenLed(30_000)));
  await nodes[0]!.features.finish();
  return {
    nodes,
    disks,
    connectionCount: () => connectionCount,
    dial: (turn) => dial(endpoints[turn % endpoints.length]!),
    logSource: (login) =>
      new ClusterLogSource(
        () => new ClusterClient({ endpoints, ports: realPorts(), dial, ...login }),
        ARCHIVE_ID,
      ),
    async connect(login) {
      const process = new ClientProcess(dial);
      const { ports } = process;
      const store = await storeOnCluster(
        new ClusterClient({ endpoints, ports, dial: process.dial, ...login }),
      );
      const vanish = (): void => {
        process.kill();
        // Node.js keeps a signal that has listeners, and with it all that a killed process would free.
        internalsOf(store).core.closeController.abort();
      };
      return { store, vanish, leave: () => store.close() };
    },
  };
}

const SOCKETS = new WeakSet<object>();

/** Each connection comes from a new address, so that a table by address would grow. */
function asSocket(stream: Duplex, remoteAddress: string): Duplex {
  SOCKETS.add(stream);
  return Object.assign(stream, { remoteAddress, localAddress: '::1', setTimeout: () => stream });
}

/** The timers and connections of one client, which all end when it is killed. */
class ClientProcess {
  readonly ports: Ports;
  readonly dial: (address: string) => Duplex;
  readonly #timers = new Set<TimerHandle>();
  readonly #streams = new Set<Duplex>();
  #isKilled = false;

  constructor(dial: (address: string) => Duplex) {
    const real = realPorts();
    const held = (timer: TimerHandle): TimerHandle => {
      if (this.#isKilled) timer.cancel();
      else this.#timers.add(timer);
      return { cancel: () => void (this.#timers.delete(timer) && timer.cancel()) };
    };
    const after = (delayMs: number, run: () => void): TimerHandle => {
      const timer = held(
        real.timers.after(delayMs, () => {
          timer.cancel();
          run();
        }),
      );
      return timer;
    };
    const every = (intervalMs: number, run: () => void) => held(real.timers.every(intervalMs, run));
    this.ports = { ...real, timers: { ...real.timers, after, every } };
    this.dial = (address) => {
      if (this.#isKilled) return streamPair()[0];
      const stream = dial(address);
      this.#streams.add(stream);
      return stream.once('close', () => this.#streams.delete(stream));
    };
  }

  /** Nothing that the client does afterwards reaches a node, so it releases nothing. */
  kill(): void {
    this.#isKilled = true;
    for (const timer of this.#timers) timer.cancel();
    for (const stream of this.#streams) stream.removeAllListeners().destroy();
  }
}

/** Request ids have 32 bits. Each connection wraps after a few calls, and again and again if it lives on. */
function startRequestIdsNearTheirEnd(): void {
  const prototype = TcpConnection.prototype as unknown as { lastId: number; nextId(): number };
  const { nextId } = prototype;
  prototype.nextId = function (this: typeof prototype): number {
    if (typeof this.lastId !== 'number') throw new Error('TcpConnection has no lastId any more');
    if (this.lastId === 0 || this.lastId === 100) this.lastId = TWO_32 - 4;
    return nextId.call(this);
  };
}

/** Whole servers and their clients in memory, for tests in virtual time. */

import { once } from 'node:events';
import { type AddressInfo, connect, createServer, type Socket } from 'node:net';
import type { Duplex } from 'node:stream';
import { ClusterClient } from '../../src/client/cluster/cluster_client.ts';
import { storeOnCluster } from '../../src/client/connect_with.ts';
import type { Store } from '../../src/client/types/store_types.ts';
import { silentLogger } from '../../src/foundation/observability/logger.ts';
import type { Listen, ListenEvents } from '../../src/foundation/streams/byte_stream.ts';
import { type RunningServer, startServerOn } from '../../src/server/start_server.ts';
import { memoryNetwork, streamPair } from '../../transports/memory_streams.ts';
import type { PeerTransport } from '../../transports/peer_transport.ts';
import { HangingDisk } from '../node/hanging_disk.ts';
import { test } from '../support/suite.ts';
import { testPorts as ports } from '../support/virtual_time.ts';
import { until } from '../support/waiting.ts';

const addressOf = (id: number): string => `node-${id}.invalid:7400`;

/** Servers in memory with the default timeouts. Node 1 leads at first. */
export class Servers {
  readonly network = memoryNetwork();
  readonly disks: HangingDisk[] = [];
  /** By node, how late it gets the bytes of its peers. */
  readonly delaysMs = new Map<number, number>();
  /** The nodes that clients cannot dial. */
  readonly unreachable = new Set<number>();
  readonly #running: RunningServer[] = [];
  readonly #listeners = new Map<string, ListenEvents>();
  readonly #clients: ClusterClient[] = [];

  async start(count: number): Promise<void> {
    const transports = Array.from({ length: count }, (_, i) => this.#transport(i + 1));
    const members = transports.map(({ address }, i) => ({
      id: i + 1,
      peerAddress: address,
      clientAddress: addressOf(i + 1),
    }));
    for (const { id, clientAddress } of members) {
      const listen: Listen = async (address, events) => {
        this.#listeners.set(clientAddress, events);
        return { address, close: async () => undefined };
      };
      this.disks.push(new HangingDisk());
      const server = { clientListen: clientAddress, peerListen: 'none', insecure: 'yes' } as const;
      const storage = { memtableSizeBytes: 1 << 20, segmentSizeBytes: 1 << 20, preallocateBytes: 1 << 16 };
      const options = {
        path: '/memory',
        config: { server, storage },
        logger: silentLogger,
        founders: { id, members },
        transport: transports[id - 1],
      };
      this.#running.push(await startServerOn({ ports, disk: this.disks[id - 1]!.disk, listen }, options));
    }
    await Promise.all(this.#running.map(({ server }) => server.whenLed(20_000)));
    await this.service(1).moveLeader(1);
    await until(() => members.every(({ id }) => this.service(id).summary().leader === 1));
  }

  #transport(id: number): PeerTransport {
    const { address, listen, dial } = this.network.transport(String(id));
    const delayed = (stream: Duplex): Duplex => {
      const push = stream.push.bind(stream);
      stream.push = (bytes) => {
        const delayMs = this.delaysMs.get(id);
        if (delayMs === undefined) return push(bytes);
        ports.timers.after(delayMs, () => stream.destroyed || push(bytes));
        return true;
      };
      return stream;
    };
    return {
      address,
      listen: (accept) => listen((stream) => accept(delayed(stream))),
      dial: async (to, signal) => delayed(await dial(to, signal)),
    };
  }

  /** Fills a follower's disk, and writes more than its reserve file holds. */
  async fillDisk(id: number): Promise<void> {
    const { disk } = this.disks[id - 1]!;
    for (let i = 0; i < 4; i++) {
      disk.takeSpace();
      await this.server(1).store.put('ballast', new Uint8Array(500_000));
    }
  }

  server(id: number) {
    return this.#running[id - 1]!.server;
  }

  service(id: number) {
    return this.server(id).service;
  }

  watchCount(id: number): number {
    return this.#running[id - 1]!.node.parts.watches.count;
  }

  kill(id: number): Promise<void> {
    return this.#running[id - 1]!.kill();
  }

  readonly dial = (address: string) => {
    const [near, far] = streamPair();
    if ([...this.unreachable].map(addressOf).includes(address)) near.destroy(new Error('unreachable'));
    else this.#listeners.get(address)!.accept(far);
    return near;
  };

  connect(...ids: number[]): Promise<Store> {
    return storeOnCluster(this.client(...ids), {});
  }

  client(...ids: number[]): ClusterClient {
    const client = new ClusterClient({ endpoints: ids.map(addressOf), ports, dial: this.dial });
    this.#clients.push(client);
    return client;
  }

  async page(id: number, path: string, request: { headers?: string; body?: string } = {}): Promise<string> {
    return Buffer.concat(await (await this.request(id, path, request)).toArray()).toString();
  }

  /** A node serves HTTP only on real sockets. */
  async request(id: number, path: string, { headers = '', body = '' }): Promise<Socket> {
    const port = createServer((socket) => {
      port.close();
      this.#listeners.get(addressOf(id))!.accept(socket);
    });
    await once(port.listen(0, '127.0.0.1'), 'listening');
    const stream = connect((port.address() as AddressInfo).port, '127.0.0.1');
    const head = `Host: localhost\r\nConnection: close\r\nContent-Length: ${body.length}\r\n${headers}`;
    stream.write(`${body ? 'POST' : 'GET'} ${path} HTTP/1.1\r\n${head}\r\n${body}`);
    return stream;
  }

  async stop(): Promise<void> {
    for (const client of this.#clients) client.close();
    for (const disk of this.disks) disk.release();
    await Promise.all(this.#running.map((one) => one.kill()));
  }
}

export function scenario(title: string, count: number, run: (servers: Servers) => Promise<void>): void {
  test(title, async () => {
    const servers = new Servers();
    await servers
      .start(count)
      .then(() => run(servers))
      .finally(() => servers.stop());
  });
}

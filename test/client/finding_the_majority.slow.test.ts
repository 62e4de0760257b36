/** Tests that a client leaves nodes that are cut off or whose disks hang, and finds the majority. */

import { once } from 'node:events';
import { type AddressInfo, connect, createServer } from 'node:net';
import * as assert from 'uvu/assert';
import { ClusterClient } from '../../src/client/cluster/cluster_client.ts';
import { storeOnCluster } from '../../src/client/connect_with.ts';
import type { Store } from '../../src/client/types/store_types.ts';
import { silentLogger } from '../../src/foundation/observability/logger.ts';
import type { Listen, ListenEvents } from '../../src/foundation/streams/byte_stream.ts';
import { type RunningServer, startServerOn } from '../../src/server/start_server.ts';
import { memoryNetwork, streamPair } from '../../transports/memory_streams.ts';
import { HangingDisk } from '../node/hanging_disk.ts';
import { text } from '../support/bytes.ts';
import { test } from '../support/suite.ts';
import { testPorts as ports, useVirtualTime } from '../support/virtual_time.ts';
import { sleep, until } from '../support/waiting.ts';

useVirtualTime({ turnMs: 1 });

const addressOf = (id: number): string => `node-${id}.invalid:7400`;

/** Servers in memory with the default timeouts. Node 1 leads at first. */
class Servers {
  readonly network = memoryNetwork();
  readonly disks: HangingDisk[] = [];
  readonly #running: RunningServer[] = [];
  readonly #listeners = new Map<string, ListenEvents>();
  readonly #clients: ClusterClient[] = [];

  async start(count: number): Promise<void> {
    const transports = Array.from({ length: count }, (_, i) => this.network.transport(String(i + 1)));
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

  service(id: number) {
    return this.#running[id - 1]!.server.service;
  }

  readonly dial = (address: string) => {
    const [near, far] = streamPair();
    this.#listeners.get(address)!.accept(far);
    return near;
  };

  connect(...ids: number[]): Promise<Store> {
    const client = new ClusterClient({ endpoints: ids.map(addressOf), ports, dial: this.dial });
    this.#clients.push(client);
    return storeOnCluster(client, {});
  }

  /** A node serves HTTP only on real sockets. */
  async page(id: number, path: string): Promise<string> {
    const port = createServer((socket) => {
      port.close();
      this.#listeners.get(addressOf(id))!.accept(socket);
    });
    await once(port.listen(0, '127.0.0.1'), 'listening');
    const stream = connect((port.address() as AddressInfo).port, '127.0.0.1');
    stream.write(`GET ${path} HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\n\r\n`);
    return Buffer.concat(await stream.toArray()).toString();
  }

  async stop(): Promise<void> {
    for (const client of this.#clients) client.close();
    for (const disk of this.disks) disk.release();
    await Promise.all(this.#running.map((one) => one.kill()));
  }
}

function scenario(title: string, count: number, run: (servers: Servers) => Promise<void>): void {
  test(title, async () => {
    const servers = new Servers();
    await servers
      .start(count)
      .then(() => run(servers))
      .finally(() => servers.stop());
  });
}

scenario('learns the other members from its only endpoint when that has no leader', 3, async (servers) => {
  servers.network.partition(['3']);
  await until(() => servers.service(3).summary().leader === 0);
  const store = await servers.connect(3);
  await store.put('key', 'value');
  assert.is(text(await store.get('key')), 'value');
});

scenario(
  'writes within its timeout when the leader and one follower of five are cut off',
  5,
  async (servers) => {
    // Each order of the endpoints makes another node the second choice.
    const orders = [
      [1, 2, 3, 4, 5],
      [2, 3, 4, 5, 1],
      [3, 4, 5, 1, 2],
      [4, 5, 1, 2, 3],
      [5, 1, 2, 3, 4],
    ];
    const stores = await Promise.all(orders.map((ids) => servers.connect(...ids)));
    await Promise.all(stores.map((store) => store.put('key', 'before')));
    await sleep(500);
    servers.network.partition(['1', '2']);
    await Promise.all(stores.flatMap((store) => [1, 2, 3, 4].map((i) => store.put(`key${i}`, 'after'))));
  },
);

for (const [what, impair] of [
  ['is cut off', (servers: Servers) => servers.network.partition(['3'])],
  ['has a hung disk', (servers: Servers) => servers.disks[2]!.hang()],
] as const)
  scenario(`moves its watches and weak reads when their node ${what}`, 3, async (servers) => {
    const store = await servers.connect(1, 2, 3);
    await store.put('key', 'before');
    await sleep(500);
    const watches = Array.from({ length: 6 }, () => store.watch({ key: 'key' })[Symbol.asyncIterator]());
    let events = 0;
    void Promise.allSettled(watches.map((watch) => watch.next().then(() => events++)));
    await sleep(500);
    impair(servers);
    await store.put('key', 'after');
    await until(() => events === watches.length, 'an event on every watch', 15_000);
    const weakReads = () => Promise.all([1, 2, 3].map(() => store.get('key', { level: 'eventual' })));
    await until(
      async () => (await weakReads()).every((value) => text(value) === 'after'),
      'the move',
      15_000,
    );
    for (const level of ['eventual', 'sequential', 'linearizable'] as const)
      for (let i = 0; i < 3; i++) assert.is(text(await store.get('key', { level })), 'after');
  });

scenario(
  'applies a write once when its leader hangs, which shows in health and metrics',
  3,
  async (servers) => {
    const store = await servers.connect(1);
    await store.increment('count');
    servers.disks[0]!.hang();
    assert.is(await store.increment('count', { timeoutMs: 15_000 }), 2);
    assert.match(await servers.page(1, '/health?serializable=true'), /503.*DISK_STALLED/s);
    assert.match(await servers.page(1, '/metrics'), /^kvorum_disk_stalled 1$/m);
    assert.match(await servers.page(2, '/metrics'), /^kvorum_disk_stalled 0$/m);
  },
);

test.run();

/** Tests that a first node which has lost its directory serves nothing while its cluster lives on. */
import { PassThrough } from 'node:stream';
import * as assert from 'uvu/assert';
import { silentLogger } from '../../src/foundation/observability/logger.ts';
import { type ConfigInput, parseConfig } from '../../src/foundation/settings/config.ts';
import type { Listen } from '../../src/foundation/streams/byte_stream.ts';
import { writeIdentity } from '../../src/node/directory/identity.ts';
import { joinedConfiguration } from '../../src/server/joining.ts';
import { isLocalPeerAddress } from '../../src/server/peer_transports.ts';
import { type CheckedOptions, type RunningServer, startServerOn } from '../../src/server/start_server.ts';
import { MemoryDisk } from '../../src/storage/disk/memory_disk.ts';
import { memoryNetwork } from '../../transports/memory_streams.ts';
import { rejects } from '../support/outcomes.ts';
import { test } from '../support/suite.ts';
import { testPorts, useVirtualTime } from '../support/virtual_time.ts';
import { eventually, sleep } from '../support/waiting.ts';

useVirtualTime({ turnMs: 1 });

const listen: Listen = async (address) => ({ address, close: async () => undefined });
const running = new Set<RunningServer>();
test.after.each(async () => {
  for (const server of running) await kill(server);
});

function kill(server: RunningServer): Promise<void> {
  running.delete(server);
  return server.kill();
}

type Network = ReturnType<typeof memoryNetwork>;

async function start(disk: MemoryDisk, config: ConfigInput, more: Partial<CheckedOptions>) {
  const options = { path: '/node', logger: silentLogger, config, ...more };
  const server = await startServerOn({ ports: testPorts, disk, listen }, options);
  running.add(server);
  return server;
}

function startOn(network: Network, id: number, disk = new MemoryDisk(), more: Partial<CheckedOptions> = {}) {
  const server = { clientListen: `node-${id}.invalid:7400`, peerListen: 'none', insecure: 'yes' } as const;
  return start(disk, { server }, { transport: network.transport(String(id)), ...more });
}

/** Grows a cluster from one node, and returns that node. */
async function grow(network: Network, size: number): Promise<RunningServer> {
  const first = await startOn(network, 1);
  const { service } = first.server;
  for (let nodeId = 2; nodeId <= size; nodeId++) {
    const peerAddress = network.transport(String(nodeId)).address;
    const added = await service.memberAdd({ peerAddress, clientAddress: `node-${nodeId}.invalid:7400` });
    const { clusterId } = added;
    const disk = new MemoryDisk();
    await disk.makeDirectory('/node');
    const configuration = joinedConfiguration(added);
    await writeIdentity(disk, '/node', { clusterId, nodeId, tree: 'tables', configuration, promote: false });
    await startOn(network, nodeId, disk);
    await eventually('the promotion', () => service.memberPromote(nodeId));
  }
  return first;
}

for (const size of [2, 3])
  test(`refuses to start an emptied first node of ${size}, however long it was away and however often it is emptied`, async () => {
    const network = memoryNetwork();
    const first = await grow(network, size);
    const { clusterId, peerAddress, clientAddress } = first.server;
    await kill(first);
    const listOfOne = { founders: { id: 1, members: [{ id: 1, peerAddress, clientAddress }] } };
    const awayMs = [1, 30, 700, 12_000, ...new Array<number>(15).fill(1), 2_500];
    for (const [round, ms] of awayMs.entries()) {
      await sleep(ms);
      const disk = new MemoryDisk();
      const more = round % 2 === 0 ? {} : listOfOne;
      const { message } = await rejects(startOn(network, 1, disk, more), 'MEMBER_STATE_LOST');
      assert.match(message, new RegExp(`of cluster ${clusterId}.*kvorum member remove 1`));
      if (round === 0) await rejects(startOn(memoryNetwork(), 1, disk), 'MEMBER_STATE_LOST');
    }
  });

/** Starts a node whose transport has this address, and no peers. */
function startAt(address: string, disk: MemoryDisk, more: Partial<CheckedOptions> = {}) {
  const server = { clientListen: 'node.invalid:7400', peerListen: 'none', insecure: 'yes' } as const;
  const transport = {
    address,
    listen: async () => ({ close: () => undefined }),
    dial: () => new PassThrough(),
  };
  return start(disk, { server }, { transport, ...more });
}

test('creates a store beyond loopback only when it is told to, and then restarts untold', async () => {
  const disk = new MemoryDisk();
  for (const create of [undefined, false]) {
    const { message } = await rejects(startAt('ws://node.invalid:7501', disk, { create }), 'CONFIG_INVALID');
    assert.match(message, /holds no store.*mounted.*create: true.*join/);
  }
  const first = await startAt('ws://node.invalid:7501', disk, { create: true });
  await first.server.store.put('key', 'value');
  await first.server.stop();
  const again = await startAt('ws://node.invalid:7501', disk);
  assert.is(await again.server.store.count('key'), 1);
});

test('creates a store on loopback unless `create` is false', async () => {
  await rejects(startAt('ws://127.0.0.1:7501', new MemoryDisk(), { create: false }), 'CONFIG_INVALID');
  await (await startAt('ws://127.0.0.1:7501', new MemoryDisk())).server.store.put('key', 'value');
});

test('counts a peer address as local only if no other machine can reach any of its endpoints', () => {
  const isLocal = (text: string): boolean => {
    const [address = '', servers = ''] = text.split(' via ');
    return isLocalPeerAddress(address, parseConfig({ nats: { servers } }));
  };
  const local = [
    ...['127.0.0.1:7401', 'tcp://localhost:7401', '[::1]:7401', 'ws://[::1]/raft', 'memory://a'],
    ...['unix://./a.sock', 'ipc:///run/a', 'nats://a via 127.0.0.1:4222, tls://ann:secret@localhost'],
  ];
  const far = [
    ...['10.0.0.1:7401', '0.0.0.0:7401', '[::]:7401', 'db1:7401', 'ws://10.0.0.1:7501/raft', 'mqtt://a'],
    ...['nats://localhost via 10.0.0.9:4222', '127.0.0.1:7401,nats://a via 127.0.0.1:4222,broker'],
  ];
  assert.equal([...local, ...far].filter(isLocal), local);
});

test('waits only at the first start of a single node, and only at an address that peers could know', async () => {
  const membership = { bootstrapWaitMs: 5_000 };
  const server = { clientListen: 'node.invalid:7400', insecure: 'yes' } as const;
  const waits = async (disk: MemoryDisk, peerListen: string, more: Partial<CheckedOptions> = {}) => {
    const startMs = testPorts.clock.monotonicMs();
    const started = await start(disk, { membership, server: { ...server, peerListen } }, more);
    const tookMs = testPorts.clock.monotonicMs() - startMs;
    await started.server.store.put('key', 'value');
    running.delete(started);
    await started.server.stop();
    return tookMs >= membership.bootstrapWaitMs;
  };
  const disk = new MemoryDisk();
  const transport = memoryNetwork().transport('1');
  assert.ok(await waits(disk, 'none', { transport }));
  assert.not(await waits(disk, 'none', { transport }));
  assert.not(await waits(new MemoryDisk(), '127.0.0.1:0'));
});

test.run();

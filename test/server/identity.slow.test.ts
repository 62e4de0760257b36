/** Tests what real servers and clients do when an address leads to another cluster or history. */
import { cpSync, readFileSync, rmSync } from 'node:fs';
import { join } from 'node:path';
import * as assert from 'uvu/assert';
import { connect } from '../../src/client/connect.ts';
import type { Store } from '../../src/client/types/store_types.ts';
import { realPorts } from '../../src/foundation/real_ports.ts';
import { parseConfig } from '../../src/foundation/settings/config.ts';
import { recoverDirectory } from '../../src/node/offline/recover.ts';
import { type Server, type ServerOptions, startServer } from '../../src/server/start_server.ts';
import type { ServiceCall } from '../../src/service/pipeline.ts';
import { NodeDisk } from '../../src/storage/disk/node_disk.ts';
import { text } from '../support/bytes.ts';
import { freePorts } from '../support/free_ports.ts';
import { codeOf, rejects } from '../support/outcomes.ts';
import { temporaryDirectory } from '../support/processes.ts';
import { RecordedLogger } from '../support/recorded_logger.ts';
import { test } from '../support/suite.ts';
import { eventually, pending, until } from '../support/waiting.ts';

const SLOW = { timeoutMs: 30_000 };
const opened: { close(): Promise<void> }[] = [];
test.after.each(async () => {
  for (const one of opened.splice(0).reverse()) await one.close();
});

/** An address pair and a directory on which servers run one after the other. */
class Machine {
  readonly path = join(temporaryDirectory(), 'node');
  readonly logger = new RecordedLogger();
  readonly clientAddress: string;
  readonly peerAddress: string;
  server: Server | undefined;

  constructor(port: number) {
    this.clientAddress = `127.0.0.1:${port}`;
    this.peerAddress = `127.0.0.1:${port + 1}`;
    opened.push(this);
  }

  async start(options: Partial<ServerOptions> = {}, membership = {}): Promise<Server> {
    const server = { clientListen: this.clientAddress, peerListen: this.peerAddress, etcdListen: 'none' };
    const config = { server, membership, raft: { tickMs: 10, electionTicks: 30 } };
    this.server = await startServer({ path: this.path, logger: this.logger, config, ...options });
    return this.server;
  }

  async close(): Promise<void> {
    await this.server?.stop();
    this.server = undefined;
  }

  async wipe(): Promise<void> {
    await this.close();
    rmSync(this.path, { recursive: true });
  }
}

async function machines(count: number): Promise<Machine[]> {
  const ports = await freePorts(2 * count);
  return Array.from({ length: count }, (_, i) => new Machine(ports[2 * i]!));
}

function foundersOf(all: readonly Machine[], id: number): Pick<ServerOptions, 'founders'> {
  const members = all.map(({ clientAddress, peerAddress }, i) => ({ id: i + 1, clientAddress, peerAddress }));
  return { founders: { id, members } };
}

async function connectTo(all: readonly Machine[]): Promise<Store> {
  const store = await connect({ endpoints: all.map(({ clientAddress }) => clientAddress), ...SLOW });
  opened.push(store);
  return store;
}

/** Starts one node, lets the others join it, and writes `owner`. */
async function growCluster(all: readonly Machine[], first: Partial<ServerOptions> = {}): Promise<void> {
  const { service } = await all[0]!.start(first);
  for (const machine of all.slice(1)) await machine.start({ join: all[0]!.clientAddress });
  const isGrown = async (): Promise<boolean> =>
    (await service.members()).members.every(({ role }) => role === 'voter');
  await until(isGrown, 'all to vote', 30_000);
  await (await connectTo(all)).put('owner', 'cluster');
}

for (const how of ['without flags', 'with a list of one']) {
  test(`stops a wiped first node, restarted ${how} and without a wait, when its old cluster connects to it`, async () => {
    const all = await machines(3);
    const first = how === 'without flags' ? {} : foundersOf(all.slice(0, 1), 1);
    await growCluster(all, first);
    const { clusterId } = all[0]!.server!;
    await all[0]!.wipe();
    const again = await all[0]!.start(first, { bootstrapWaitMs: 0 });
    assert.is.not(again.clusterId, clusterId);
    for (let i = 0; i < 10; i++) assert.is(text(await (await connectTo(all)).get('owner')), 'cluster');
    const reason = await again.ended;
    assert.is(reason?.code, 'MEMBER_STATE_LOST');
    assert.match(reason!.message, `of cluster ${clusterId}`);
    assert.match(reason!.message, 'kvorum member remove 1');
    await all[0]!.close();
    await rejects(all[0]!.start(first), 'MEMBER_STATE_LOST');
    // The message's other remedy: keep the new store.
    await Promise.all(all.map((machine) => machine.close()));
    rmSync(join(all[0]!.path, 'epochs.json'));
    await all[0]!.start(first);
    await (await connectTo(all.slice(0, 1))).put('owner', 'new store');
  });
}

test('refuses to start a wiped first node that its old cluster dials over TCP', async () => {
  const all = await machines(2);
  await growCluster(all);
  await all[0]!.wipe();
  await rejects(all[0]!.start({}, { bootstrapWaitMs: 30_000 }), 'MEMBER_STATE_LOST');
});

test('keeps a recovered node ready with its old join option, although it has the highest id', async () => {
  const [lost, survivor] = (await machines(2)) as [Machine, Machine];
  await growCluster([lost, survivor]);
  await Promise.all([lost.close(), survivor.close()]);
  const offline = { disk: new NodeDisk(), ports: realPorts(), config: parseConfig({}) };
  await recoverDirectory({ ...offline, path: survivor.path, bumpRevision: 1_000, confirm: async () => true });
  await survivor.start({ join: lost.clientAddress });
  assert.is((await fetch(`http://${survivor.clientAddress}/readyz/membership`)).status, 200);
});

test('stops a replaced first node that was rolled back to a copy in which it is the sole voter', async () => {
  const all = await machines(3);
  const [first, second] = all as [Machine, Machine];
  // A copy with an empty log would be refused during its start instead.
  await (await first.start()).store.put('owner', 'first');
  await first.close();
  cpSync(first.path, `${first.path}.copy`, { recursive: true });
  await growCluster(all);
  await first.wipe();
  await eventually('the removal', () => second.server!.service.memberRemove(1));
  await first.start({ join: second.clientAddress });
  await first.wipe();
  cpSync(`${first.path}.copy`, first.path, { recursive: true });
  const { ended } = await first.start();
  let message = '';
  void ended.then((reason) => {
    message = `${reason?.code} ${reason?.message}`;
  });
  await until(() => message !== '', 'the old copy to stop', 20_000);
  assert.match(message, /^MEMBER_STATE_LOST .*expects the newer member 4.*kvorum member remove 4/);
});

test('keeps a recovered node running when a member of its former cluster connects to it', async () => {
  const [survivor, lost] = (await machines(2)) as [Machine, Machine];
  await growCluster([survivor, lost]);
  const { clusterId, service } = survivor.server!;
  const { mark } = service.lineage().terms.at(-1)!;
  await lost.close();
  await survivor.close();
  const offline = { disk: new NodeDisk(), ports: realPorts(), config: parseConfig({}) };
  await recoverDirectory({ ...offline, path: survivor.path, bumpRevision: 1_000, confirm: async () => true });
  const { parent } = JSON.parse(readFileSync(join(survivor.path, 'lineage.json'), 'utf8')).lineage;
  assert.is(parent.clusterId, clusterId);
  assert.ok(parent.term > 1 || parent.mark === mark);
  const recovered = await survivor.start();
  await recovered.whenLed(10_000);
  await lost.start();
  await until(() => survivor.logger.messagesAt('warn').includes('incomingRefused'), 'a refused dial');
  assert.ok(await pending(recovered.ended));
  assert.is(text(await (await connectTo([survivor])).get('owner')), 'cluster');
});

test('refuses to bootstrap a cluster as a learner', async () => {
  const [machine] = (await machines(1)) as [Machine];
  assert.match((await rejects(machine.start({ learner: true }), 'CONFIG_INVALID')).message, 'set join');
});

test('the client refuses to connect when two endpoints belong to different clusters', async () => {
  const all = await machines(2);
  for (const machine of all) await machine.start();
  const { message } = await rejects(connectTo(all), 'CLUSTER_MISMATCH');
  for (const { server } of all) assert.match(message, `cluster ${server!.clusterId}`);
});

test('the client drops the first node that responded when most endpoints are another cluster', async () => {
  const [alone, ...others] = (await machines(3)) as [Machine, Machine, Machine];
  await alone.start();
  const store = await connectTo([alone, ...others]);
  await store.put('owner', 'alone');
  await growCluster(others);
  await until(async () => (await codeOf(store.get('owner'))) === 'CLUSTER_MISMATCH', 'a refusal', 30_000);
});

test('a connected client fails when all initial members are wiped and bootstrap again', async () => {
  const all = await machines(3);
  let hasLearned = false;
  const start = (machine: Machine): Promise<Server> => {
    const end = ({ operation }: ServiceCall, _tookMs: number, error: unknown): void => {
      const hasMark = machine.server?.service.lineage().terms[0] !== undefined;
      hasLearned ||= operation === 'members' && error === undefined && hasMark;
    };
    return machine.start({ ...foundersOf(all, all.indexOf(machine) + 1), middleware: [{ end }] });
  };
  // This client connects before the first election, when the cluster has no mark yet.
  const { clusterId } = await start(all[0]!);
  const store = await connectTo(all);
  await Promise.all(all.slice(1).map(start));
  await store.put('owner', 'first');
  await until(() => hasLearned, 'the client to ask for the members');
  await Promise.all(all.map((machine) => machine.wipe()));
  assert.is((await Promise.all(all.map(start)))[0]!.clusterId, clusterId);
  const { message } = await rejects(store.put('owner', 'stale client'), 'CLUSTER_MISMATCH');
  assert.match(message, 'bootstrapped again or rolled back');
  assert.is(await (await connectTo(all)).get('owner'), undefined);
});

test('the client survives a node restart, but fails when the node is rolled back to an old copy', async () => {
  const [machine] = (await machines(1)) as [Machine];
  await machine.start();
  const store = await connectTo([machine]);
  await store.put('owner', 'before the copy');
  await machine.close();
  cpSync(machine.path, `${machine.path}.copy`, { recursive: true });
  await (await machine.start()).whenLed(10_000);
  await eventually('a write', () => store.put('owner', 'after the copy'));
  await machine.close();
  await machine.start();
  assert.is(text(await store.get('owner')), 'after the copy');
  await machine.close();
  await machine.start({ path: `${machine.path}.copy` });
  await rejects(store.get('owner'), 'CLUSTER_MISMATCH');
  assert.is(text(await (await connectTo([machine])).get('owner')), 'before the copy');
});

test.run();

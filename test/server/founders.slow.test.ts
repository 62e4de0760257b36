/** Tests what `founders` and `join` do to a directory that has members already. */
import { createServer } from 'node:net';
import { join } from 'node:path';
import * as assert from 'uvu/assert';
import { parseAddress } from '../../src/foundation/streams/address.ts';
import { type Server, type ServerOptions, startServer } from '../../src/server/start_server.ts';
import { freePorts } from '../support/free_ports.ts';
import { rejects } from '../support/outcomes.ts';
import { temporaryDirectory } from '../support/processes.ts';
import { test } from '../support/suite.ts';
import { eventually, turns, until } from '../support/waiting.ts';

const running = new Set<Machine>();
let warnings: string[] = [];
const onWarning = ({ code, message }: Error & { code?: string }): void => {
  if (code === 'KVORUM_SPLIT_CLUSTER') warnings.push(message);
};
test.before(() => void process.on('warning', onWarning));
test.after(() => void process.off('warning', onWarning));
test.after.each(async () => {
  await Promise.all([...running].map((machine) => machine.stop()));
  warnings = [];
});

class Machine {
  readonly #path = join(temporaryDirectory(), 'node');
  readonly member: { id: number; clientAddress: string; peerAddress: string };
  #server: Server | undefined;

  constructor(id: number, clientPort: number, peerPort: number) {
    this.member = { id, clientAddress: `127.0.0.1:${clientPort}`, peerAddress: `127.0.0.1:${peerPort}` };
  }

  async restart(options: Partial<ServerOptions> = {}): Promise<Server> {
    await this.stop();
    const config = {
      server: { clientListen: this.member.clientAddress, peerListen: this.member.peerAddress },
      raft: { tickMs: 10 },
      storage: { durability: 'os' },
      membership: { bootstrapWaitMs: 0 },
    } as const;
    this.#server = await startServer({ path: this.#path, config, ...options });
    running.add(this);
    await turns(1);
    return this.#server;
  }

  async stop(): Promise<void> {
    running.delete(this);
    await this.#server?.stop();
    this.#server = undefined;
  }

  /** Returns the body of a probe that fails, or 'ok'. */
  async probe(path = '/readyz?exclude=startup'): Promise<string> {
    const response = await fetch(`http://${this.member.clientAddress}${path}`);
    const body = await response.text();
    return response.ok ? 'ok' : body;
  }

  untilReady(): Promise<void> {
    return until(async () => (await this.probe()) === 'ok', 'readiness', 20_000);
  }
}

async function twoMachines(): Promise<[Machine, Machine]> {
  const [a, b, c, d] = (await freePorts(4)) as [number, number, number, number];
  return [new Machine(1, a, b), new Machine(2, c, d)];
}

test('a node that ran alone stays ready when join is an unset variable', async () => {
  const [one] = await twoMachines();
  await one.restart();
  for (const join of ['', null, ['']]) {
    await one.restart({ join: join as string });
    await one.untilReady();
  }
  assert.equal(warnings, []);
});

test('refuses founders and join for a directory that has run alone, and keeps its data', async () => {
  const [one, other] = await twoMachines();
  const founders = { members: [one.member, other.member] };
  const join = other.member.clientAddress;
  await (await one.restart()).store.put('key', 'value');
  for (const [options, otherRuns] of [
    [{ founders }, false],
    [{ join }, false],
    [{ join: [one.member.clientAddress, join] as never }, false],
    [{ join }, true],
  ] as const) {
    if (otherRuns) await other.restart();
    const { message } = await rejects(one.restart(options), 'CONFIG_INVALID');
    assert.match(message, /has run alone.*empty director/);
  }
  assert.ok(await (await one.restart()).store.get('key'));
  assert.equal(warnings, []);
});

test('refuses a directory that has run alone before it opens a port', async () => {
  const [one, other] = await twoMachines();
  await one.restart();
  await one.stop();
  // An attempt to listen would fail with another error.
  const [peer, client] = [one.member.peerAddress, one.member.clientAddress].map((address) =>
    createServer().listen(parseAddress(address).port, '127.0.0.1'),
  );
  await rejects(one.restart({ join: other.member.clientAddress }), 'CONFIG_INVALID').finally(() => {
    peer!.close();
    client!.close();
  });
});

test('a single node is ready and silent when founders or join name only itself', async () => {
  const [one] = await twoMachines();
  const { clientAddress } = one.member;
  for (const options of [
    {},
    { founders: { members: [one.member] } },
    { join: clientAddress },
    { join: clientAddress.replace('127.0.0.1', 'localhost') },
    // Only a lookup shows this to be the same host.
    { join: clientAddress.replace('127.0.0.1', '127.1') },
  ]) {
    await one.restart(options);
    assert.is(await one.probe(), 'ok');
  }
  assert.equal(warnings, []);
});

test('starts the first member with a join that lists the member that has joined it', async () => {
  const [one, other] = await twoMachines();
  await one.restart();
  await other.restart({ join: one.member.clientAddress, learner: true });
  await one.restart({ join: [one.member.clientAddress, other.member.clientAddress] as never });
  await one.untilReady();
  assert.equal(warnings, []);
});

test('the last member of a cluster is ready with its old options, until they lead to another cluster', async () => {
  for (const way of ['founders', 'join']) {
    const [one, other] = await twoMachines();
    const founders = { members: [one.member, other.member] };
    const options = way === 'founders' ? { founders } : { join: other.member.clientAddress };
    await other.restart(way === 'founders' ? options : {});
    const { service, nodeId } = await one.restart(options);
    await eventually('the removal', () => service.memberRemove(3 - nodeId), 20_000);
    await other.stop();
    await one.restart(options);
    await one.untilReady();
    assert.equal(warnings, []);
    if (way === 'founders') continue;
    const { clientAddress, peerAddress } = other.member;
    const [clientPort, peerPort] = [clientAddress, peerAddress].map((one) => Number(one.split(':')[1]));
    const { clusterId } = await new Machine(2, clientPort!, peerPort!).restart();
    await until(async () => (await one.probe()) !== 'ok', 'the other cluster to be noticed', 20_000);
    assert.match(warnings.join(), `cluster ${clusterId}`);
    assert.match((await rejects(one.restart(options), 'CONFIG_INVALID')).message, `cluster ${clusterId}`);
  }
});

test('a member with peers warns but stays ready when join leads to another cluster', async () => {
  const [one, other] = await twoMachines();
  const [stranger] = await twoMachines();
  await one.restart();
  await other.restart({ join: one.member.clientAddress, learner: true });
  const { clusterId } = await stranger.restart();
  await one.restart({ join: stranger.member.clientAddress });
  await until(() => warnings.join().includes(`cluster ${clusterId}`), 'the warning', 20_000);
  await one.untilReady();
});

test.run();

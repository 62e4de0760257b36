/** Tests what `founders` and `join` do to a directory that has members already. */
import { join } from 'node:path';
import * as assert from 'uvu/assert';
import { VACANT_RETRY_MS } from '../../src/node/checks/fork_check.ts';
import { type Server, type ServerOptions, startServer } from '../../src/server/start_server.ts';
import { freePorts } from '../support/free_ports.ts';
import { temporaryDirectory } from '../support/processes.ts';
import { RecordedLogger } from '../support/recorded_logger.ts';
import { test } from '../support/suite.ts';
import { eventually, sleep, turns, until } from '../support/waiting.ts';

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

test('a node that ran alone warns and is not ready when given founders or join, and keeps its data', async () => {
  const [one, other] = await twoMachines();
  const founders = { members: [one.member, other.member] };
  const join = other.member.clientAddress;
  await (await one.restart()).store.put('key', 'value');
  for (const [options, otherRuns] of [
    [{ founders }, false],
    [{ join }, false],
    [{ join }, true],
  ] as const) {
    if (otherRuns) await other.restart();
    const { store } = await one.restart(options);
    assert.match(warnings.pop() ?? 'no warning', /not replicated.*empty director/);
    assert.match(await one.probe(), /\[-\]membership failed: this node is standalone/);
    assert.match(await one.probe('/health'), 'standalone');
    assert.is(await one.probe('/livez'), 'ok');
    assert.ok(await store.get('key'));
  }
  const logger = new RecordedLogger();
  await one.restart({ founders, logger });
  assert.is(logger.lines.find(({ message }) => message.includes('not replicated'))?.facts?.['listed'], 2);
  assert.match(logger.messagesAt('warn').join(), 'not replicated');
  assert.equal(warnings, []);
});

test('a node that ran alone keeps its data when the other founders dial it', async () => {
  const [one, other] = await twoMachines();
  const founders = { members: [one.member, other.member] };
  await (await one.restart()).store.put('key', 'value');
  const logger = new RecordedLogger();
  await one.restart({ founders, logger });
  await other.restart({ founders });
  // The second dial is the evidence against an emptied node, and the fourth is the last quick one.
  await until(() => warnings.length > 0, 'the rejection of a dial');
  await sleep(4 * VACANT_RETRY_MS);
  assert.equal(logger.messagesAt('error'), []);
  await other.stop();
  assert.ok(await (await one.restart()).store.get('key'));
});

test("a node that ran alone does not take the addresses of the list's first member", async () => {
  const [first, one] = await twoMachines();
  await one.restart();
  const { service } = await one.restart({ founders: { members: [first.member, one.member] } });
  assert.equal(service.knownMembers(), [{ ...one.member, id: 1 }]);
});

test('a single node is ready and silent when founders or join name only itself', async () => {
  const [one] = await twoMachines();
  const { clientAddress } = one.member;
  for (const options of [
    {},
    { founders: { members: [one.member] } },
    { join: clientAddress },
    { join: clientAddress.replace('127.0.0.1', 'localhost') },
  ]) {
    await one.restart(options);
    assert.is(await one.probe(), 'ok');
  }
  assert.equal(warnings, []);
});

test('a standalone node with founders becomes ready when another node joins it', async () => {
  const [one, other] = await twoMachines();
  await one.restart();
  await one.restart({ founders: { members: [one.member, other.member] } });
  assert.is.not(await one.probe(), 'ok');
  await other.restart({ join: one.member.clientAddress, learner: true });
  await one.untilReady();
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

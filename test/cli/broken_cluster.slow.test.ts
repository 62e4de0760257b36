/** What `kvorum status` and the snapshots say of a cluster that loses one voter after the other. */
import { existsSync } from 'node:fs';
import * as assert from 'uvu/assert';
import { connect } from '../../src/client/connect.ts';
import type { StoreSnapshot } from '../../src/client/types/maintenance_types.ts';
import { silentLogger } from '../../src/foundation/observability/logger.ts';
import { realPorts } from '../../src/foundation/real_ports.ts';
import type { KvorumNode } from '../../src/node/node.ts';
import { type Server, startServerOn } from '../../src/server/start_server.ts';
import { NodeDisk } from '../../src/storage/disk/node_disk.ts';
import { failureOf } from '../support/outcomes.ts';
import { killAll, kvorum, reuseCommandProcess, temporaryDirectory } from '../support/processes.ts';
import { test } from '../support/suite.ts';
import { eventually } from '../support/waiting.ts';

reuseCommandProcess();

const folder = temporaryDirectory();
const servers: Server[] = [];
const nodes: KvorumNode[] = [];
const run = (...args: string[]) => kvorum([...args, '--endpoints', servers[0]!.clientAddress]);
const untilStatus = (status: number, ...args: string[]) =>
  eventually(`status ${args.join(' ')} exits with ${status}`, async () => {
    const ended = await run('status', ...args);
    return ended.status === status ? ended : undefined;
  });

async function revisionOf(taking: Promise<StoreSnapshot>): Promise<number> {
  const { revision, sizeBytes, chunks } = await taking;
  let readBytes = 0;
  for await (const chunk of chunks) readBytes += chunk.length;
  assert.is(readBytes, sizeBytes);
  return revision;
}

test.before(async () => {
  const config = {
    server: { clientListen: '127.0.0.1:0', peerListen: '127.0.0.1:0' },
    storage: { durability: 'os' as const },
    node: { requestTimeoutMs: 2_000 },
  };
  for (const name of 'abc') {
    const join = servers[0]?.clientAddress;
    const { server, node } = await startServerOn(
      { ports: realPorts(), disk: new NodeDisk() },
      { path: `${folder}/${name}`, config, logger: silentLogger, ...(join && { join: [join] }) },
    );
    servers.push(server);
    nodes.push(node);
    await server.whenLed();
  }
  await eventually('three voters', async () =>
    (await servers[0]!.members()).every(({ role }) => role !== 'learner') ? true : undefined,
  );
});

test("a follower's snapshot has a write that was just acknowledged, even beside an older snapshot", async () => {
  const [leader, follower] = servers as [Server, Server];
  for (let round = 0; round < 10; round++) {
    const older = revisionOf(follower.store.snapshot());
    const { revision } = await leader.store.put('order', String(round));
    assert.ok((await revisionOf(follower.store.snapshot())) >= revision);
    await older;
  }
});

test('status --check fails for an alarm, and says so', async () => {
  await untilStatus(0, '--check');
  const { maintenance } = servers[0]!.store;
  await maintenance.changeAlarm('raise', { type: 'nospace', member: 1 });
  assert.match((await untilStatus(1, '--check')).stderr, 'check failed: alarm nospace');
  assert.is((await run('status')).status, 0);
  await maintenance.changeAlarm('clear', { type: 'nospace', member: 1 });
  await untilStatus(0, '--check');
});

test('status --check fails while a voter lacks a write', async () => {
  const { applier } = nodes[2]!.parts.replication;
  await applier.pause();
  try {
    await servers[0]!.store.put('before the check', '');
    const { status, stdout } = await run('status', '--check', '--json');
    assert.is(status, 1);
    assert.match(JSON.parse(stdout).problems.join(), /^voter 3 is behind: it has applied index \d+ of \d+/);
  } finally {
    applier.resume();
  }
  await untilStatus(0, '--check');
});

test('status --check fails for a missing voter, and a plain status does not', async () => {
  await servers.pop()!.stop();
  await untilStatus(0);
  const { status, stdout } = await run('status', '--check', '--json');
  assert.equal([status, JSON.parse(stdout).problems], [1, ['voter 3 is missing']]);
});

test('status fails and shows no ok without a leader', async () => {
  await servers.pop()!.stop();
  const { stdout } = await untilStatus(1);
  assert.match(stdout, 'NO_LEADER');
  assert.not.match(stdout, /\bok\b/);
  const json = await run('status', '--json');
  assert.equal([json.status, JSON.parse(json.stdout).nodes[0].health], [1, 'NO_LEADER']);
});

test('snapshot save needs --stale without a leader', async () => {
  const file = `${folder}/saved.snapshot`;
  const refused = await run('snapshot', 'save', file, '--timeout', '1s');
  assert.equal([refused.status, existsSync(file)], [1, false]);
  assert.match(refused.stderr, '--stale');
  assert.equal([(await run('snapshot', 'save', file, '--stale')).status, existsSync(file)], [0, true]);
});

test("a client's and a member's snapshot need stale without a leader", async () => {
  await using client = await connect({ endpoints: [servers[0]!.clientAddress] });
  for (const store of [client, servers[0]!.store]) {
    assert.match((await failureOf(store.snapshot({ timeoutMs: 500 }))).message, 'stale: true');
    assert.ok((await revisionOf(store.snapshot({ stale: true }))) > 0);
  }
});

test('GET /v1/snapshot needs stale without a leader', async () => {
  const url = `http://${servers[0]!.clientAddress}/v1/snapshot`;
  const refused = await fetch(url);
  assert.equal([refused.ok, (await refused.text()).includes('?stale')], [false, true]);
  const stale = await fetch(`${url}?stale`);
  assert.is((await stale.arrayBuffer()).byteLength, Number(stale.headers.get('content-length')));
  assert.is(stale.status, 200);
});

test.after(async () => {
  await Promise.all(servers.map((server) => server.stop()));
  await killAll();
});

test.run();

/**
 * Tests moving a single node (to another port, another machine, or from embedded use to a server) and then
 * growing it into a cluster. An unreachable node must be reported.
 */
// waits: for nodes that look for each other
import { cpSync } from 'node:fs';
import * as assert from 'uvu/assert';
import { open } from '../../../src/index.ts';
import { freePorts, listenOn } from '../../support/free_ports.ts';
import {
  Command,
  killAll,
  kvorum,
  localBasePort,
  reuseCommandProcess,
  type ServedNode,
  serve,
  startLocal,
  statusOf,
  temporaryDirectory,
} from '../../support/processes.ts';
import { test } from '../../support/suite.ts';
import { eventually } from '../../support/waiting.ts';

reuseCommandProcess();

const WITHOUT_ETCD = ['--etcd-listen', 'none'];

async function start(data: string, args: string[] = []): Promise<ServedNode & { peers: string }> {
  const [clientPort, peerPort] = (await freePorts(2)) as [number, number];
  const node = await serve({ data, clientPort, peerPort, args: [...WITHOUT_ETCD, ...args] });
  return { ...node, peers: `127.0.0.1:${peerPort}` };
}

interface ListedMember {
  readonly id: number;
  readonly peerAddress: string;
  readonly clientAddress: string;
}

async function membersAt(endpoint: string): Promise<string[]> {
  const { stdout, stderr } = await kvorum(['member', 'list', '--json', '--endpoints', endpoint]);
  assert.is(stderr, '');
  const { members }: { members: ListedMember[] } = JSON.parse(stdout);
  return members.map(({ id, peerAddress, clientAddress }) => `${id} ${peerAddress} ${clientAddress}`);
}

/** Checks that a second node joins, receives the data, becomes a voter and accepts writes. */
async function assertSecondNodeJoins(one: ServedNode & { peers: string }, directory: string): Promise<void> {
  assert.equal(await membersAt(one.endpoint), [`1 ${one.peers} ${one.endpoint}`]);
  const two = await start(`${directory}/second`, ['--join', one.endpoint]);
  await eventually(
    'the second vote',
    async () =>
      (await statusOf([two.endpoint])).some(({ id, role }) => id === 2 && role === 'follower') || undefined,
  );
  const read = await kvorum(['get', 'before', '--endpoints', two.endpoint]);
  assert.is(read.stdout.trim(), 'there', read.stderr);
  const written = await kvorum(['put', 'after', 'too', '--endpoints', two.endpoint]);
  assert.is(written.status, 0, written.stderr);
  await Promise.all([one.command.stop(), two.command.stop()]);
}

test('a single node moved to a new address accepts joining members there', async () => {
  const directory = temporaryDirectory();
  const first = await start(`${directory}/first`);
  await kvorum(['put', 'before', 'there', '--endpoints', first.endpoint]);
  await first.command.stop();
  cpSync(`${directory}/first`, `${directory}/moved`, { recursive: true });
  await assertSecondNodeJoins(await start(`${directory}/moved`), directory);
});

test('converts an embedded store into a server, and then into a cluster', async () => {
  const directory = temporaryDirectory();
  const store = await open({ path: `${directory}/embedded` });
  await store.put('before', 'there');
  await store.close();
  await assertSecondNodeJoins(await start(`${directory}/embedded`), directory);
});

test('nodes find each other through the initial member list when the whole cluster moves', async () => {
  const data = temporaryDirectory();
  const before = await startLocal(3, data, await localBasePort(3));
  const written = await kvorum(['put', 'before', 'there', '--endpoints', before.endpoints.join()]);
  assert.is(written.status, 0, written.stderr);
  await before.command.stop();
  const after = await startLocal(3, data, await localBasePort(3));
  const read = await kvorum(['get', 'before', '--endpoints', after.endpoints.join()]);
  assert.is(read.stdout.trim(), 'there', read.stderr);
  await after.command.stop();
});

test('a node does not join when it cannot reach the leader, and lists the addresses it tried', async () => {
  const directory = temporaryDirectory();
  const [nowhere, ...own] = (await freePorts(3)) as [number, number, number];
  // The listener at the advertised address is not a Kvorum node.
  const stranger = (await listenOn(nowhere))!;
  stranger.on('connection', (socket) => socket.destroy());
  const one = await start(`${directory}/one`, ['--peer-advertise', `127.0.0.1:${nowhere}`]);
  const addresses = ['--listen', `127.0.0.1:${own[0]}`, '--peer-listen', `127.0.0.1:${own[1]}`];
  const joining = [
    'serve',
    '--data',
    `${directory}/two`,
    ...addresses,
    '--join',
    one.endpoint,
    ...WITHOUT_ETCD,
  ];
  const { status, stderr } = await new Command(joining).ended;
  assert.is(status, 1);
  assert.match(stderr, new RegExp(`node 1, at .* 127\\.0\\.0\\.1:${nowhere} .*--peer-advertise`));
  assert.is((await membersAt(one.endpoint)).length, 1, 'and nobody was added');
  await one.command.stop();
  stranger.close();
});

test.after(killAll);

test.run();

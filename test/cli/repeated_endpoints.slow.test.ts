/** Tests that repeated `--endpoints` fail over within the cluster of the last one, and never leave it. */
import { once } from 'node:events';
import { createServer, type Socket } from 'node:net';
import * as assert from 'uvu/assert';
import { parseAddress } from '../../src/foundation/address.ts';
import { silentLogger } from '../../src/foundation/observability/logger.ts';
import { type Server, startServer } from '../../src/server/start_server.ts';
import { freePorts } from '../support/free_ports.ts';
import { killAll, kvorum, reuseCommandProcess, temporaryDirectory } from '../support/processes.ts';
import { test } from '../support/suite.ts';

reuseCommandProcess();

const servers: Server[] = [];
/** Two members that run, the address of their former leader, and a node of another cluster. */
let [a, b, down, foreign] = ['', '', '', ''];
let keyCount = 0;

async function start(server: Record<string, string> = {}): Promise<Server> {
  const config = { server: { clientListen: '127.0.0.1:0', peerListen: '127.0.0.1:0', ...server } };
  servers.push(await startServer({ path: temporaryDirectory(), config, logger: silentLogger }));
  return servers.at(-1)!;
}

test.before(async () => {
  const addresses = (await freePorts(6)).map((port) => `127.0.0.1:${port}`);
  const members = [1, 2, 3].map((id) => ({
    id,
    clientAddress: addresses[id - 1]!,
    peerAddress: addresses[id + 2]!,
  }));
  const cluster = await Promise.all(
    members.map(({ id, clientAddress, peerAddress }) =>
      startServer({
        path: temporaryDirectory(),
        config: { server: { clientListen: clientAddress, peerListen: peerAddress } },
        founders: { id, members },
        logger: silentLogger,
      }),
    ),
  );
  await Promise.all(cluster.map((server) => server.whenLed(30_000)));
  const { leader } = await cluster[0]!.service.members();
  const [stopped] = cluster.splice(leader - 1, 1);
  await stopped!.stop();
  servers.push(...cluster);
  await start();
  [a = '', b = '', foreign = ''] = servers.map(({ clientAddress }) => clientAddress);
  down = stopped!.clientAddress;
});
test.after(async () => {
  await Promise.all(servers.map((server) => server.stop()));
});
test.after(killAll);

const flagsOf = (lists: readonly string[]): string[] => lists.flatMap((list) => ['--endpoints', list]);

/** Puts a new key. Returns the addresses of the nodes that have it, and whether the command has warned. */
async function put(lists: readonly string[], timeout = '20s', env = {}): Promise<[string[], boolean]> {
  const key = `k${keyCount++}`;
  const { stderr } = await kvorum([...flagsOf(lists), '--timeout', timeout, 'put', key, 'v'], { env });
  const holders: string[] = [];
  for (const { store, clientAddress } of servers) if (await store.get(key)) holders.push(clientAddress);
  return [holders, stderr.includes('only the last --endpoints')];
}

test('fails over to the earlier members when the last is down', async () => {
  const alias = (address: string): string => address.replace('127.0.0.1', 'localhost');
  for (const lists of [
    [a, b, down],
    [a, down, b],
    [down, a, down],
    [`${a},${b}`, down],
    [a, `127.0.0.1:${(await freePorts(1))[0]}, ${down}`],
    [a, alias(down)],
    [alias(a), `http://${down}`],
    [a, down.replace('127.0.0.1', '127.1')],
    ['', a, down],
  ])
    assert.equal(await put(lists, '20s', { KVORUM_ENDPOINTS: foreign }), [[a, b], false], lists.join(' '));
  assert.equal(await put([foreign, a, down]), [[a, b], true]);
});

test('fails over when the last accepts connections and never answers', async () => {
  const sockets: Socket[] = [];
  const silent = createServer((socket) => sockets.push(socket.on('error', () => socket.destroy())));
  await once(silent.listen(parseAddress(down)), 'listening');
  try {
    assert.equal(await put([a, b, down]), [[a, b], false]);
  } finally {
    for (const socket of sockets) socket.destroy();
    await once(silent.close(), 'close');
  }
});

test('fails over in commands for operators and in the shell, whose lines may name their own', async () => {
  const flags = flagsOf([a, down]);
  assert.match((await kvorum([...flags, 'member', 'list'])).stdout, down);
  const input = `put line v\nget line\nget line --endpoints ${down} --timeout 300ms\n`;
  const { stdout, stderr } = await kvorum([...flags, 'shell'], { input });
  assert.match(stdout, /^v$/m);
  assert.match(stderr, /line 3 failed/);
});

test('writes nowhere when the last is down and no earlier flag names its cluster', async () => {
  assert.equal(await put([foreign, down], '500ms'), [[], true]);
  assert.equal(await put([down], '500ms', { KVORUM_ENDPOINTS: a }), [[], false]);
  // As through a tunnel: the node calls itself by an address that means another node here.
  const [port] = await freePorts(1);
  const tunnelled = await start({ clientListen: `127.0.0.1:${port}`, clientAdvertise: down });
  try {
    assert.equal(await put([`127.0.0.1:${port}`, down], '500ms'), [[], true]);
  } finally {
    servers.pop();
    await tunnelled.stop();
  }
});

test('follows the last when it is another cluster, even at the address of a member', async () => {
  assert.equal(await put([a, b, foreign]), [[foreign], true]);
  await start({ clientListen: down });
  assert.equal(await put([a, b, down]), [[down], true]);
});

test.run();

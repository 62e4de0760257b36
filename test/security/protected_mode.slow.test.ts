/** Tests protected mode. All ports are on loopback, and their sockets report another machine's address. */
// alone: replaces the remote address of sockets
import { once } from 'node:events';
import { connect as connectHttp2, type IncomingHttpHeaders } from 'node:http2';
import { Socket } from 'node:net';
import { join } from 'node:path';
import * as assert from 'uvu/assert';
import { initFolder } from '../../src/cli/certificates/certificate_folder.ts';
import type { ConfigInput } from '../../src/foundation/settings/config.ts';
import { connect, type Server, silentLogger, startServer } from '../../src/index.ts';
import { freePorts } from '../support/free_ports.ts';
import { codeOf, rejects } from '../support/outcomes.ts';
import { temporaryDirectory } from '../support/processes.ts';
import { test } from '../support/suite.ts';
import { until } from '../support/waiting.ts';

const WHY = /protected mode: .*auth enable.*--insecure/;
const ROOT = { user: 'root', password: 'password of root' };
const ANY_PORTS = { clientListen: '127.0.0.1:0', peerListen: '127.0.0.1:0', etcdListen: '127.0.0.1:0' };

/** The address that the clients of a port appear to have. */
const clientAddresses = new Map<number | undefined, string>();
// `remoteAddress` cannot be redefined, so this replaces the method behind it.
const peerName: (this: Socket) => object = Reflect.get(Socket.prototype, '_getpeername');
Reflect.set(Socket.prototype, '_getpeername', function (this: Socket): object {
  const address = clientAddresses.get(this.localPort);
  return { ...peerName.call(this), ...(address !== undefined && { address }) };
});

function reachFrom(host: string, server: Server): Server {
  for (const address of [server.clientAddress, server.etcdAddress!])
    clientAddresses.set(Number(address.split(':')[1]), host);
  return server;
}

async function start(config: ConfigInput = {}, more: object = {}): Promise<Server> {
  const settings = { ...config, server: { ...ANY_PORTS, ...config.server } };
  const server = await startServer({
    path: temporaryDirectory(),
    logger: silentLogger,
    config: settings,
    ...more,
  });
  return reachFrom('192.0.2.7', server);
}

async function enableAuth({ store }: Server): Promise<void> {
  await store.auth.addUser(ROOT.user, ROOT.password);
  await store.auth.grantRole('root', 'root');
  await store.auth.enable();
}

async function put({ clientAddress }: Server, options: object = {}): Promise<void> {
  await using store = await connect({ endpoints: [clientAddress], ...options });
  await store.put('a', 'b');
}

/** Makes a gRPC call with an empty message. Returns its status and message. */
async function grpc(address: string, path: string): Promise<string> {
  const session = connectHttp2(`http://${address}`);
  const call = session.request({ ':method': 'POST', ':path': path, 'content-type': 'application/grpc' });
  const fields: IncomingHttpHeaders = {};
  for (const event of ['response', 'trailers']) call.on(event, (more) => Object.assign(fields, more));
  await once(call.end(Buffer.alloc(5)).resume(), 'close');
  session.close();
  return `${fields['grpc-status']} ${decodeURIComponent(String(fields['grpc-message']))}`;
}

test('tells another machine why it is refused, in every protocol and on both ports', async () => {
  await using server = await start();
  await server.store.put('card', '4711');
  assert.match((await rejects(put(server), 'AUTH_FAILED')).message, WHY);
  assert.match((await rejects(start({}, { join: server.clientAddress }), 'AUTH_FAILED')).message, WHY);
  for (const address of [server.clientAddress, server.etcdAddress!]) {
    for (const route of ['GET /v1/kv/card', 'GET /v1/snapshot', 'GET /console', 'POST /v3/kv/range']) {
      const [method, path] = route.split(' ') as [string, string];
      const response = await fetch(`http://${address}${path}`, { method });
      const body: { detail?: string; message?: string } = JSON.parse(await response.text());
      assert.is(response.status, 403, route);
      assert.match(String(path.startsWith('/v3') ? body.message : body.detail), WHY);
    }
    assert.match(await grpc(address, '/etcdserverpb.Maintenance/Status'), /^7 protected mode/);
  }
});

test('answers probes and metrics from another machine', async () => {
  await using server = await start();
  await server.store.put('a', 'b');
  for (const page of ['livez', 'readyz/shutdown', 'health', 'version', 'metrics'])
    assert.is((await fetch(`http://${server.clientAddress}/${page}`)).status, 200, page);
  assert.match(await grpc(server.clientAddress, '/grpc.health.v1.Health/Check'), /^0 /);
});

test('serves loopback in any spelling, and every machine with insecure', async () => {
  await using server = await start();
  for (const host of ['127.0.0.9', '::1', '::ffff:127.0.0.1']) await put(reachFrom(host, server));
  for (const host of ['::ffff:192.0.2.7', 'fe80::1%eth0', '::'])
    await rejects(put(reachFrom(host, server)), 'AUTH_FAILED');
  await using open = await start({ server: { insecure: 'yes' } });
  await put(open);
});

test('follows auth enable and auth disable, also on open connections', async () => {
  await using server = await start();
  const url = `http://${server.clientAddress}/v1`;
  const headers = { authorization: `Basic ${btoa(`${ROOT.user}:${ROOT.password}`)}` };
  assert.is((await fetch(`${url}/kv/a`, { headers })).status, 403);
  await enableAuth(server);
  assert.is(await codeOf(put(server)), 'USER_EMPTY');
  await using store = await connect({ endpoints: [server.clientAddress], ...ROOT, timeoutMs: 2_000 });
  const { revision } = await store.put('a', 'before');
  const events = store.watch({ prefix: 'a', fromRevision: revision })[Symbol.asyncIterator]();
  await events.next();
  const stream = await fetch(`${url}/watch?prefix=a`, { headers });
  assert.is(stream.status, 200);

  await store.auth.disable();
  await server.store.put('a', 'after');
  assert.not.match(await stream.text(), /after|YWZ0ZXI/);
  const next = events.next().then(
    ({ done }) => (done ? 'ended' : 'an event'),
    () => 'ended',
  );
  assert.match((await rejects(store.get('a'), 'AUTH_FAILED')).message, WHY);
  assert.is((await fetch(`${url}/kv/a`, { headers })).status, 403);
  await store.close();
  assert.is(await next, 'ended');
});

test('refuses with a retryable error while the node knows no leader', async () => {
  const ports = await freePorts(4);
  const members = [1, 2].map((id) => ({
    id,
    clientAddress: `127.0.0.1:${ports[id - 1]}`,
    peerAddress: `127.0.0.1:${ports[id + 1]}`,
  }));
  const { clientAddress: clientListen, peerAddress: peerListen } = members[0]!;
  await using server = await start(
    { server: { clientListen, peerListen } },
    { founders: { id: 1, members } },
  );
  const response = await fetch(`http://${server.clientAddress}/v1/kv/a?level=eventual`);
  assert.is(response.status, 503);
  assert.match(await response.text(), 'cannot tell yet');
  assert.match(await grpc(clientListen, '/etcdserverpb.KV/Range'), /^14 this node cannot tell yet/);
});

test('refuses an anonymous call at once, since catching up may reveal that authentication is off', async () => {
  await using server = await start();
  await enableAuth(server);
  const second = await start({}, { join: server.clientAddress, joinAs: ROOT });
  await until(async () => (await server.members()).every(({ role }) => role === 'voter'), 'two voters');
  await second.stop();
  await until(() => server.service.summary().leader === 0, 'no leader');
  const response = await fetch(`http://${server.clientAddress}/v1/kv/a`, { method: 'PUT', body: 'b' });
  assert.is(response.status, 401);
});

test('is lifted by a client certificate, but not by TLS alone', async () => {
  const folder = temporaryDirectory();
  await initFolder(folder, {});
  const filesOf = (stem: string) => ({
    certFile: join(folder, `${stem}.pem`),
    keyFile: join(folder, `${stem}-key.pem`),
  });
  const caFile = join(folder, 'ca.pem');
  const verifying = { ...filesOf('node-shared'), trustedCaFile: caFile };
  for (const [tls, anonymous] of [
    [filesOf('node-shared'), { tls: { caFile } }],
    [{ ...verifying, clientCertAuth: 'optional' }, { tls: { caFile } }],
    [{ ...verifying, mode: 'both' }, {}],
  ] as const) {
    await using server = await start({ tls });
    assert.match((await rejects(put(server, anonymous), 'AUTH_FAILED')).message, WHY);
    if ('trustedCaFile' in tls) await put(server, { tls: { caFile, ...filesOf('client-root') } });
  }
  const config = { tls: verifying, peerTls: verifying };
  await using first = await start(config);
  const joinAs = { tls: { ...filesOf('node-shared'), caFile } };
  await using second = await start(config, { join: first.clientAddress, joinAs });
  assert.is(second.clusterId, first.clusterId);
});

test.run();

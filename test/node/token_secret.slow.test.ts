/** Tests what the token secret in a copy of the store is good for. */
import { randomBytes } from 'node:crypto';
import { writeFileSync } from 'node:fs';
import * as assert from 'uvu/assert';
import { silentLogger } from '../../src/foundation/observability/logger.ts';
import { realPorts } from '../../src/foundation/real_ports.ts';
import { type ConfigInput, parseConfig } from '../../src/foundation/settings/config.ts';
import { connect } from '../../src/index.ts';
import { restoreDirectory } from '../../src/node/offline/restore.ts';
import { type Server, startServer } from '../../src/server/start_server.ts';
import { NodeDisk } from '../../src/storage/disk/node_disk.ts';
import { RestClient } from '../api/rest/rest_client.ts';
import { ecKeys, publicPem, writePrivateFile } from '../security/jwt/jwt_lab.ts';
import { base64 } from '../support/bytes.ts';
import { killAll, temporaryDirectory } from '../support/processes.ts';
import { test } from '../support/suite.ts';

const keys = temporaryDirectory();
const JWT = `jwt,priv-key=${writePrivateFile(keys, 'key', randomBytes(32).toString('hex'))},sign-method=HS256`;
const VERIFY_ONLY = `jwt,pub-key=${writePrivateFile(keys, 'pub', publicPem(ecKeys()))},sign-method=ES256`;
const ROOT = { user: 'root', password: 'secret' };

async function withServer<T>(
  path: string,
  config: ConfigInput,
  use: (server: Server) => Promise<T>,
): Promise<T> {
  await using server = await startServer({
    path,
    logger: silentLogger,
    config: {
      server: { clientListen: '127.0.0.1:0', peerListen: '127.0.0.1:0', etcdListen: 'none' },
      storage: { durability: 'os' },
      ...config,
    },
  });
  await server.whenLed(30_000);
  return await use(server);
}

async function logIn({ clientAddress }: Server): Promise<string> {
  const headers = { authorization: `Basic ${base64('root:secret')}` };
  return (await new RestClient(clientAddress).json('login', { method: 'POST', headers })).token;
}

/** Enables authentication, and returns a token of root. */
async function secure(server: Server): Promise<string> {
  await using store = await connect({ endpoints: [server.clientAddress] });
  await store.auth.addUser(ROOT.user, ROOT.password);
  await store.auth.grantRole('root', 'root');
  await store.auth.enable();
  return await logIn(server);
}

/** Returns whether the server accepts the token, for a call and for a renewal alike. */
async function accepts(server: Server, token: string): Promise<boolean> {
  await using store = await connect({ endpoints: [server.clientAddress] });
  // Waits until a restarted node has applied its users.
  assert.ok((await store.auth.status()).enabled);
  const rest = new RestClient(server.clientAddress);
  const headers = { authorization: `Bearer ${token}` };
  const { status } = await rest.request('users', { headers });
  assert.is((await rest.request('login', { method: 'POST', headers })).status, status);
  assert.ok([200, 401].includes(status), `status ${status}`);
  return status === 200;
}

test('refuses a simple token when the node is set to JWTs, unless a setting accepts it', async () => {
  const path = temporaryDirectory();
  const simple = await withServer(path, {}, secure);
  const acceptsWith = (auth: ConfigInput['auth']) =>
    withServer(path, { auth }, (one) => accepts(one, simple));
  assert.is(await acceptsWith({ token: JWT }), false);
  assert.is(await acceptsWith({ token: VERIFY_ONLY }), false);
  assert.is(await acceptsWith({ token: JWT, acceptSimpleTokens: 'yes' }), true);
  assert.is(await acceptsWith({ token: 'simple' }), true);
});

test('refuses a simple token when it lasts longer than the setting allows', async () => {
  const path = temporaryDirectory();
  const long = await withServer(path, { node: { tokenTtlMs: 7_200_000 } }, secure);
  assert.is(await withServer(path, {}, (server) => accepts(server, long)), false);
});

for (const token of ['simple', JWT])
  test(`shares no token with a restored copy when both issue ${token.split(',')[0]} tokens`, () =>
    withServer(temporaryDirectory(), { auth: { token } }, async (original) => {
      const ofOriginal = await secure(original);
      const file = `${temporaryDirectory()}/snapshot`;
      const headers = { authorization: ofOriginal };
      const snapshot = await fetch(`http://${original.clientAddress}/v1/snapshot`, { headers });
      writeFileSync(file, new Uint8Array(await snapshot.arrayBuffer()));
      const path = temporaryDirectory();
      const members = [{ id: 1, peerAddress: '127.0.0.1:1', clientAddress: '127.0.0.1:2' }];
      const offline = { disk: new NodeDisk(), ports: realPorts(), config: parseConfig({}) };
      await restoreDirectory({ ...offline, file, path, nodeId: 1, members, bumpRevision: 0 });
      await withServer(path, { auth: { token } }, async (copy) => {
        const ofCopy = await logIn(copy);
        assert.equal([await accepts(copy, ofCopy), await accepts(copy, ofOriginal)], [true, false]);
        assert.equal([await accepts(original, ofCopy), await accepts(original, ofOriginal)], [false, true]);
      });
    }));

for (const token of ['simple', JWT])
  test(`ends ${token.split(',')[0]} tokens on a rotation, while a client with a password goes on`, () =>
    withServer(temporaryDirectory(), { auth: { token } }, async (server) => {
      const before = await secure(server);
      await using store = await connect({ endpoints: [server.clientAddress], ...ROOT });
      const { revision } = await store.put('a', '1');
      const events = store.watch({ key: 'a', fromRevision: revision })[Symbol.asyncIterator]();
      await events.next();
      assert.is(await accepts(server, before), true);
      await store.auth.rotate();
      assert.is(await accepts(server, before), false);
      await store.put('a', '2');
      assert.not((await events.next()).done);
      await events.return?.();
    }));

test.after(killAll);
test.run();

/** Tests who may renew and list leases, on every API, and that a renewal outlasts the caller's token. */
// needs: etcdctl, nats-server
import { once } from 'node:events';
import { connect as connectNats, headers } from '@nats-io/transport-node';
import { Etcd3 } from 'etcd3';
import * as assert from 'uvu/assert';
import { connect } from '../../../src/client/connect.ts';
import { silentLogger } from '../../../src/foundation/observability/logger.ts';
import { realPorts } from '../../../src/foundation/real_ports.ts';
import type { ConfigInput } from '../../../src/foundation/settings/config.ts';
import { startServerOn } from '../../../src/server/start_server.ts';
import { NodeDisk } from '../../../src/storage/disk/node_disk.ts';
import { Etcdctl, interrupt, waitForOutput } from '../../api/etcd/etcdctl.ts';
import { requireBinaries } from '../../support/binaries.ts';
import { NatsServer } from '../../support/nats_server.ts';
import { rejects } from '../../support/outcomes.ts';
import { killAll, temporaryDirectory } from '../../support/processes.ts';
import { test } from '../../support/suite.ts';
import { eventually } from '../../support/waiting.ts';
import { ecKeys, keySet, privatePem, signedJwt, writePrivateFile } from '../jwt/jwt_lab.ts';
import { APP, enableAuth, ROOT } from './rights_lab.ts';

const binaries = requireBinaries(['etcdctl', 'nats-server']);
const HOUR_MS = 3_600_000;
const LONG = { ttlMs: 100 * HOUR_MS };
const RENEWED = String(LONG.ttlMs / 1_000);
const DENIED = 'etcdserver: permission denied';
const INVALID = 'etcdserver: invalid auth token';
const NO_USER = 'etcdserver: user name is empty';
const directory = temporaryDirectory();
const keyFile = writePrivateFile(directory, 'priv.pem', privatePem(ecKeys()));

/** Starts a node where `app` may write below `app/`. The lease `own` has a key there, `other` elsewhere. */
async function startLab(config: ConfigInput = {}) {
  const real = realPorts();
  let aheadMs = 0;
  const clock = { wallMs: () => real.clock.wallMs() + aheadMs, monotonicMs: () => real.clock.monotonicMs() };
  const { server, node } = await startServerOn(
    { ports: { ...real, clock }, disk: new NodeDisk() },
    {
      path: temporaryDirectory(),
      logger: silentLogger,
      config: {
        server: { clientListen: '127.0.0.1:0', peerListen: '127.0.0.1:0', etcdListen: 'none' },
        storage: { durability: 'os' },
        ...config,
      },
    },
  );
  await server.whenLed(20_000);
  const { store, clientAddress: address } = server;
  await enableAuth(store);
  await store.auth.grant('app', 'readwrite', { prefix: 'app/' });
  const leaseWith = async (keys: readonly string[], ttl = LONG): Promise<bigint> => {
    const { id } = await store.leases.grant(ttl);
    await Promise.all(keys.map((key) => store.put(key, '', { lease: id })));
    return id;
  };
  const post = (path: string, body: object, token?: string): Promise<Response> =>
    fetch(`http://${address}${path}`, {
      method: 'POST',
      body: JSON.stringify(body),
      headers: { 'content-type': 'application/json', ...(token !== undefined && { authorization: token }) },
    });
  const gateway = async (call: string, body: object, token?: string) =>
    JSON.parse(await (await post(`/v3/${call}`, body, token)).text());
  return {
    store,
    address,
    node,
    own: await leaseWith(['app/own']),
    other: await leaseWith(['other']),
    leaseWith,
    post,
    gateway,
    login: async ({ user, password } = APP): Promise<string> =>
      (await gateway('auth/authenticate', { name: user, password })).token,
    /** Renews as Patroni does: one request with the token that it has. Returns the TTL or the error. */
    async renew(lease: bigint, token?: string): Promise<string> {
      const { result, error } = await gateway('lease/keepalive', { ID: String(lease) }, token);
      return error ?? result.TTL;
    },
    expireTokens(): void {
      aheadMs += 2 * HOUR_MS;
    },
    [Symbol.asyncDispose]: () => server.stop(),
  };
}

test.after(() => killAll());

test('a keep-alive needs a login and write permission on all keys of the lease', async () => {
  await using lab = await startLab();
  const { own, other, renew, store } = lab;
  const token = await lab.login();
  assert.equal([await renew(own), await renew(own, 'made.up'), await renew(0n)], [NO_USER, INVALID, NO_USER]);
  assert.equal([await renew(own, token), await renew(other, token)], [RENEWED, DENIED]);
  assert.is(await renew(other, await lab.login(ROOT)), RENEWED);
  assert.is(await renew(await lab.leaseWith([]), token), RENEWED);
  assert.is(await renew(7n, token), undefined, 'a lease that does not exist has no TTL');
  await store.auth.grant('app', 'read', { key: 'other' });
  assert.is(await renew(other, token), DENIED);
});

test("answers a stream's other keep-alives before a denial ends it", async () => {
  await using lab = await startLab();
  const body = [lab.other, lab.own].map((id) => `{"ID":"${id}"}`).join('\n');
  const request = { method: 'POST', body, headers: { authorization: await lab.login() } };
  const text = await (await fetch(`http://${lab.address}/v3/lease/keepalive`, request)).text();
  assert.match(text, new RegExp(`"ID":"${lab.own}","TTL":"${RENEWED}".*\\n.*${DENIED}`));
});

test('finds one forbidden key among many with a few reads', async () => {
  await using lab = await startLab();
  const token = await lab.login();
  await lab.store.auth.grant('app', 'write', { prefix: 'more/' });
  const keys = ['app/', 'more/'].flatMap((prefix) => Array.from({ length: 50 }, (_, at) => prefix + at));
  const lease = await lab.leaseWith(keys);
  for (const forbidden of ['a', 'app0', 'm', 'more0', 'z']) {
    await lab.store.put(forbidden, '', { lease });
    assert.is(await lab.renew(lease, token), DENIED, forbidden);
    await lab.store.delete(forbidden);
  }
  const { engine } = lab.node.parts.storage;
  const scan = engine.scan.bind(engine);
  let records = 0;
  engine.scan = async (request) => {
    const page = await scan(request);
    records += page.records.length;
    return page;
  };
  assert.is(await lab.renew(lease, token), RENEWED);
  assert.ok(records > 0 && records <= 32, `${records} records`);
});

test("etcd's list of leases needs read permission on their keys, and Kvorum's needs a login", async () => {
  await using lab = await startLab();
  const token = await lab.login();
  assert.is((await lab.gateway('lease/leases', {})).error, NO_USER);
  assert.is((await lab.gateway('lease/leases', {}, token)).error, DENIED);
  await using app = await connect({ endpoints: [lab.address], ...APP });
  assert.is((await app.leases.list()).length, 2);
  await lab.store.auth.grant('app', 'read', { key: 'other' });
  assert.is((await lab.gateway('lease/leases', {}, token)).leases.length, 2);
});

test('lease ids do not count up while authentication is on', async () => {
  await using lab = await startLab();
  const token = await lab.login();
  const ids = [lab.own, lab.other];
  for (let at = 0; at < 6; at++) ids.push(BigInt((await lab.gateway('lease/grant', { TTL: 60 }, token)).ID));
  ids.sort((a, b) => Number(a - b));
  for (const [at, id] of ids.entries()) assert.ok(id - (ids[at - 1] ?? 0n) > 1_000_000n, `${ids}`);
  assert.is((await lab.gateway('lease/grant', { TTL: 60, ID: 5 }, token)).ID, '5');
});

for (const kind of ['simple', `jwt,priv-key=${keyFile},sign-method=ES256`])
  test(`an expired ${kind.split(',')[0]} token renews leases until the right or the user is gone`, async () => {
    await using lab = await startLab({ auth: { token: kind } });
    const { own, other, renew, store } = lab;
    const token = await lab.login();
    const client = new Etcd3({ hosts: lab.address, auth: { username: APP.user, password: APP.password } });
    try {
      const lease = client.lease(Number(RENEWED), { autoKeepAlive: false });
      await lease.put('app/npm').value('');
      const openStream = async () => {
        const stream = await client.leaseClient.leaseKeepAlive();
        return (): Promise<string> => {
          stream.write({ ID: String(own) });
          return once(stream as never, 'data').then(
            ([{ TTL }]) => TTL,
            ({ details }) => details,
          );
        };
      };
      const [renewInStream, renewInOtherStream] = [await openStream(), await openStream()];
      assert.equal([await renewInStream(), await renewInOtherStream()], [RENEWED, RENEWED]);

      lab.expireTokens();
      assert.is(await renewInStream(), RENEWED);
      // This client opens a new stream with its old token.
      assert.is((await lease.keepaliveOnce()).TTL, RENEWED);
      assert.equal([await renew(own, token), await renew(other, token)], [RENEWED, DENIED]);
      for (const call of ['kv/range', 'lease/revoke', 'lease/timetolive']) {
        const body = call === 'kv/range' ? { key: btoa('app/own') } : { ID: String(own) };
        assert.is((await lab.gateway(call, body, token)).error, INVALID, call);
      }

      await store.auth.revokeRole('app', 'app');
      assert.equal([await renewInStream(), await renew(own, token)], [DENIED, DENIED]);
      await store.auth.deleteUser('app');
      await store.auth.addUser(APP.user, APP.password);
      await store.auth.grantRole('app', 'app');
      assert.equal([await renewInOtherStream(), await renew(own, token)], [INVALID, INVALID]);
      const newer = await lab.login();
      assert.is(await renew(own, newer), RENEWED);
      await store.auth.rotate();
      assert.is(await renew(own, newer), INVALID);
    } finally {
      client.close();
    }
  });

test("an issuer's expired token renews leases, but brings back no role", async () => {
  const keys = ecKeys();
  const jwks = writePrivateFile(directory, 'jwks.json', JSON.stringify(await keySet({ a: keys })));
  await using lab = await startLab({ auth: { jwks, issuer: 'id', audience: 'kvorum', rolesClaim: 'roles' } });
  const exp = Math.floor(Date.now() / 1_000) + 600;
  const claims = { iss: 'id', aud: 'kvorum', sub: 'ann', roles: ['app'], exp };
  const tokenOf = (more = {}, signer = keys) => signedJwt({ ...claims, ...more }, signer, { kid: 'a' });
  const token = await tokenOf();
  assert.is(await lab.renew(lab.own, token), RENEWED, 'a current token creates its user');
  lab.expireTokens();
  assert.is(await lab.renew(lab.own, token), RENEWED);
  assert.is(await lab.renew(lab.own, await tokenOf({}, ecKeys())), INVALID);
  assert.is(await lab.renew(lab.own, await tokenOf({ aud: 'other' })), INVALID);
  await lab.store.auth.revokeRole('ann', 'app');
  assert.is(await lab.renew(lab.own, await tokenOf({ jti: 'unseen' })), DENIED);
  await lab.store.auth.deleteUser('ann');
  assert.is(await lab.renew(lab.own, await tokenOf({ jti: 'unseen too' })), INVALID);
});

test("with auth.checkLeaseRights: etcd, Kvorum's own APIs renew any lease for any user", async () => {
  await using lab = await startLab({ auth: { checkLeaseRights: 'etcd' } });
  const path = `/v1/leases/${lab.other.toString(16)}/keep-alive`;
  const statuses = [await lab.post(path, {}), await lab.post(path, {}, `Bearer ${await lab.login()}`)];
  assert.equal(
    statuses.map(({ status }) => status),
    [401, 200],
  );
  await using app = await connect({ endpoints: [lab.address], ...APP });
  (await app.leases.keepAlive(lab.other)).close();
});

test('lets a user who may write nothing renew and revoke only its own leases', async () => {
  await using lab = await startLab();
  const READER = { user: 'reader', password: 'pw' };
  const { auth } = lab.store;
  await auth.addRole('reader');
  await auth.grant('reader', 'read', { prefix: '' });
  await auth.addUser(READER.user, READER.password);
  await auth.grantRole('reader', 'reader');
  await using reader = await connect({ endpoints: [lab.address], ...READER });
  const token = await lab.login(READER);
  for (const lease of [await lab.leaseWith([]), lab.own]) {
    await rejects(reader.leases.keepAlive(lease), 'PERMISSION_DENIED');
    await rejects(reader.leases.revoke(lease), 'PERMISSION_DENIED');
    assert.is(await lab.renew(lease, token), DENIED);
    assert.is((await lab.gateway('lease/revoke', { ID: String(lease) }, token)).error, DENIED);
    const request = { method: 'DELETE', headers: { authorization: `Bearer ${token}` } };
    assert.is((await fetch(`http://${lab.address}/v1/leases/${lease.toString(16)}`, request)).status, 403);
  }
  const own = await reader.leases.grant(LONG);
  (await reader.leases.keepAlive(own)).close();
  await reader.leases.revoke(own);
});

test("renews an ordinary user's lock and election", async () => {
  await using lab = await startLab();
  await using app = await connect({ endpoints: [lab.address], ...APP });
  await app.lock('app/lock');
  await app.election('app/election').campaign('');
  const { entries } = await app.range({ prefix: 'app/' });
  assert.is(entries.length, 3);
  for (const { lease } of entries) (await app.leases.keepAlive(lease!)).close();
});

test('keeps a lease with keepTtl for a user who may write the key, but not attach it', async () => {
  await using lab = await startLab();
  const lease = await lab.leaseWith(['drop/a', 'secret']);
  await lab.store.auth.grant('app', 'write', { prefix: 'drop/' });
  await using app = await connect({ endpoints: [lab.address], ...APP });
  await app.put('drop/a', 'new', { keepTtl: true });
  assert.is((await lab.store.getEntry('drop/a'))?.lease, lease);
});

test('refuses a Defragment without the action compaction', async () => {
  await using lab = await startLab();
  const errors = [];
  for (const token of [undefined, 'made.up', await lab.login(), await lab.login(ROOT)])
    errors.push((await lab.gateway('maintenance/defragment', {}, token)).error);
  assert.equal(errors, [NO_USER, INVALID, DENIED, undefined]);
});

test('auth.checkLeaseRights: no restores the earlier rules', async () => {
  await using lab = await startLab({ auth: { checkLeaseRights: 'no' } });
  assert.equal([await lab.renew(lab.other), await lab.renew(lab.other, 'made.up')], [RENEWED, RENEWED]);
  assert.is((await lab.gateway('lease/leases', {}, await lab.login())).leases.length, 2);
  await using app = await connect({ endpoints: [lab.address], ...APP });
  (await app.leases.keepAlive(lab.other)).close();
});

if (binaries !== undefined) {
  test('REST, TCP and NATS renew only for a user who may write the keys', async () => {
    const nats = await NatsServer.start(binaries['nats-server']);
    const client = await connectNats({ servers: nats.address });
    try {
      await using lab = await startLab({ nats: { servers: nats.address } });
      const bearer = `Bearer ${await lab.login()}`;
      const overRest = async (lease: bigint, token?: string): Promise<number> =>
        (await lab.post(`/v1/leases/${lease.toString(16)}/keep-alive`, {}, token)).status;
      const overNats = (lease: bigint, token?: string): Promise<number> => {
        const options = { timeout: 5_000, headers: headers() };
        if (token !== undefined) options.headers.set('Authorization', token);
        const body = JSON.stringify({ lease: lease.toString(16) });
        return eventually('an answer', async () => {
          const answer = await client.request('kvorum.main.v1.lease-keep-alive', body, options);
          return Number(answer.headers?.get('Nats-Service-Error-Code') || 200);
        });
      };
      for (const renew of [overRest, overNats]) {
        const statuses = [await renew(lab.own), await renew(lab.other, bearer), await renew(lab.own, bearer)];
        assert.equal(statuses, [401, 403, 200], renew.name);
      }
      await using anonymous = await connect({ endpoints: [lab.address] });
      await rejects(anonymous.leases.keepAlive(lab.own), 'USER_EMPTY');
      await using app = await connect({ endpoints: [lab.address], ...APP });
      const { message } = await rejects(app.leases.keepAlive(lab.other), 'PERMISSION_DENIED');
      assert.match(message, `write permission on all keys of the lease ${lab.other.toString(16)}`);
      (await app.leases.keepAlive(lab.own)).close();
    } finally {
      await client.close();
      await nats.stop();
    }
  });

  test('etcdctl keeps its lease on a stream whose token has expired', async () => {
    await using lab = await startLab({ node: { tokenTtlMs: 1_000 } });
    const lease = (await lab.leaseWith(['app/ctl'], { ttlMs: 9_000 })).toString(16);
    const app = new Etcdctl(binaries.etcdctl, [lab.address], ['--user', 'app:pw', '--dial-timeout', '8s']);
    const keeper = app.runInBackground(['lease', 'keep-alive', lease]);
    // The second renewal comes a third of the TTL after the first.
    await waitForOutput('two renewals', keeper, /keepalived.*\n.*keepalived/);
    await interrupt(keeper);
    assert.is(keeper.errors(), '');
  });
}

test.run();

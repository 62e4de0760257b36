/** Restores snapshots of a real etcd, and compares the result with that etcd. */
// needs: etcd, etcd35, etcdctl
import { existsSync, readFileSync, writeFileSync } from 'node:fs';
import * as assert from 'uvu/assert';
import { silentLogger } from '../../../src/foundation/observability/logger.ts';
import { type Server, startServer } from '../../../src/server/start_server.ts';
import { ETCD_RELEASES, startEtcd } from '../../api/etcd/differential/servers.ts';
import { Etcdctl } from '../../api/etcd/etcdctl.ts';
import { requireBinaries } from '../../support/binaries.ts';
import { firstSeed, scaledBudget } from '../../support/budget.ts';
import { base64 } from '../../support/bytes.ts';
import { freePorts } from '../../support/free_ports.ts';
import { thrownBy } from '../../support/outcomes.ts';
import { killAll, kvorum, reuseCommandProcess, temporaryDirectory } from '../../support/processes.ts';
import { test } from '../../support/suite.ts';
import { ALL_KEYS, assertSameContent, enableAuth, Gateway, writeRandomly } from './etcd_content.ts';

const binaries = requireBinaries(['etcd', 'etcd35', 'etcdctl']);
const running: { stop(): Promise<void> }[] = [];
reuseCommandProcess();
test.after.each(() => Promise.all(running.splice(0).map((one) => one.stop())).then(() => undefined));
test.after(killAll);

async function newEtcd(binary = binaries!.etcd): Promise<Gateway> {
  const server = await startEtcd(binary, 128);
  running.push(server);
  return new Gateway(server.url);
}

async function snapshotOf(etcd: Gateway, ...flags: string[]): Promise<string> {
  const file = `${temporaryDirectory()}/etcd.db`;
  await new Etcdctl(binaries!.etcdctl, [etcd.url], flags).lines(['snapshot', 'save', file]);
  return file;
}

/** Restores the file once for each member, and starts them. */
async function restored(file: string, nodes = 1, command = ['restore']): Promise<Gateway[]> {
  const addresses = (await freePorts(2 * nodes)).map((port) => `127.0.0.1:${port}`);
  const members = addresses.slice(nodes).map((peer, i) => `${i + 1}=${peer}/${addresses[i]}`);
  const starts: (() => Promise<Server>)[] = [];
  for (let i = 0; i < nodes; i++) {
    const path = temporaryDirectory();
    const place = ['--data', path, '--id', `${i + 1}`, '--cluster', members.join()];
    const { status, stderr } = await kvorum([...command, file, ...place]);
    assert.is(status, 0, stderr);
    const server = { clientListen: addresses[i], peerListen: addresses[nodes + i] };
    starts.push(() =>
      startServer({ path, logger: silentLogger, config: { server, storage: { durability: 'os' } } }),
    );
  }
  const servers = await Promise.all(starts.map((start) => start()));
  running.push(...servers);
  await Promise.all(servers.map((server) => server.whenLed(30_000)));
  return servers.map(({ clientAddress }) => new Gateway(`http://${clientAddress}`));
}

if (binaries !== undefined) {
  for (const { release, binary } of ETCD_RELEASES)
    test(`gives three members the keys, history and leases of etcd ${release}, and goes on as etcd does`, async () => {
      const etcd = await newEtcd(binaries[binary]);
      await writeRandomly(etcd, firstSeed(), scaledBudget(300));
      const compacted = await etcd.revision();
      await writeRandomly(etcd, firstSeed() + 1, scaledBudget(300));
      await etcd.call('kv/compaction', { revision: compacted, physical: true });
      await etcd.put('large', new Uint8Array(1_400_000).fill(7));
      const members = await restored(await snapshotOf(etcd), 3);
      for (const member of members) await assertSameContent(member, etcd, compacted);
      const older = { ...ALL_KEYS, revision: compacted - 1 };
      assert.match(String(await thrownBy(members[0]!.call('kv/range', older))), 'has been compacted');
      const leases = Object.keys(await etcd.leases());
      for (const server of [etcd, members[1]!]) {
        await server.put('key/1', 'again');
        for (const ID of leases) await server.call('lease/revoke', { ID });
      }
      const keysOf = async (server: Gateway) => (await server.call('kv/range', ALL_KEYS)).kvs;
      assert.equal(await keysOf(members[2]!), await keysOf(etcd));
      const hash = await kvorum(['hash', '--endpoints', members[0]!.address]);
      assert.is(hash.status, 0, hash.stderr);
    });

  test('keeps the first revision, a revision that compaction has emptied, and an empty etcd', async () => {
    const etcd = await newEtcd();
    const [empty] = await restored(await snapshotOf(etcd), 1, ['snapshot', 'restore']);
    assert.is((await empty!.call('kv/range', ALL_KEYS)).kvs, undefined);
    await etcd.put('first');
    await assertSameContent((await restored(await snapshotOf(etcd)))[0]!, etcd, 0);
    await etcd.put('gone');
    await etcd.call('kv/deleterange', { key: base64('gone') });
    await etcd.call('kv/compaction', { revision: 4, physical: true });
    await assertSameContent((await restored(await snapshotOf(etcd)))[0]!, etcd, 4);
  });

  test('keeps the last change when one transaction of etcd changes a key twice', async () => {
    const etcd = await newEtcd();
    await etcd.put('a');
    const [put, remove] = [{ request_put: { key: base64('b') } }, { request_delete_range: ALL_KEYS }];
    for (const success of [[put, remove], [put], [remove, put]]) await etcd.call('kv/txn', { success });
    const [copy] = await restored(await snapshotOf(etcd));
    for (const revision of [2, 3, 4, 5]) {
      const keysOf = async (server: Gateway) =>
        (await server.call('kv/range', { ...ALL_KEYS, revision })).kvs;
      assert.equal(await keysOf(copy!), await keysOf(etcd));
    }
  });

  test('starts a lease with the cluster, and expires it with its keys unless it is renewed', async () => {
    const etcd = await newEtcd();
    for (const [ID, TTL] of Object.entries({ 5: 3, '-7': 60_000 })) {
      await etcd.call('lease/grant', { ID, TTL });
      await etcd.put(`server/${ID}`, 'up', ID);
    }
    const [copy] = await restored(await snapshotOf(etcd));
    assert.ok(Number((await copy!.call('lease/timetolive', { ID: '-7' })).TTL) > 59_000);
    await copy!.untilKeysLeft(1);
    assert.equal(await copy!.leases(), { '-7': { grantedTTL: '60000', keys: [base64('server/-7')] } });
  });

  for (const { release, binary } of ETCD_RELEASES)
    test(`brings users, roles and rights of etcd ${release}, whose passwords work on every member`, async () => {
      const etcd = await newEtcd(binaries[binary]);
      await enableAuth(etcd);
      const [copy, other] = (await restored(await snapshotOf(etcd, '--user', 'root:secret'), 2)) as [
        Gateway,
        Gateway,
      ];
      assert.match(String(await thrownBy(copy.put('key/a'))), 'user name is empty');
      for (const [name, password] of [
        ['root', 'Secret'],
        ['machine', ''],
        ['zoë', 'secret'],
      ] as const)
        assert.match(String(await thrownBy(copy.logIn(name, password))), 'authentication failed');
      await copy.logIn('zoë', 'pässword 🔑');
      other.token = copy.token;
      await other.put('key/a');
      assert.match(String(await thrownBy(other.put('other'))), 'permission denied');
      await copy.logIn('root', 'secret');
      const questions = { 'user/list': {}, 'user/get': { name: 'zoë' }, 'role/get': { role: 'app' } };
      for (const [path, body] of Object.entries(questions)) {
        const ask = async (server: Gateway) => ({ ...(await server.call(`auth/${path}`, body)), header: 0 });
        assert.equal(await ask(copy), await ask(etcd));
      }
    });

  test('raises and compacts the revision when asked to', async () => {
    const etcd = await newEtcd();
    await etcd.put('a');
    const [copy] = await restored(await snapshotOf(etcd), 1, ['restore', '--bump-revision', '1000']);
    const { header, kvs } = await copy!.call('kv/range', ALL_KEYS);
    assert.equal([header.revision, kvs[0].mod_revision], ['1002', '2']);
    assert.match(String(await thrownBy(copy!.call('kv/range', { ...ALL_KEYS, revision: 2 }))), 'compacted');
  });

  test('refuses a cut, damaged or oversized snapshot, and leaves no directory', async () => {
    const etcd = await newEtcd();
    await etcd.put('a');
    const whole = readFileSync(await snapshotOf(etcd));
    await etcd.put('k'.repeat(70_000));
    const cases = [
      [whole.subarray(0, -1), /ends without a checksum/],
      [whole.subarray(0, -32), /copy of member\/snap\/db/],
      [whole.subarray(0, 8_192 + 32), /does not match its SHA-256/],
      [whole.map((byte, at) => (at === 9_000 ? byte ^ 1 : byte)), /does not match its SHA-256/],
      [readFileSync(await snapshotOf(etcd)), /the key "kkk.* has 70000 bytes/],
    ] as const;
    const directory = temporaryDirectory();
    for (const [bytes, message] of cases) {
      writeFileSync(`${directory}/bad.db`, bytes);
      const { status, stderr } = await kvorum([
        'restore',
        `${directory}/bad.db`,
        '--data',
        `${directory}/new`,
      ]);
      assert.match(stderr, message);
      assert.equal([status, existsSync(`${directory}/new`)], [1, false]);
    }
  });
}

test.run();

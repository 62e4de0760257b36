/** Imports a real, running etcd with `kvorum import`, and compares the result with that etcd. */
// needs: etcd, etcd35
// waits: for etcd to stand still, and for leases to expire
import { writeFileSync } from 'node:fs';
import * as assert from 'uvu/assert';
import { verdictOf } from '../../../src/console/panels/cluster_state.ts';
import { open } from '../../../src/index.ts';
import {
  ETCD_RELEASES,
  type RunningServer,
  startEtcd,
  startFollower,
  startKvorum,
} from '../../api/etcd/differential/servers.ts';
import { requireBinaries } from '../../support/binaries.ts';
import { firstSeed, scaledBudget } from '../../support/budget.ts';
import { base64 } from '../../support/bytes.ts';
import { testCertificates } from '../../support/certificates.ts';
import { freePort } from '../../support/free_ports.ts';
import { thrownBy } from '../../support/outcomes.ts';
import {
  Command,
  killAll,
  kvorum,
  reuseCommandProcess,
  temporaryDirectory,
} from '../../support/processes.ts';
import { test } from '../../support/suite.ts';
import { eventually, sleep, until } from '../../support/waiting.ts';
import { ALL_KEYS, assertSameContent, enableAuth, Gateway, writeRandomly } from './etcd_content.ts';

const binaries = requireBinaries(['etcd', 'etcd35']);
const running: RunningServer[] = [];
reuseCommandProcess();
test.after.each(() => Promise.all(running.splice(0).map((one) => one.stop())).then(() => undefined));
test.after(killAll);

async function gatewayOf(starting: Promise<RunningServer>): Promise<Gateway> {
  running.push(await starting);
  return new Gateway((await starting).url);
}
const newEtcd = (...more: string[]): Promise<Gateway> => gatewayOf(startEtcd(binaries!.etcd, 10_000, more));
const newCluster = (): Promise<Gateway> => gatewayOf(startFollower(10_000));
/** Enough for the importer's refusals, and needs no election. */
const newNode = (): Promise<Gateway> => gatewayOf(startKvorum(10_000, 'clientAddress'));
const stopServer = ({ url }: Gateway): Promise<void> => running.find((one) => one.url === url)!.stop();

const importArguments = (etcd: Gateway, cluster: Gateway, ...more: string[]): string[] => [
  ...['import', '--from', `etcd://${etcd.address}`, '--endpoints', cluster.address],
  ...more,
];

const says = (command: Command, text: string): Promise<unknown> =>
  eventually(text, () => command.stderr.includes(text) || Promise.reject(command.stderr));

async function follow(etcd: Gateway, cluster: Gateway, ...more: string[]): Promise<Command> {
  const command = new Command(importArguments(etcd, cluster, '--follow', ...more));
  await says(command, 'following');
  return command;
}

/** The switch may take longer than `Command.stop` waits. */
function endWith(command: Command, signal: NodeJS.Signals): Command['ended'] {
  command.child.kill(signal);
  return command.ended;
}

async function caughtUp(cluster: Gateway, etcd: Gateway): Promise<void> {
  const revision = await etcd.revision();
  await until(async () => (await cluster.revision()) === revision, 'caught up', 30_000);
}

async function assertFails(args: readonly string[], message: RegExp): Promise<void> {
  const { status, stderr } = await kvorum(args);
  assert.match(stderr, message, stderr);
  assert.is(status, 1);
}

/** Checks everything that shows the cluster's health. The probes pass either way, for the importer's sake. */
async function assertShowsImport(cluster: Gateway, isUnfinished: boolean): Promise<void> {
  const run = async (...args: string[]) => (await kvorum([...args, '--endpoints', cluster.address])).stdout;
  const get = (path: string) => fetch(`${cluster.url}${path}`);
  const shown = {
    status: await run('status'),
    json: await run('status', '--json'),
    top: await run('top', '--once', '--json'),
    console: await (await get('/v1/cluster')).text(),
    etcd: JSON.stringify(await cluster.call('maintenance/status', {})),
  };
  for (const [where, text] of Object.entries(shown))
    assert.is(text.includes('kvorum import --finish'), isUnfinished, `${where}: ${text}`);
  const health = isUnfinished ? 'IMPORT_UNFINISHED' : 'ok';
  assert.match(shown.status, new RegExp(`leader .* ${health} `));
  for (const text of [shown.json, shown.top, shown.console, await (await get('/v1/status')).text()])
    assert.match(text, new RegExp(`"health": ?"${health}"`));
  assert.is(verdictOf(JSON.parse(shown.console)).title, isUnfinished ? 'Import unfinished' : 'Healthy');
  assert.match(await (await get('/metrics')).text(), `\nkvorum_import_unfinished ${Number(isUnfinished)}\n`);
  for (const path of ['/readyz', '/livez', '/health']) assert.is((await get(path)).status, 200, path);
}

if (binaries !== undefined) {
  for (const { release, binary } of ETCD_RELEASES)
    test(`follows etcd ${release} through a kill of the importer, and equals it after the switch`, async () => {
      const [etcd, cluster] = await Promise.all([
        gatewayOf(startEtcd(binaries[binary], 10_000)),
        newCluster(),
      ]);
      await writeRandomly(etcd, firstSeed(), scaledBudget(200));
      const compacted = await etcd.revision();
      await etcd.call('kv/compaction', { revision: compacted, physical: true });
      const [first] = await Promise.all([
        follow(etcd, cluster),
        writeRandomly(etcd, firstSeed() + 1, scaledBudget(300)),
      ]);
      await first.stop('SIGKILL');
      assert.match(String(await thrownBy(cluster.put('early'))), 'until its import from etcd ends');
      await assertFails(['hash', '--endpoints', cluster.address], /IMPORT_UNFINISHED/);
      await assertShowsImport(cluster, true);
      await writeRandomly(etcd, firstSeed() + 2, scaledBudget(100));
      const second = await follow(etcd, cluster);
      await writeRandomly(etcd, firstSeed() + 3, scaledBudget(200));
      for (const TTL of [300, 900]) {
        if (TTL === 900) await etcd.call('lease/revoke', { ID: 5 });
        await etcd.call('lease/grant', { ID: 5, TTL });
        await etcd.put('reused', 'v', '5');
        await caughtUp(cluster, etcd);
      }
      const { status, stdout, stderr } = await endWith(second, 'SIGINT');
      assert.is(status, 0, stderr);
      assert.match(stdout, `imported at revision ${await etcd.revision()}; keys: `);
      await assertSameContent(cluster, etcd, compacted);
      await cluster.put('later');
      await assertShowsImport(cluster, false);
      assert.is((await kvorum(['hash', '--endpoints', cluster.address])).status, 0);
      await assertFails(importArguments(etcd, cluster), /needs a new cluster without writes/);
    });

  test('follows an empty etcd, and revisions that are larger than one command', async () => {
    const [etcd, cluster] = await Promise.all([newEtcd(), newCluster()]);
    const importer = await follow(etcd, cluster);
    // One delete has too many keys for a command, and one has too many bytes, which etcd sends in fragments.
    // Padding makes fragments of the first too, at a cost to etcd that is quadratic in the number of keys.
    const padding = process.env['KVORUM_FULL'] === '1' ? 'k'.repeat(60) : '';
    for (let batch = 0; batch < 7; batch++) {
      const keys = Array.from({ length: 4_000 }, (_, i) => base64(`${batch}/${i}/${padding}`));
      await etcd.call('kv/txn', { success: keys.map((key) => ({ request_put: { key } })) });
    }
    await etcd.call('kv/deleterange', { key: base64('0/1'), range_end: base64('7') });
    for (let batch = 0; batch < 4; batch++) {
      const keys = Array.from({ length: 20 }, (_, i) => base64(`8/${batch}/${i}/${'k'.repeat(60_000)}`));
      await etcd.call('kv/txn', { success: keys.map((key) => ({ request_put: { key } })) });
    }
    await etcd.call('kv/deleterange', { key: base64('8'), range_end: base64('9') });
    assert.match((await endWith(importer, 'SIGTERM')).stdout, 'imported at revision 14; keys: 1,');
    const data = temporaryDirectory();
    const fromSnapshot = await kvorum([
      'import',
      '--from',
      `etcd://${etcd.address}`,
      '--data',
      data,
      '--json',
    ]);
    assert.equal(JSON.parse(fromSnapshot.stdout), { revision: 14, keys: 1, leases: 0, users: 0 });
    await using store = await open({ path: data });
    assert.is(await store.count({ prefix: '', revision: 8 }), 28_000);
    assert.is(
      (await cluster.call('kv/range', { ...ALL_KEYS, revision: 8, count_only: true })).count,
      '28000',
    );
  });

  test('holds leases until the switch, and then lets them expire', async () => {
    const setUp = async () => {
      const [etcd, cluster] = await Promise.all([newEtcd(), newCluster()]);
      const importer = await follow(etcd, cluster);
      await etcd.call('lease/grant', { ID: 1, TTL: 3 });
      await etcd.put('service', 'up', '1');
      // A new cluster is at revision 2 already, so it would seem to have caught up with that put.
      await etcd.put('service', 'still up', '1');
      await caughtUp(cluster, etcd);
      await importer.stop('SIGKILL');
      // After a stall of the machine, the importer may have copied the expiry too.
      return (await etcd.revision()) === 3 ? { etcd, cluster } : undefined;
    };
    const { etcd, cluster } = (await setUp()) ?? (await eventually('a kill before the expiry', setUp));
    await etcd.untilKeysLeft(0);
    assert.is((await cluster.call('lease/timetolive', { ID: 1 })).TTL, '3');
    assert.is((await cluster.call('kv/range', ALL_KEYS)).count, '1');
    const { stdout } = await kvorum(['import', '--finish', '--endpoints', cluster.address]);
    assert.match(stdout, 'lacks whatever etcd wrote after revision 3');
    await cluster.untilKeysLeft(0);
    await assertFails(['import', '--finish', '--endpoints', cluster.address], /has no unfinished import/);
  });

  test('refuses the switch while etcd is written to, and when etcd is gone', async () => {
    const [etcd, cluster] = await Promise.all([newEtcd(), newNode()]);
    const busy = await follow(etcd, cluster);
    let isWriting = true;
    const writing = until(
      () =>
        etcd
          .put('a')
          .then(() => sleep(50))
          .then(() => !isWriting),
      'the importer ends',
      60_000,
    );
    const refused = await endWith(busy, 'SIGINT');
    isWriting = false;
    await writing;
    assert.match(refused.stderr, /import is unfinished.*still receiving writes/s);
    assert.is(refused.status, 1);
    assert.is((await (await follow(etcd, cluster)).stop('SIGHUP')).status, 129);
    const orphan = await follow(etcd, cluster);
    await stopServer(etcd);
    await says(orphan, 'retrying');
    assert.match((await endWith(orphan, 'SIGINT')).stderr, /kvorum import --finish.*ECONNREFUSED/s);
    assert.match(String(await thrownBy(cluster.put('early'))), 'until its import from etcd ends');
  });

  test('refuses to go on from another etcd, after a takeover, or past a compaction', async () => {
    const [etcd, other, cluster] = await Promise.all([newEtcd(), newEtcd(), newNode()]);
    for (const server of [etcd, other]) await server.put('a').then(() => server.put('b'));
    const first = await follow(etcd, cluster);
    await assertFails(importArguments(other, cluster), /came from another etcd/);
    const second = await follow(etcd, cluster);
    await etcd.put('c');
    assert.match((await first.ended).stderr, 'has taken over');
    await caughtUp(cluster, etcd);
    await second.stop('SIGKILL');
    await etcd.call('kv/deleterange', { key: base64('a') });
    await etcd.call('kv/compaction', { revision: 5, physical: true });
    await assertFails(importArguments(etcd, cluster), /etcd has compacted revision 5/);
  });

  test('refuses to go on when another history has taken the place of etcd', async () => {
    const peer = `http://127.0.0.1:${await freePort()}`;
    // The peer address decides the cluster ID.
    const sameId = ['--initial-advertise-peer-urls', peer, '--initial-cluster', `default=${peer}`];
    const etcdWith = async (keys: string): Promise<Gateway> => {
      const etcd = await newEtcd(...sameId);
      for (const key of keys) await etcd.put(key);
      return etcd;
    };
    const cluster = await newNode();
    await (await follow(await etcdWith('abaz'), cluster)).stop('SIGKILL');
    for (const keys of ['acazd', 'baazd', 'abbzd'])
      await assertFails(importArguments(await etcdWith(keys), cluster), /etcd was replaced or restored/);
    assert.match((await kvorum(importArguments(await etcdWith('abazd'), cluster))).stdout, 'keys: 4');
  });

  for (const { release, binary } of ETCD_RELEASES)
    test(`brings the users and passwords that etcd ${release} has at the switch`, async () => {
      const [etcd, cluster] = await Promise.all([
        gatewayOf(startEtcd(binaries[binary], 10_000)),
        newCluster(),
      ]);
      await enableAuth(etcd);
      await assertFails(importArguments(etcd, cluster), /name a user with the root role in --from-user/);
      const file = `${temporaryDirectory()}/password`;
      writeFileSync(file, 'secret\r\n', { mode: 0o600 });
      await assertFails(
        importArguments(etcd, cluster, '--from-user', 'zoë', '--from-password-file', file),
        /authentication failed/,
      );
      const importer = await follow(etcd, cluster, '--from-user', 'root', '--from-password-file', file);
      await etcd.call('auth/user/changepw', { name: 'zoë', password: 'new' });
      await etcd.call('auth/user/delete', { name: 'machine' });
      await writeRandomly(etcd, firstSeed(), 50);
      assert.match((await endWith(importer, 'SIGINT')).stdout, 'users: 2');
      assert.match(String(await thrownBy(cluster.put('key/a'))), 'user name is empty');
      assert.match(String(await thrownBy(cluster.logIn('zoë', 'pässword 🔑'))), 'authentication failed');
      await cluster.logIn('zoë', 'new');
      await cluster.logIn('root', 'secret');
      assert.equal((await cluster.call('auth/user/list')).users, ['root', 'zoë']);
      await assertSameContent(cluster, etcd, 0);
    });

  test('reaches an etcd that demands a client certificate', async () => {
    const { ca, server, client, remove } = await testCertificates();
    const [plain, secure] = [await freePort(), await freePort()];
    const tls = ['--cert-file', server.certificate, '--key-file', server.key, '--client-cert-auth'];
    const etcd = await gatewayOf(
      startEtcd(
        binaries.etcd,
        128,
        [...tls, '--trusted-ca-file', ca.certificate],
        `https://127.0.0.1:${secure}`,
      ),
    );
    await etcd.put('a');
    const from = (url: string): string[] => ['import', '--from', url, '--data', temporaryDirectory()];
    const url = `etcds://127.0.0.1:${secure}`;
    await assertFails(from(url), /etcd at 127.0.0.1:\d+: .*certificate/);
    await assertFails([...from(url), '--from-cacert', ca.certificate], /etcd at 127/);
    await assertFails(from(`etcd://127.0.0.1:${secure}`), /etcd at 127/);
    await assertFails(from(`etcd://127.0.0.1:${plain}`), /ECONNREFUSED/);
    const identity = [
      '--from-cacert',
      ca.certificate,
      '--from-cert',
      client.certificate,
      '--from-key',
      client.key,
    ];
    assert.match((await kvorum([...from(url), ...identity])).stdout, 'keys: 1');
    remove();
  });
}

test('refuses a source that is Kvorum, and flags that would have no effect', async () => {
  const cluster = await newNode();
  await assertFails(importArguments(cluster, cluster), /--from is not etcd/);
  await assertFails(
    importArguments(cluster, cluster, '--dry-run'),
    /--dry-run does not go with an import from etcd/,
  );
  await assertFails(importArguments(cluster, cluster, '--finish'), /--from does not go with --finish/);
  await assertFails(
    importArguments(cluster, cluster, '--from-user', 'root'),
    /--from-password-file together/,
  );
  await assertFails(['import', '--from', 'etcd://a:1,b:2'], /allowed: etcd:\/\/HOST\[:PORT\], or etcds/);
  await assertFails(['import', 'all.jsonl', '--follow'], /take no file/);
  const input = `import --from etcd://${cluster.address} --follow`;
  assert.match(
    (await kvorum(['shell', '--endpoints', cluster.address], { input })).stderr,
    'outside the shell',
  );
  assert.is(await cluster.revision(), 1);
});

test.run();

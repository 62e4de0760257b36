/**
 * Tests first-time setup of users, roles and permissions with etcdctl on three nodes, then a leader failure
 * with authentication enabled.
 */
// needs: etcdctl
import * as assert from 'uvu/assert';
import { requireBinaries } from '../../support/binaries.ts';
import { killAll } from '../../support/processes.ts';
import { test } from '../../support/suite.ts';
import { eventually } from '../../support/waiting.ts';
import { Etcdctl, type EtcdctlProcess, interrupt, ThreeNodeCluster, waitForOutput } from './etcdctl.ts';

const ROOT = ['--user', 'root:secret'];
const JOE = ['--user', 'joe', '--password', 'pw'];
const LEASE_TTL_SECONDS = 6;
const binaries = requireBinaries(['etcdctl']);

let cluster: ThreeNodeCluster;
let killedId: number;
/** The node that will be killed is the first endpoint. */
let anonymous: Etcdctl;
let root: Etcdctl;
let joe: Etcdctl;

/** etcdctl logs in within its dial timeout. The default of 2 s is short for four password hashes at once. */
const etcdctlAs = (flags: readonly string[], endpoints = [...cluster.endpoints]): Etcdctl =>
  new Etcdctl(binaries!.etcdctl, endpoints, [...flags, '--command-timeout', '25s', '--dial-timeout', '8s']);
const keepAlives = ({ out }: EtcdctlProcess): number => out().match(/keepalived/g)?.length ?? 0;

if (binaries !== undefined) {
  test('etcdctl creates the first user and grants the first permissions', async () => {
    cluster = await ThreeNodeCluster.start();
    killedId = await cluster.leader();
    const endpoints = [cluster.endpoint(killedId), ...cluster.otherEndpoints(killedId)];
    [anonymous, root, joe] = [
      etcdctlAs([], endpoints),
      etcdctlAs(ROOT, endpoints),
      etcdctlAs(JOE, endpoints),
    ];
    assert.match(await anonymous.failure(['auth', 'enable']), 'etcdserver: root user does not exist');
    assert.equal(await anonymous.lines(['user', 'add', 'root', '--interactive=false'], 'secret\n'), [
      'User root created',
    ]);
    // When the server reports that the root role is missing, etcdctl creates and grants it.
    assert.equal(await anonymous.lines(['auth', 'enable']), ['Authentication Enabled']);
    assert.equal(await root.lines(['role', 'list']), ['root']);
    assert.match((await root.lines(['user', 'get', 'root'])).join('\n'), 'Roles: root');
    for (const verb of [
      ['get', 'a'],
      ['put', 'a', '1'],
      ['user', 'list'],
      ['compaction', '1'],
    ])
      assert.match(await anonymous.failure(verb), 'etcdserver: user name is empty');
    assert.match(
      await etcdctlAs(['--user', 'root:wrong']).failure(['get', 'a']),
      'invalid user ID or password',
    );

    assert.equal(await root.lines(['user', 'add', 'joe:pw']), ['User joe created']);
    assert.match(await joe.failure(['put', 'pub/a', '1']), 'etcdserver: permission denied');
    await root.lines(['role', 'add', 'writer']);
    await root.lines(['role', 'grant-permission', 'writer', '--prefix', 'readwrite', 'pub/']);
    await root.lines(['user', 'grant-role', 'joe', 'writer']);
    assert.equal(await joe.lines(['put', 'pub/a', '1']), ['OK']);
    assert.match(await joe.failure(['put', 'private', '1']), 'etcdserver: permission denied');
    assert.match(await joe.failure(['user', 'list']), 'etcdserver: permission denied');
    assert.match(await joe.failure(['auth', 'disable']), 'etcdserver: permission denied');
    assert.match((await joe.lines(['user', 'get', 'joe'])).join('\n'), 'Roles: writer');
    assert.equal(await root.lines(['user', 'list']), ['joe', 'root']);
  });

  test('keeps authenticated etcdctl clients working, and others denied, when the leader dies', async () => {
    const [line] = await joe.lines(['lease', 'grant', String(LEASE_TTL_SECONDS)]);
    const lease = /^lease ([0-9a-f]+)/.exec(line!)![1]!;
    await joe.lines(['put', 'pub/kept', 'alive', '--lease', lease]);
    const watcher = joe.runInBackground(['watch', '--prefix', 'pub/']);
    const keeper = joe.runInBackground(['lease', 'keep-alive', lease]);
    const holder = joe.runInBackground(['lock', 'pub/lock']);
    const leading = joe.runInBackground(['elect', 'pub/post', 'joe']);
    await waitForOutput('the lock', holder, /^pub\/lock\/[0-9a-f]+\n/);
    await waitForOutput('the post', leading, /^pub\/post\/[0-9a-f]+\njoe\n/);
    await eventually('the watch', async () => {
      if (watcher.out().includes('ready')) return true;
      await joe.lines(['put', 'pub/ready', '']);
      return undefined;
    });
    await waitForOutput('the lease to be kept', keeper, /keepalived/);

    await cluster.stopNode(killedId, 'SIGKILL');
    const kept = keepAlives(keeper);
    await eventually('a write', async () =>
      (await joe.run(['put', 'pub/first', ''])).status === 0 ? true : undefined,
    );
    await joe.lines(['put', 'pub/after', 'a']);
    await waitForOutput('what came after', watcher, /PUT\npub\/after\na\n/);
    await eventually('the lease to be kept again', () => (keepAlives(keeper) >= kept + 3 ? true : undefined));
    assert.equal(await joe.lines(['get', 'pub/kept', '--print-value-only']), ['alive']);
    assert.match(await anonymous.failure(['get', 'pub/after']), 'etcdserver: user name is empty');
    assert.match(await joe.failure(['get', 'private']), 'etcdserver: permission denied');
    for (const running of [watcher, keeper, holder, leading]) {
      assert.is(running.child.exitCode, null, running.errors());
      await interrupt(running);
    }
    await joe.lines(['lease', 'revoke', lease]);
  });

  test('a restarted node enforces permissions that changed while it was down', async () => {
    await root.lines(['user', 'passwd', 'joe', '--interactive=false'], 'other\n');
    assert.match(await joe.failure(['get', 'pub/a']), 'invalid user ID or password');
    await root.lines(['user', 'passwd', 'joe', '--interactive=false'], 'pw\n');
    await root.lines(['role', 'add', 'reader']);
    await root.lines(['role', 'grant-permission', 'reader', 'read', 'private']);
    await root.lines(['user', 'grant-role', 'joe', 'reader']);
    await root.lines(['role', 'revoke-permission', 'writer', 'pub/', '--prefix']);
    assert.match(await joe.failure(['put', 'pub/a', '2']), 'etcdserver: permission denied');
    await cluster.startNode(killedId);
    await cluster.leader();
    const there = [cluster.endpoint(killedId)];
    assert.match(await etcdctlAs([], there).failure(['get', 'private']), 'etcdserver: user name is empty');
    assert.equal(await etcdctlAs(JOE, there).lines(['get', 'private']), ['']);
    assert.match(await etcdctlAs(JOE, there).failure(['get', 'pub/a']), 'etcdserver: permission denied');
    await etcdctlAs(ROOT, there).lines(['user', 'revoke-role', 'joe', 'reader']);
    assert.match(await joe.failure(['get', 'private']), 'etcdserver: permission denied');
    await etcdctlAs(ROOT, there).lines(['user', 'delete', 'joe']);
    await etcdctlAs(ROOT, there).lines(['role', 'delete', 'reader']);
    assert.match(await joe.failure(['get', 'private']), 'invalid user ID or password');
  });

  test('etcdctl disables authentication and enables it again', async () => {
    assert.equal(await root.lines(['auth', 'disable']), ['Authentication Disabled']);
    assert.equal(await anonymous.lines(['get', 'pub/a']), ['pub/a', '1']);
    // With authentication disabled, a client that still sends its password is accepted.
    assert.equal(await root.lines(['get', 'pub/a']), ['pub/a', '1']);
    assert.equal(await anonymous.lines(['auth', 'enable']), ['Authentication Enabled']);
    assert.match(await anonymous.failure(['get', 'pub/a']), 'etcdserver: user name is empty');
    assert.equal(await root.lines(['auth', 'disable']), ['Authentication Disabled']);
    await anonymous.lines(['user', 'delete', 'root']);
    await anonymous.lines(['role', 'delete', 'root']);
    assert.match(await anonymous.failure(['auth', 'enable']), 'etcdserver: root user does not exist');
    await cluster.stop();
  });

  test.after(killAll);
}

test.run();

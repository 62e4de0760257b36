/**
 * Runs several unmodified etcd clients concurrently against three nodes, with auth enabled and tokens that
 * expire within seconds. The leader is killed, and another member is partitioned from its peers but not from
 * its clients. No client may lose a lease, a lock, a write or an event.
 */
// last: the clients have deadlines and leases of a few seconds, which a busy machine misses
// needs: etcdctl, patroni, pg_ctlcluster, python3-etcd, python3-etcd3, python3-etcd3gw
import { spawn } from 'node:child_process';
import { fileURLToPath } from 'node:url';
import { noop } from 'cockatiel';
import { Etcd3 } from 'etcd3';
import * as assert from 'uvu/assert';
import { requireBinaries } from '../../../support/binaries.ts';
import { killAllWithGrace, killOnExit } from '../../../support/processes.ts';
import { skipUnlessLinux } from '../../../support/skip.ts';
import { test } from '../../../support/suite.ts';
import { eventually, sleep } from '../../../support/waiting.ts';
import { nodeEndpointName } from '../../../system/chaos/hello_names.ts';
import { Links } from '../../../system/chaos/links.ts';
import { Etcdctl, interrupt, ThreeNodeCluster, waitForOutput } from '../etcdctl.ts';
import { Patroni, postgresBinDirectory } from './patroni.ts';

const TOKEN_TTL_MS = 3_000;
const TTL_SECONDS = 20;
const CALL_LIMIT_MS = 8_000;
/** Duration of each of the two faults, and of the recovery period after each. */
const FAULT_DURATION_MS = 9_000;
const HOLD_LEASE = fileURLToPath(
  new URL('../../../../../test/api/etcd/other_clients/hold_lease.py', import.meta.url),
);
const USER = { name: 'app', password: 'secret' };

interface LeaseHolderReport {
  readonly alive: boolean;
  readonly locked: boolean;
  readonly written: number;
  readonly missing: readonly string[];
  readonly errors: readonly string[];
}

/** Starts a Python client that holds a lease for `seconds`. `ended` resolves with its report. */
async function startPythonClient(
  library: string,
  endpoint: string,
  seconds: number,
): Promise<{ ended: Promise<LeaseHolderReport> }> {
  const [host, port] = endpoint.split(':') as [string, string];
  const args = [HOLD_LEASE, library, host, port, USER.name, USER.password, String(seconds)];
  // Use the system Python, because the libraries are Debian packages.
  const child = spawn('/usr/bin/python3', args, { stdio: ['ignore', 'pipe', 'pipe'] });
  killOnExit(child.pid!);
  let [out, errors] = ['', ''];
  child.stdout.on('data', (part: Buffer) => {
    out += part.toString();
  });
  child.stderr.on('data', (part: Buffer) => {
    errors += part.toString();
  });
  const ended = new Promise<LeaseHolderReport>((resolve, reject) => {
    child.on('close', (code) => {
      if (code === 0) resolve(JSON.parse(out.trim().split('\n').at(-1)!));
      else reject(new Error(`${library} ended with ${code}: ${errors}`));
    });
  });
  ended.catch(() => undefined);
  await eventually(`${library} to be ready`, () => {
    if (child.exitCode !== null) throw new Error(errors);
    return out.includes('ready') ? true : undefined;
  });
  return { ended };
}

/**
 * Runs a workload with the npm package `etcd3`: a lease with keep-alive, a watch, and writes that are retried
 * until they succeed.
 */
async function npmClient(endpoints: readonly string[]) {
  const client = new Etcd3({
    hosts: endpoints.map((one) => `http://${one}`),
    auth: { username: USER.name, password: USER.password },
    // Disable the library's circuit breaker. It deadlocks when its probe call gets an expired-token error and
    // then waits for itself. Its types are those of cockatiel 3.
    faultHandling: { host: () => noop as never },
    // Set a deadline, as the library's manual advises. Otherwise a call can hang forever after its connection
    // is lost.
    defaultCallOptions: ({ isStream }) => (isStream ? {} : { deadline: Date.now() + CALL_LIMIT_MS }),
  });
  const told: string[] = [];
  const watcher = await client.watch().prefix('/app/npm/n/').create();
  watcher.on('put', ({ value }) => void told.push(value.toString()));
  const lease = client.lease(TTL_SECONDS);
  let lost: Error | undefined;
  lease.on('lost', (error) => {
    lost = error;
  });
  await lease.put('/app/npm/alive').value('yes');
  const written: string[] = [];
  let ended = false;
  const writing = (async () => {
    while (!ended) {
      const value = String(written.length);
      await client
        .put(`/app/npm/n/${value}`)
        .value(value)
        .exec()
        .then(
          () => written.push(value),
          // Retry after a short delay, as an application would.
          () => undefined,
        );
      await sleep(200);
    }
  })();
  return {
    async finish(): Promise<void> {
      await eventually('more than 20 writes', () => written.length > 20 || undefined).finally(
        () => (ended = true),
      );
      await writing;
      assert.is(lost, undefined, 'the lease of the npm client is kept');
      assert.is(await client.get('/app/npm/alive').string(), 'yes');
      const last = written.at(-1)!;
      await eventually('the last event', () => (told.includes(last) ? true : undefined));
      // A write whose response was lost may have been applied twice.
      assert.equal([...new Set(told)], written, 'every write is told, in order');
      await watcher.cancel();
      await lease.revoke();
      client.close();
    },
  };
}

async function enableUsers(root: Etcdctl): Promise<void> {
  const { name, password } = USER;
  await root.lines(['user', 'add', 'root:root']);
  await root.lines(['user', 'grant-role', 'root', 'root']);
  await root.lines(['user', 'add', `${name}:${password}`]);
  await root.lines(['role', 'add', 'apps']);
  for (const prefix of ['/app/', '/service/', '/locks/'])
    await root.lines(['role', 'grant-permission', 'apps', 'readwrite', prefix, '--prefix=true']);
  await root.lines(['user', 'grant-role', name, 'apps']);
  await root.lines(['auth', 'enable']);
}

test('third-party etcd clients keep their state through a leader failure and a partition', async () => {
  const programs = requireBinaries([
    'etcdctl',
    'patroni',
    'pg_ctlcluster',
    'python3-etcd',
    'python3-etcd3',
    'python3-etcd3gw',
  ]);
  if (programs === undefined || skipUnlessLinux('/proc')) return;
  const links = new Links();
  const trio = await ThreeNodeCluster.start({ links, config: { node: { tokenTtlMs: TOKEN_TTL_MS } } });
  await enableUsers(new Etcdctl(programs.etcdctl, trio.endpoints));
  const login = ['--user', `${USER.name}:${USER.password}`];
  const ctl = new Etcdctl(programs.etcdctl, trio.endpoints, login);
  const databases = await Patroni.start({
    endpoints: trio.endpoints,
    user: USER.name,
    password: USER.password,
    binaries: postgresBinDirectory(),
  });
  const primary = await databases.primary();

  const first = await trio.leader();
  const [cut, calm] = [1, 2, 3].filter((id) => id !== first) as [number, number];
  // Libraries that support only one endpoint connect to the member that no fault affects.
  const seconds = (4 * FAULT_DURATION_MS) / 1_000;
  const holders = {
    'python3-etcd3': await startPythonClient('etcd3', trio.endpoint(calm), seconds),
    'python3-etcd3gw': await startPythonClient('etcd3gw', trio.endpoint(calm), seconds),
  };
  const npm = await npmClient(trio.endpoints);
  const lock = ctl.runInBackground(['lock', '--ttl', String(TTL_SECONDS), '/locks/ctl']);
  await waitForOutput('etcdctl to have its lock', lock, /locks\/ctl/);
  const watch = ctl.runInBackground(['watch', '--prefix', '/app/npm/n/']);

  const primaries = new Set<string | undefined>();
  const looking = setInterval(() => void databases.primary().then((name) => primaries.add(name)), 1_000);

  await trio.stopNode(first, 'SIGKILL');
  await sleep(FAULT_DURATION_MS);
  await trio.startNode(first);
  await trio.leader();
  for (const other of [first, calm]) {
    links.set(nodeEndpointName(cut), nodeEndpointName(other), { kind: 'silent' });
    links.set(nodeEndpointName(other), nodeEndpointName(cut), { kind: 'silent' });
  }
  await sleep(FAULT_DURATION_MS);
  links.heal();
  await trio.leader();
  clearInterval(looking);

  assert.equal([...primaries], [primary], 'PostgreSQL keeps its primary');
  assert.is(lock.child.exitCode, null, `etcdctl keeps its lock: ${lock.errors()}`);
  assert.match((await ctl.lines(['get', '--prefix', '/locks/ctl', '--keys-only'])).join(), '/locks/ctl/');
  await npm.finish();
  for (const [name, { ended }] of Object.entries(holders)) {
    const { alive, locked, written, missing, errors } = await ended;
    assert.ok(alive && locked, `${name} keeps its lease and lock: ${errors.join('; ')}`);
    assert.equal(missing, [], `${name}: writes that are lost`);
    assert.ok(written > 20, `${name}: ${written} writes; ${errors.join('; ')}`);
  }
  // `etcdctl watch` requires a leader and exits if its member loses the leader. It does the same with etcd.
  assert.ok(watch.child.exitCode === null || watch.errors().includes('no leader'), watch.errors());
  await Promise.all([interrupt(lock), interrupt(watch)]);

  // Check that Patroni can still fail over.
  databases.kill(primary!);
  await eventually(
    'the other server to take over',
    async () => {
      const now = await databases.primary();
      return now !== undefined && now !== primary ? true : undefined;
    },
    60_000,
  );
  databases.end();
  await trio.stop();
  await links.close();
});

test.after(() => killAllWithGrace(15_000));
test.run();

/**
 * Tests `kvorum lease`, `lock` and `elect` as processes against one node. `etcdctl lock` and `elect` contend
 * for the same locks and elections.
 */
// needs: etcdctl
import { execFile } from 'node:child_process';
import { existsSync, mkdirSync, readFileSync } from 'node:fs';
import * as assert from 'uvu/assert';
import { connect } from '../../src/index.ts';
import { requireBinaries } from '../support/binaries.ts';
import { freePorts } from '../support/free_ports.ts';
import {
  Command,
  killAll,
  kvorum,
  type ProcessResult,
  reuseCommandProcess,
  type ServedNode,
  serve,
  signal,
  temporaryDirectory,
} from '../support/processes.ts';
import { test } from '../support/suite.ts';
import { eventually } from '../support/waiting.ts';

reuseCommandProcess();

const ETCDCTL_LIMIT_MS = 30_000;
const binaries = requireBinaries(['etcdctl']);
let node: ServedNode;
let directory: string;

const endpointFlags = (): string[] => ['--endpoints', node.endpoint];

function run(args: string[]): Promise<ProcessResult> {
  return kvorum(args, { env: { KVORUM_ENDPOINTS: node.endpoint } });
}

function start(args: string[]): Command {
  return new Command(args, { env: { KVORUM_ENDPOINTS: node.endpoint } });
}

async function succeeds(args: string[]): Promise<string> {
  const { status, stdout, stderr } = await run(args);
  assert.is(status, 0, `kvorum ${args.join(' ')}: ${stderr}`);
  return stdout.trim();
}

/** Runs etcdctl and returns its exit status and output. */
function etcdctl(args: readonly string[]): Promise<{ readonly status: number; readonly out: string }> {
  const all = [...endpointFlags(), ...args];
  const options = { env: { ...process.env, ETCDCTL_API: '3' }, timeout: ETCDCTL_LIMIT_MS };
  return new Promise((resolve) => {
    execFile(binaries!.etcdctl, all, options, (error, stdout, stderr) => {
      const status = typeof error?.code === 'number' ? error.code : error === null ? 0 : -1;
      resolve({ status, out: `${stdout}${stderr}` });
    });
  });
}

async function countKeys(prefix: string): Promise<number> {
  const stdout = await succeeds(['scan', prefix, '--keys-only']);
  return stdout === '' ? 0 : stdout.split('\n').length;
}

function waitForKeyCount(prefix: string, count: number): Promise<true> {
  return eventually(`${count} keys under ${prefix}`, async () =>
    (await countKeys(prefix)) === count ? true : undefined,
  );
}

test.before(async () => {
  const [clientPort, peerPort] = await freePorts(2);
  directory = temporaryDirectory();
  node = await serve({
    data: `${directory}/node`,
    clientPort: clientPort!,
    peerPort: peerPort!,
    config: { limits: { minLeaseTtlMs: 500 } },
  });
});

test.after(async () => {
  await node.command.stop();
});

test('the CLI grants, shows and renews a lease, and revokes it with its keys', async () => {
  const id = await succeeds(['lease', 'grant', '60000ms']);
  assert.match(id, /^[0-9a-f]{1,16}$/);
  assert.is(await succeeds(['lease', 'grant', '60000ms', '--id', 'beef']), 'beef');
  await succeeds(['put', 'session/7', 'alice', '--lease', id]);
  assert.match(await succeeds(['lease', 'ttl', id, '--keys']), /^\d+ ms left of 60000 ms\nsession\/7$/);
  const shown = JSON.parse(await succeeds(['lease', 'ttl', id, '--keys', '--json']));
  assert.equal([shown.lease, shown.ttlMs, shown.keys], [id, 60_000, ['session/7']]);
  const entry = JSON.parse(await succeeds(['get', 'session/7', '--json']));
  assert.equal([entry.leaseId, entry.lease], [id, String(BigInt(`0x${id}`))]);
  assert.is(await succeeds(['lease', 'list']), `${id}\nbeef`);
  assert.match(await succeeds(['lease', 'keep-alive', id, '--once']), /60000 ms at a time/);
  const keeper = start(['lease', 'keep-alive', id]);
  await keeper.line(/kept alive/);
  assert.is((await keeper.stop('SIGINT')).status, 0);
  assert.match(await succeeds(['lease', 'revoke', id]), /revoked/);
  assert.is((await run(['get', 'session/7'])).status, 2);
  const gone = await run(['lease', 'ttl', id]);
  assert.equal([gone.status, gone.stdout], [2, '']);
  const again = await run(['lease', 'revoke', id]);
  assert.is(again.status, 1);
  assert.match(again.stderr, /LEASE_NOT_FOUND/);
  const lost = start(['lease', 'keep-alive', 'beef']);
  await lost.line(/kept alive/);
  await succeeds(['lease', 'grant', '12000ms', '--id', 'cafe']);
  const short = start(['lease', 'keep-alive', 'cafe']);
  await short.line(/kept alive/);
  await succeeds(['lease', 'revoke', 'cafe']);
  const told = await short.ended;
  assert.is(told.status, 1);
  assert.match(told.stderr, /LEASE_EXPIRED/);
  assert.is((await lost.stop()).status, 0);
  await succeeds(['lease', 'revoke', 'beef']);
  for (const [args, message] of [
    [['lease', 'ttl', 'xyz'], /lease "xyz" is not a number/],
    [['lease', 'grant', '0'], /TTL is "0"/],
    [['put', 'a', 'b', '--lease', '4711'], /LEASE_NOT_FOUND/],
    [['elect', 'office'], /missing VALUE/],
    [['elect', 'office', 'me', '--listen'], /takes no VALUE/],
    [['lock', 'l', '--wait', 'x'], /--wait is "x"/],
  ] as const) {
    const wrong = await run([...args]);
    assert.is(wrong.status, 1, args.join(' '));
    assert.match(wrong.stderr, message);
  }
});

test("kvorum lock passes the fencing token to its command and exits with the command's status", async () => {
  const script = 'echo "$KVORUM_LOCK_KEY $KVORUM_LOCK_FENCE $KVORUM_LOCK_LEASE"; exit 7';
  const ended = await run(['lock', 'status', '--', 'sh', '-c', script]);
  assert.is(ended.status, 7);
  const [key, fence, lease] = ended.stdout.trim().split(' ');
  assert.is(key, `status/${lease}`);
  assert.ok(Number(fence) > 0);
  assert.is((await run(['lock', 'status', '--', 'sh', '-c', 'kill -KILL $$'])).status, 137);
  const missing = await run(['lock', 'status', '--', `${directory}/no-such-program`]);
  assert.is(missing.status, 1);
  assert.match(missing.stderr, /cannot run/);
  assert.is(await countKeys('status/'), 0, 'released each time');
  assert.is(await succeeds(['lease', 'list']), '');
});

test('on a signal, kvorum lock forwards it and releases the lock, or leaves the wait queue', async () => {
  const trap = 'trap "echo asked; exit 3" TERM; echo runs; while :; do sleep 0.05; done';
  const holder = start(['lock', 'job', '--', 'sh', '-c', trap]);
  await holder.line(/runs/);
  const late = await run(['lock', 'job', '--wait', '200ms', '--', 'true']);
  assert.is(late.status, 1);
  assert.match(late.stderr, /TIMEOUT/);
  const waiter = start(['lock', 'job', '--', 'true']);
  await waitForKeyCount('job/', 2);
  await waiter.stop('SIGTERM');
  assert.is(waiter.child.signalCode, 'SIGTERM');
  await waitForKeyCount('job/', 1);
  const ended = await holder.stop('SIGTERM');
  assert.is(ended.status, 3, ended.stderr);
  assert.match(ended.stdout, /asked/);
  await waitForKeyCount('job/', 0);
  const bare = start(['lock', 'job']);
  await bare.line(/^job\/[0-9a-f]+$/);
  assert.is((await bare.stop('SIGINT')).status, 0);
  await waitForKeyCount('job/', 0);
});

test('kvorum lock stops its command on losing the lock, and takes over from a dead holder', async () => {
  const loop = 'echo runs; while :; do sleep 0.05; done';
  const loser = start(['lock', 'lost', '--', 'sh', '-c', loop]);
  await loser.line(/runs/);
  const [key] = (await succeeds(['scan', 'lost/', '--keys-only'])).split('\n');
  await succeeds(['lease', 'revoke', key!.split('/')[1]!]);
  const ended = await loser.ended;
  assert.is(ended.status, 1);
  assert.match(ended.stderr, /lock lost[\s\S]*LEASE_EXPIRED/);
  const dead = start(['lock', 'lost', '--ttl', '1000ms', '--', 'sh', '-c', 'echo "runs $$"; exec sleep 60']);
  const pid = Number((await dead.line(/runs/)).split(' ')[1]);
  dead.child.kill('SIGKILL');
  await succeeds(['lock', 'lost', '--', 'true']);
  signal(pid, 'SIGKILL');
});

test('etcdctl lock and kvorum lock are mutually exclusive', async () => {
  if (binaries === undefined) return;
  const held = `${directory}/held`;
  const log = `${directory}/log`;
  const script = `mkdir ${held} || echo overlap >> ${log}; sleep 0.1; echo $0 >> ${log}; rmdir ${held}`;
  const ours = Array.from({ length: 4 }, () => run(['lock', 'both', '--', 'sh', '-c', script, 'kvorum']));
  const theirs = Array.from({ length: 4 }, () =>
    etcdctl(['lock', 'both', '--', 'sh', '-c', script, 'etcdctl']),
  );
  for (const { status, stderr } of await Promise.all(ours)) assert.is(status, 0, stderr);
  for (const { status, out } of await Promise.all(theirs)) assert.is(status, 0, out);
  const lines = readFileSync(log, 'utf8').trim().split('\n').sort();
  assert.equal(lines, [...Array(4).fill('etcdctl'), ...Array(4).fill('kvorum')]);
  assert.not(existsSync(held));
  await waitForKeyCount('both/', 0);
  // The reverse case: kvorum waits for a lock that etcdctl holds.
  mkdirSync(held);
  const first = etcdctl(['lock', 'both', '--', 'sh', '-c', `while [ -d ${held} ]; do sleep 0.05; done`]);
  await waitForKeyCount('both/', 1);
  const second = run(['lock', 'both', '--', 'test', '!', '-d', held]);
  await waitForKeyCount('both/', 2);
  await succeeds(['put', 'seen', 'both wait']);
  assert.is(await countKeys('both/'), 2);
  execFile('rmdir', [held]);
  assert.is((await first).status, 0);
  assert.is((await second).status, 0);
});

test('etcdctl elect and kvorum elect share one leader at a time, and both observe it', async () => {
  if (binaries === undefined) return;
  const listener = start(['elect', 'office', '--listen', '--json']);
  const anna = start(['elect', 'office', 'anna']);
  await anna.line(/^anna$/);
  await listener.line(/"value":"anna"/);
  const theirs = new AbortController();
  const options = { env: { ...process.env, ETCDCTL_API: '3' }, signal: theirs.signal };
  const bert = execFile(binaries.etcdctl, [...endpointFlags(), 'elect', 'office', 'bert'], options);
  bert.on('error', () => undefined);
  const ended = new Promise((resolve) => bert.once('close', resolve));
  await waitForKeyCount('office/', 2);
  assert.not.match(listener.stdout, /bert/);
  assert.is((await anna.stop('SIGINT')).status, 0);
  await listener.line(/"value":"bert"/);
  const carl = start(['elect', 'office', 'carl', '--json']);
  await waitForKeyCount('office/', 2);
  assert.is(carl.stdout, '');
  // The leader resigns on SIGINT.
  bert.kill('SIGINT');
  await ended;
  const leads = JSON.parse(await carl.line(/carl/));
  assert.is(leads.key, `office/${leads.lease}`);
  await listener.line(/"value":"carl"/);
  await succeeds(['del', leads.key]);
  const lost = await carl.ended;
  assert.is(lost.status, 1);
  assert.match(lost.stderr, /LEASE_EXPIRED/);
  const seen = (await listener.stop('SIGINT')).stdout.trim().split('\n');
  assert.equal(
    seen.map((line) => JSON.parse(line).value),
    ['anna', 'bert', 'carl'],
  );
});

test.after(killAll);

test("contends with a program's lock of a tuple, and asks what a name that looks like one means", async () => {
  const name = '["locks","report"]';
  const lock = (...flags: string[]) => run(['lock', name, '--wait', '0', ...flags, '--', 'true']);
  await using store = await connect({ endpoints: [node.endpoint] });
  const held = await store.lock(['locks', 'report']);
  assert.match((await lock()).stderr, 'add --tuple for the tuple');
  assert.match((await run(['elect', name, 'me', '--wait', '0'])).stderr, 'add --tuple for the tuple');
  assert.equal([(await lock('--tuple')).status, (await lock('--no-tuple')).status], [75, 0]);
  await held.release();
  assert.is((await lock('--tuple')).status, 0);
});

test.run();

/** Tests `serve`, `local` and `backup start` under signals, and with output that can't be written. */
// waits: for processes to start and end
import { execFileSync, spawn } from 'node:child_process';
import { once } from 'node:events';
import { closeSync, constants, existsSync, openSync, readdirSync, writeSync } from 'node:fs';
import { join } from 'node:path';
import * as assert from 'uvu/assert';
import { parseSnapshot } from '../../src/backup/archive/archive_format.ts';
import { freePorts } from '../support/free_ports.ts';
import {
  Command,
  killAll,
  killOnExit,
  localBasePort,
  signal,
  startLocal,
  statusOf,
  temporaryDirectory,
  UNMEASURED_MAIN,
  whenTestEnds,
} from '../support/processes.ts';
import { skipUnlessLinux } from '../support/skip.ts';
import { test } from '../support/suite.ts';
import { eventually, until } from '../support/waiting.ts';

const WAIT_MS = 30_000;
const HARMLESS = ['SIGUSR1', 'SIGUSR2', 'SIGPIPE', 'SIGHUP'] as const;

test.after(killAll);

async function nodePlace(): Promise<{ args: string[]; endpoint: string }> {
  const endpoint = `127.0.0.1:${(await freePorts(1))[0]}`;
  const listen = ['--listen', endpoint, '--peer-listen', '127.0.0.1:0', '--etcd-listen', 'none'];
  return { args: ['serve', '--data', join(temporaryDirectory(), 'node'), ...listen], endpoint };
}

function backupPlace(endpoint: string): { args: string[]; archive: string } {
  const archive = join(temporaryDirectory(), 'archive');
  return { args: ['--endpoints', endpoint, 'backup', 'start', '--to', archive], archive };
}

const leaderPid = (endpoint: string): Promise<number> =>
  eventually(
    'a leader',
    async () => (await statusOf([endpoint])).find(({ role }) => role === 'leader')?.pid,
    WAIT_MS,
  );

const redirectedTo = (file: string): { launcher: string[] } => ({
  launcher: ['sh', '-c', `exec "$@" >${file} 2>&1`, 'sh'],
});

/** Creates a named pipe that is full and that nobody reads. */
function fullPipe(): string {
  const path = join(temporaryDirectory(), 'log');
  execFileSync('mkfifo', [path]);
  const fd = openSync(path, constants.O_RDWR | constants.O_NONBLOCK);
  whenTestEnds(() => closeSync(fd));
  assert.throws(() => {
    for (;;) writeSync(fd, Buffer.alloc(4096));
  }, /EAGAIN/);
  return path;
}

/** Runs a command on a terminal of its own, below a shell that reports its pid and its exit status. */
function onTerminal(args: readonly string[]) {
  const directory = temporaryDirectory();
  const command = `sh -c 'echo "pid $$"; exec "$@"' sh ${process.execPath} ${UNMEASURED_MAIN} ${args.join(' ')}`;
  const script = `trap : HUP; ${command}; touch ${directory}/status-$?`;
  const env = { ...process.env, SHELL: '/bin/sh', NODE_V8_COVERAGE: undefined };
  const child = spawn('script', ['-qec', script, '/dev/null'], { env });
  whenTestEnds(() => child.kill('SIGKILL'));
  let output = '';
  const pidOf = (): number => Number(/pid (\d+)\s/.exec(output)?.[1]);
  child.stdout.on('data', (bytes) => {
    output += bytes;
    // Register the command at once, so that it is killed even if the awaited output never comes.
    if (pidOf() > 0) killOnExit(pidOf());
  });
  return {
    child,
    /** Waits for the output to match, and returns the command's pid. */
    async shows(pattern: RegExp): Promise<number> {
      await until(() => pattern.test(output), `${pattern} on the terminal`, WAIT_MS);
      return pidOf();
    },
    endsWithStatusZero: () => until(() => existsSync(`${directory}/status-0`), 'exit status 0', WAIT_MS),
  };
}

test('keeps running, and opens no debugger, on SIGHUP, SIGUSR1, SIGUSR2 or SIGPIPE', async () => {
  const { command: local, endpoints } = await startLocal(1, temporaryDirectory(), await localBasePort(1));
  const backup = new Command(backupPlace(endpoints[0]!).args);
  const node = new Command((await nodePlace()).args);
  const childPid = await leaderPid(endpoints[0]!);
  await node.line(/"listening"/);
  await until(() => backup.stderr.includes('archived a snapshot'), 'the backup runs', WAIT_MS);
  for (const pid of [local.pid, childPid, backup.pid, node.pid])
    for (const name of HARMLESS) signal(pid, name);
  await until(() => node.stderr.includes('SIGHUP'), 'the node logs the signal', WAIT_MS);
  assert.is(await leaderPid(endpoints[0]!), childPid);
  for (const command of [backup, node, local]) {
    assert.not.match(command.stderr, /Debugger|inspector|stopping|second signal/);
    assert.is((await command.stop()).status, 0);
  }
});

for (const [what, output] of [
  ['a full pipe', fullPipe],
  ['on a full disk', () => '/dev/full'],
] as const)
  test(`keeps serving, and exits on SIGTERM, when the log output is ${what}`, async () => {
    if (output !== fullPipe && skipUnlessLinux('/dev/full')) return;
    const { args, endpoint } = await nodePlace();
    const node = new Command(args, redirectedTo(output()));
    await leaderPid(endpoint);
    const place = backupPlace(endpoint);
    const backup = new Command(place.args, redirectedTo(output()));
    const names = () => readdirSync(place.archive, { recursive: true, encoding: 'utf8' });
    const hasSnapshot = () => existsSync(place.archive) && names().some((name) => parseSnapshot(name));
    await until(hasSnapshot, 'a snapshot', WAIT_MS);
    assert.is((await backup.stop()).status, 0);
    assert.is((await node.stop()).status, 0);
  });

test('exits with status 1 when `backup start` is stopped before its first snapshot', async () => {
  const { args, endpoint } = await nodePlace();
  const node = new Command(args);
  await leaderPid(endpoint);
  const backup = new Command(backupPlace(endpoint).args);
  await until(() => backup.stderr.includes('generation'), 'the backup runs', WAIT_MS);
  const { status, stderr } = await backup.stop();
  // The snapshot follows seconds later, unless the machine has stalled this process.
  assert.is(status, stderr.includes('archived a snapshot') ? 0 : 1, stderr);
  await node.stop();
});

test('shuts down gracefully when SIGTERM arrives twice under a parent such as kvorum local', async () => {
  const probes = `127.0.0.1:${(await freePorts(1))[0]}`;
  const env = { ...process.env, KVORUM_PROBES_LISTEN: probes, KVORUM_PROBES_DRAIN_MS: '4000' };
  const { args } = await nodePlace();
  const node = spawn(process.execPath, [UNMEASURED_MAIN, ...args], {
    env: { ...env, NODE_V8_COVERAGE: undefined },
    stdio: ['ignore', 'ignore', 'ignore', 'ipc'],
  });
  whenTestEnds(() => node.kill('SIGKILL'));
  await once(node, 'message', { signal: AbortSignal.timeout(WAIT_MS) });
  const isStopping = async () => (await fetch(`http://${probes}/readyz/shutdown`)).status === 503;
  // The first fetch loads its HTTP client, which can take longer than the node drains.
  assert.not.ok(await isStopping());
  node.kill('SIGTERM');
  // Two signals that are pending at once count as one.
  await eventually('the node stops', async () => (await isStopping()) || undefined, WAIT_MS);
  node.kill('SIGTERM');
  await until(() => (node.exitCode ?? node.signalCode) !== null, 'the node ends', WAIT_MS);
  assert.is(node.exitCode, 0);
});

test('logs text to a terminal, and shuts down gracefully when the terminal closes or is paused', async () => {
  if (skipUnlessLinux("util-linux's script")) return;
  const { args, endpoint } = await nodePlace();
  const node = onTerminal(args);
  const nodePid = await node.shows(/INFO.*role.*leader/);
  const backup = onTerminal(backupPlace(endpoint).args);
  const backupPid = await backup.shows(/INFO.* archived a snapshot/);
  const CTRL_S = '\x13';
  await new Promise((resolve) => backup.child.stdin.write(CTRL_S, resolve));
  await leaderPid(endpoint);
  signal(backupPid, 'SIGTERM');
  await backup.endsWithStatusZero();

  node.child.kill('SIGKILL');
  await until(() => node.child.signalCode !== null, 'the terminal closes', WAIT_MS);
  // An interactive shell would pass the hangup on.
  signal(nodePid, 'SIGHUP');
  await node.endsWithStatusZero();
});

test.run();

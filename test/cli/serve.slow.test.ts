/**
 * Tests `kvorum serve`, `check` and `local` as processes: startup, startup errors, shutdown and offline
 * detection of corruption.
 */
import { closeSync, openSync, readdirSync, readFileSync, statSync, writeFileSync, writeSync } from 'node:fs';
import { join } from 'node:path';
import * as assert from 'uvu/assert';
import type { NodeStatus } from '../../src/wire/messages/messages.ts';
import { freePorts, listenOn } from '../support/free_ports.ts';
import {
  Command,
  killAll,
  killOnExit,
  kvorum,
  localBasePort,
  MAIN,
  PACKED_MAIN,
  type ProcessResult,
  reuseCommandProcess,
  serve,
  startLocal,
  statusOf,
  temporaryDirectory,
} from '../support/processes.ts';
import { test } from '../support/suite.ts';
import { eventually } from '../support/waiting.ts';

const MIB = 1024 * 1024;

reuseCommandProcess();

function serveArgs(data: string, ...args: string[]): string[] {
  return ['serve', '--data', data, '--listen', '127.0.0.1:0', '--peer-listen', '127.0.0.1:0', ...args];
}

async function assertRejected(args: string[], message: RegExp): Promise<ProcessResult> {
  const ended = await kvorum(args);
  assert.is(ended.status, 1, `kvorum ${args.join(' ')} printed ${ended.stdout}`);
  assert.match(ended.stderr, message);
  assert.not.match(ended.stderr, /\n {4}at /, 'no stack traces for the user');
  return ended;
}

function flipBit(file: string, offset: number): void {
  const byte = readFileSync(file)[offset]!;
  const fd = openSync(file, 'r+');
  writeSync(fd, Uint8Array.of(byte ^ 1), 0, 1, offset);
  closeSync(fd);
}

test('a second server exits with an error when the data directory is in use', async () => {
  const data = join(temporaryDirectory(), 'node');
  const [clientPort, peerPort] = (await freePorts(2)) as [number, number];
  const node = await serve({ data, clientPort, peerPort });
  const second = await assertRejected(serveArgs(data), /in use by process \d+.*\[LOCKED\]\nStop it first/);
  assert.match(second.stderr, new RegExp(`process ${node.pid}`));
  await assertRejected(['check', data], /\[LOCKED\]/);
  const ended = await node.command.stop('SIGINT');
  assert.is(ended.status, 0, ended.stderr);
});

test('kvorum serve exits with the address and advice when the address is in use', async () => {
  const [port, other] = (await freePorts(2)) as [number, number];
  const holder = await listenOn(port);
  const taken = new RegExp(
    `cannot listen on 127\\.0\\.0\\.1:${port}: .*EADDRINUSE.*\\nStop the process.*--listen`,
  );
  const data = temporaryDirectory();
  const addresses = [`127.0.0.1:${port}`, `127.0.0.1:${other}`] as const;
  await assertRejected(
    ['serve', '--data', `${data}/a`, '--listen', addresses[0], '--peer-listen', addresses[1]],
    taken,
  );
  await assertRejected(
    ['serve', '--data', `${data}/b`, '--listen', addresses[1], '--peer-listen', addresses[0]],
    taken,
  );
  await assertRejected(['local', '--data', `${data}/c`, '--nodes', '1', '--base-port', String(port)], taken);
  assert.not.ok(readdirSync(data).includes('c'), 'nothing was begun');
  holder?.close();
});

test('reports an invalid setting with the given value and the allowed values', async () => {
  const data = temporaryDirectory();
  let files = 0;
  const withConfig = (text: string): string[] => {
    const file = join(data, `config-${files++}.json`);
    writeFileSync(file, text);
    return serveArgs(`${data}/node`, '--config', file);
  };
  // One at a time: started together, they would share the processors and all approach their time limit.
  await assertRejected(
    withConfig('{"storage":{"segmentSizeBytes":5}}'),
    /storage\.segmentSizeBytes is 5, allowed: at least 65536 \[CONFIG_INVALID\]/,
  );
  await assertRejected(withConfig('{"storage":{"colour":"blue"}}'), /unknown setting storage\.colour/);
  await assertRejected(withConfig('{"node":3}'), /line 1: .*node is 3, allowed/);
  await assertRejected(withConfig('{'), /is not JSON/);
  await assertRejected(withConfig('[1]'), /must contain an object of settings/);
  await assertRejected(
    serveArgs(`${data}/node`, '--config', `${data}/none.json`),
    /none\.json can't be read/,
  );
  await assertRejected(serveArgs(`${data}/node`, '--config', ''), /settings file is empty/);
  await assertRejected(
    serveArgs(`${data}/node`, '--durability', 'maybe'),
    /"maybe", allowed: fsync, os, relaxed/,
  );
  await assertRejected(serveArgs(`${data}/node`, '--log-level', 'loud'), /node\.logLevel is "loud"/);
  await assertRejected(serveArgs(`${data}/node`, '--id', '1'), /--id requires --cluster/);
  await assertRejected(serveArgs(`${data}/no-id`, '--cluster', '1=a:1/a:2'), /--cluster needs --id/);
  await assertRejected(
    serveArgs(`${data}/node`, '--cluster', '1=a:1', '--id', '1'),
    /ID=PEERHOST:PORT\/CLIENTHOST:PORT/,
  );
  await assertRejected(
    serveArgs(`${data}/other`, '--cluster', '1=a:1/a:2', '--id', '2'),
    /node 2 is not in the list/,
  );
  await assertRejected(
    serveArgs(`${data}/node`, '--cluster', '1=a:1/a:2', '--join', 'a:2'),
    /mutually exclusive/,
  );
  await assertRejected(['serve'], /required option '--data <directory>' not specified/);
  await assertRejected(
    ['serve', '--data', data, '--listen', 'here'],
    /server\.clientListen is "here", allowed: must be HOST:PORT/,
  );
  for (const flag of ['--tree', '--durability'])
    await assertRejected(['local', flag, 'rocks', '--data', `${data}/l`], /is "rocks", allowed: /);
  await assertRejected(['local', '--nodes', '10', '--data', `${data}/l`], /--nodes is 10, allowed: 1 to 9/);
  await assertRejected(
    ['local', '--base-port', '65530', '--data', `${data}/l`],
    /--base-port is 65530, allowed: 1 to/,
  );
});

test('rejects a --join-file without a valid address, and an https --listen-metrics-urls', async () => {
  const data = temporaryDirectory();
  const joinFile = join(data, 'join');
  writeFileSync(joinFile, 'nowhere\n');
  const joining = serveArgs(`${data}/node`, '--join-file', joinFile);
  await assertRejected(joining, /join holds "nowhere", allowed: HOST:PORT of a member/);
  const probes = serveArgs(`${data}/node`, '--listen-metrics-urls', 'https://127.0.0.1:1');
  await assertRejected(probes, /--listen-metrics-urls: .*"https:\/\/127\.0\.0\.1:1", allowed/);
});

test('kvorum check passes an intact directory and finds a flipped bit in log, manifest or table', async () => {
  const data = join(temporaryDirectory(), 'node');
  const [clientPort, peerPort] = (await freePorts(2)) as [number, number];
  const config = {
    storage: { memtableSizeBytes: MIB, checkpointLogBytes: MIB, segmentSizeBytes: 256 * 1024 },
  };
  const node = await serve({ data, clientPort, peerPort, config });
  const value = Buffer.alloc(200_000, 'v');
  for (let i = 0; i < 12; i++)
    await kvorum(['put', `key-${i}`, '-', '--endpoints', node.endpoint], { input: value });
  const tables = (): string[] => readdirSync(`${data}/tree/tables`).filter((name) => name.endsWith('.kvt'));
  await eventually('a table', () => (tables().length > 0 ? true : undefined));
  await node.command.stop();

  const sound = await kvorum(['check', data]);
  assert.is(sound.status, 0, sound.stdout);
  assert.match(sound.stdout, /^node 1 of cluster \d+: \d+ files checked: sound\n$/);
  const report = JSON.parse((await kvorum(['check', data, '--json'])).stdout);
  assert.equal(report.damages, []);
  assert.is(report.node.nodeId, 1);

  const log = readdirSync(`${data}/log`).sort()[0]!;
  const table = join(data, 'tree/tables', tables()[0]!);
  for (const file of [join(data, 'log', log), join(data, 'tree/MANIFEST'), table]) {
    // A log ends with zeros, which hold no data.
    const offset = Math.floor(readFileSync(file).findLastIndex((byte) => byte !== 0) / 3);
    flipBit(file, offset);
    const damaged = await kvorum(['check', data]);
    assert.is(damaged.status, 1, damaged.stdout);
    assert.ok(damaged.stdout.includes(`${file} at byte `), damaged.stdout);
    const [damage] = JSON.parse((await kvorum(['check', data, '--json'])).stdout).damages;
    assert.is(damage.file, file);
    assert.ok(Math.abs(damage.offset - offset) < 300_000, `${damage.offset} is where ${offset} is`);
    // Tables are read on demand: with a corrupt table the node starts, and the read fails.
    if (file !== table) {
      const ended = await kvorum(serveArgs(data));
      assert.is(ended.status, 1, 'a node does not start on it');
      assert.match(ended.stderr, /\[CORRUPT\]\n`kvorum check DIRECTORY`/);
    } else {
      const again = await serve({ data, clientPort, peerPort, config });
      const reads = await Promise.all(
        Array.from({ length: 12 }, (_, i) => kvorum(['get', `key-${i}`, '--endpoints', again.endpoint])),
      );
      const failed = reads.filter(({ status }) => status !== 0);
      assert.ok(failed.length > 0 && failed.length < 12, `${failed.length} of 12 reads failed`);
      for (const { stderr } of failed) assert.match(stderr, /damaged at offset \d+.*\[CORRUPT\]/);
      await again.command.stop();
    }
    flipBit(file, offset);
  }
  assert.is((await kvorum(['check', data])).status, 0, 'the bits are back');
  await assertRejected(['check', temporaryDirectory()], /node\.json is missing/);
});

test('kvorum local starts a cluster, prints usage, restarts a dead node and stops all on exit', async () => {
  const data = temporaryDirectory();
  const cluster = await startLocal(3, data, await localBasePort(3));
  const { command, endpoints } = cluster;
  await command.line(/^Ctrl-C stops all nodes; the data stays in /);
  assert.match(command.stdout, /\.\/kvorum put greeting hello --endpoints 127/);
  assert.match(command.stdout, /etcdctl --endpoints 127\.0\.0\.1:\d+ get greeting/);
  const before = await statusOf(endpoints);
  const victim = before.find(({ role }) => role === 'follower')!;
  process.kill(victim.pid, 'SIGKILL');
  await eventually('the restart', () => command.stderr.includes('is back') || undefined);
  const back = await eventually('the node to be back', async () =>
    (await statusOf(endpoints)).find(({ id, pid }) => id === victim.id && pid !== victim.pid),
  );
  assert.match(
    command.stderr,
    new RegExp(`node ${victim.id} \\(pid ${victim.pid}\\) was killed by SIGKILL; restarting it`),
  );
  assert.match(command.stderr, new RegExp(`node ${victim.id} is back as pid ${back.pid}`));
  const ended = await command.stop('SIGINT');
  assert.is(ended.status, 0, ended.stderr);
  for (const { pid } of [...before, back])
    assert.throws(() => process.kill(pid, 0), /ESRCH/, `${pid} has ended`);
});

test('kvorum local prints the etcd endpoint of a node whose default etcd port is in use', async () => {
  const [etcdPort] = await freePorts(1);
  const taken = await listenOn(etcdPort!);
  const basePort = await localBasePort(1);
  const flags = ['--nodes', '1', '--base-port', String(basePort), '--etcd-port', String(etcdPort)];
  const command = new Command(['local', '--data', temporaryDirectory(), ...flags]);
  await command.line(/^Ctrl-C stops the node/);
  for (const { pid } of await statusOf([`127.0.0.1:${basePort}`])) killOnExit(pid);
  const { status, stdout, stderr } = await command.stop('SIGINT');
  await new Promise((resolve) => taken?.close(resolve));
  assert.is(status, 0, stderr);
  assert.match(
    stderr,
    `port ${etcdPort} is in use by another process: etcd clients can reach node 1 only at 127.0.0.1:${basePort}`,
  );
  assert.not.match(stdout, /etcdctl/);
});

test('nodes exit when their kvorum local parent process is killed', async () => {
  const { command, endpoints } = await startLocal(1, temporaryDirectory(), await localBasePort(1));
  const [{ pid }] = (await statusOf(endpoints)) as [NodeStatus];
  command.child.kill('SIGKILL');
  await eventually('the node to end', () => {
    try {
      process.kill(pid, 0);
      return undefined;
    } catch {
      return true;
    }
  });
});

test('the CLI entry point is directly executable, as npx requires', () => {
  for (const main of [MAIN, PACKED_MAIN])
    assert.ok((statSync(main).mode & 0o111) !== 0, `${main} is not executable: the build must set its mode`);
});

test('a node exits with an error when it cannot reach the cluster to join', async () => {
  const [port] = await freePorts(1);
  const command = new Command(serveArgs(join(temporaryDirectory(), 'node'), '--join', `127.0.0.1:${port}`));
  const ended = await command.ended;
  assert.is(ended.status, 1);
  assert.match(ended.stderr, new RegExp(`127\\.0\\.0\\.1:${port}[\\s\\S]*\\[(UNAVAILABLE|TIMEOUT)\\]`));
});

test('creates a store beyond loopback only with --new, which it refuses once the store exists', async () => {
  const data = temporaryDirectory();
  const listen = ['--listen', '127.0.0.1:0', '--peer-listen', '127.0.0.1:0'];
  const args = ['serve', '--data', data, ...listen, '--peer-advertise', 'node.invalid:7401'];
  const outcomeOf = async (...more: string[]): Promise<string> => {
    const node = new Command([...args, ...more]);
    await eventually('it starts or ends', () => node.child.exitCode ?? (node.stdout || undefined));
    const { status, stdout, stderr } = await node.stop();
    return stdout === '' ? `${status} ${stderr}` : 'started';
  };
  assert.match(await outcomeOf(), /^1 .*holds no store.*--new.*--join/s);
  assert.match(await outcomeOf('--new', '--join', '127.0.0.1:1'), /^1 .*mutually exclusive/s);
  assert.is(await outcomeOf('--new'), 'started');
  assert.match(await outcomeOf('--new'), /^1 .*already holds a store: start without --new/s);
  assert.is(await outcomeOf(), 'started');
});

test('restores into the directory in which a node has refused to create a store', async () => {
  const [data, file] = [temporaryDirectory(), join(temporaryDirectory(), 'backup.snap')];
  const origin = temporaryDirectory();
  await kvorum(['put', 'a', 'kept', '--data', origin]);
  await kvorum(['snapshot', 'save', file, '--data', origin]);
  const listen = ['--listen', '127.0.0.1:0', '--peer-listen', '127.0.0.1:0'];
  const refused = new Command(['serve', '--data', data, ...listen, '--peer-advertise', 'node.invalid:7401']);
  await eventually('it starts or ends', () => refused.child.exitCode ?? (refused.stdout || undefined));
  assert.is((await refused.stop()).status, 1);
  const { status, stderr } = await kvorum(['restore', file, '--data', data]);
  assert.is(status, 0, stderr);
  assert.is((await kvorum(['get', 'a', '--data', data])).stdout.trim(), 'kept');
});

test.after(killAll);

test.run();

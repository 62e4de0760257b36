/** Walks the members guide with its own programs as processes, and restores their backup. */
// waits: for another member to take the backup over
import { type ChildProcessWithoutNullStreams, spawn } from 'node:child_process';
import { once } from 'node:events';
import { mkdirSync, rmSync, symlinkSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import * as assert from 'uvu/assert';
import { readArchiveStatus } from '../../../src/backup/archive/archive_lease.ts';
import { DirectoryTarget } from '../../../src/backup/targets/directory_target.ts';
import type { MemberStatus } from '../../../src/index.ts';
import { freePorts } from '../../support/free_ports.ts';
import { kvorum, temporaryDirectory } from '../../support/processes.ts';
import { skipUnlessLinux } from '../../support/skip.ts';
import { test } from '../../support/suite.ts';
import { testPorts } from '../../support/virtual_time.ts';
import { until } from '../../support/waiting.ts';
import { blocksOf, ROOT } from './blocks.ts';
import { moduleNameOf } from './page_programs.ts';

const LIMIT_MS = 60_000;
const ALONE = `import { jsonCodec, open } from 'kvorum';
await (await open({ path: './data-1', keys: 'utf8', codec: jsonCodec() })).put('starts', 100);`;
const programs: Program[] = [];

class Program {
  readonly child: ChildProcessWithoutNullStreams;
  readonly status: Promise<unknown>;
  stdout = '';
  stderr = '';

  constructor(cwd: string, ...args: string[]) {
    const env = { ...process.env, NODE_V8_COVERAGE: undefined, ROOT_PASSWORD: 'a long secret' };
    this.child = spawn(process.execPath, args, { cwd, env });
    this.child.stdout.on('data', (chunk) => (this.stdout += chunk));
    this.child.stderr.on('data', (chunk) => (this.stderr += chunk));
    this.status = once(this.child, 'close').then(([status]) => status);
    programs.push(this);
  }

  /** Returns the next line of its output. */
  async line(): Promise<string> {
    await until(() => this.stdout.includes('\n') || this.child.exitCode !== null, 'a line', LIMIT_MS);
    const [line, ...rest] = this.stdout.split('\n');
    this.stdout = rest.join('\n');
    assert.ok(line, this.stderr);
    return line!;
  }

  async type<T>(command: string): Promise<T> {
    this.child.stdin.write(`${command}\n`);
    return JSON.parse(await this.line());
  }

  async untilVoters(count: number): Promise<void> {
    const isSettled = (members: MemberStatus[]): boolean =>
      members.length === count && members.every(({ role, health }) => role === 'voter' && health === 'ok');
    await until(async () => isSettled(await this.type('members')), `${count} voters`, LIMIT_MS);
  }

  stop(signal: NodeJS.Signals = 'SIGTERM'): Promise<unknown> {
    this.child.kill(signal);
    return this.status;
  }
}

test('takes an application from one process to three, five and three, and restores it', async () => {
  if (skipUnlessLinux('handlers of SIGTERM')) return;
  const folder = temporaryDirectory();
  mkdirSync(join(folder, 'node_modules'));
  symlinkSync(ROOT, join(folder, 'node_modules', 'kvorum'));
  writeFileSync(join(folder, 'package.json'), '{ "type": "module" }');
  writeFileSync(join(folder, 'alone.js'), ALONE);
  for (const block of blocksOf('docs/guide/members.md'))
    writeFileSync(join(folder, moduleNameOf(block) ?? 'other.txt'), block.text, { flag: 'a' });
  const ports = await freePorts(10);
  const portOf = (n: number): string => String(ports[2 * n - 2]);
  const start = (n: number, via?: number): Program =>
    new Program(folder, 'member.js', `./data-${n}`, portOf(n), ...(via ? [`127.0.0.1:${portOf(via)}`] : []));
  const wipe = (n: number): void => rmSync(join(folder, `data-${n}`), { recursive: true });
  const backup = join(folder, 'backup');
  const archiver = async (): Promise<string | undefined> => {
    const status = await readArchiveStatus(new DirectoryTarget(backup, testPorts));
    return status?.released === false ? status.holder.split(':').at(-1) : undefined;
  };

  const untold = start(1);
  assert.is(await untold.status, 1, 'a first process without its directory founds nothing');
  assert.match(untold.stderr, 'holds no store');
  const found = (): Program => new Program(folder, 'member.js', './data-1', portOf(1), 'new');
  const founder = found();
  assert.is(await founder.line(), 'member 1, start 1');
  await founder.stop('SIGKILL');
  assert.is(await found().status, 1, 'a start command cannot keep `new`');
  wipe(1);
  rmSync(backup, { recursive: true });

  assert.is(await new Program(folder, 'alone.js').status, 0);
  const one = start(1);
  assert.is(await one.line(), 'member 1, start 101');
  await until(
    async () => (await fetch(`http://127.0.0.1:${portOf(1)}/v1/kv/starts`)).status === 401,
    'a login',
    LIMIT_MS,
  );
  const [two, three] = [start(2, 1), start(3, 1)];
  await Promise.all([two.line(), three.line()]);
  await two.untilVoters(3);
  const [four, five] = [start(4, 1), start(5, 2)];
  const [, fifth] = await Promise.all([four.line(), five.line()]);
  await two.untilVoters(5);

  assert.is(await archiver(), String(one.child.pid));
  for (const leaver of [one, four]) leaver.child.stdin.write('leave\n');
  assert.equal([await one.status, await four.status], [0, 0]);
  assert.equal([one.stderr, four.stderr], ['', '']);
  await two.untilVoters(3);

  await five.stop('SIGKILL');
  wipe(5);
  const lost = start(5, 2);
  assert.is(await lost.status, 1);
  assert.match(lost.stderr, 'MEMBER_EXISTS');
  assert.is(await two.type(`remove ${/\d+/.exec(fifth)![0]}`), 'done');
  const replaced = start(5, 2);
  assert.is(await replaced.line(), 'member 6, start 106');
  await two.untilVoters(3);

  assert.is(await two.type('remove 6'), 'done');
  assert.is(await replaced.status, 0);
  assert.match(replaced.stderr, 'KVORUM_MEMBER_REMOVED');
  const isArchiving = async () =>
    [two, three].map(({ child }) => `${child.pid}`).includes((await archiver())!);
  await until(isArchiving, 'the next archiver', LIMIT_MS);
  assert.equal(await Promise.all([two.stop(), three.stop()]), [0, 0]);

  for (const n of [1, 2, 3]) wipe(n);
  assert.is((await kvorum(['restore', '--from', backup, '--data', join(folder, 'data-1')])).status, 0);
  const restored = start(1);
  assert.is(await restored.line(), 'member 1, start 107');
  await Promise.all([start(2, 1).line(), start(3, 1).line()]);
  await restored.untilVoters(3);
});

test.after(async () => {
  await Promise.all(programs.map((program) => program.stop('SIGKILL')));
});

test.run();

/** Tests that no work of `kvorum lock`'s command outlives the lock, also at a terminal, and `--wait 0`. */
// waits: for processes to end, and for the grace period before SIGKILL
import { type ChildProcess, spawn, spawnSync } from 'node:child_process';
import { once } from 'node:events';
import { existsSync, readFileSync, writeFileSync } from 'node:fs';
import * as assert from 'uvu/assert';
import { listByPs } from '../../src/cli/lock/process_table.ts';
import { ProcessTree } from '../../src/cli/lock/process_tree.ts';
import type { Store } from '../../src/client/types/store_types.ts';
import { open } from '../../src/index.ts';
import { Command, killAll, signal, temporaryDirectory, UNMEASURED_MAIN } from '../support/processes.ts';
import { skipUnlessLinux } from '../support/skip.ts';
import { test } from '../support/suite.ts';
import { until } from '../support/waiting.ts';

const WAIT_MS = 30_000;
let store: Store;
let data: string;
const jobs: Job[] = [];
let jobCount = 0;

test.before(async () => {
  data = `${temporaryDirectory()}/data`;
  store = await open({ path: data, shared: true });
});
test.after.each(() => {
  for (const job of jobs.splice(0)) job.stop();
});
test.after(() => store.close());
test.after(killAll);

const isRunning = (pid: number): boolean =>
  /^\s*[^Z\s]/.test(spawnSync('ps', ['-o', 'state=', '-p', String(pid)], { encoding: 'utf8' }).stdout);

/** A script under a lock of its own. Each `./step` in it is a long process that records its pid. */
class Job {
  readonly name = `job${jobCount++}`;
  readonly directory = temporaryDirectory();
  readonly args = ['--data', data, 'lock', this.name, '--', 'sh', `${this.directory}/script`];
  readonly #steps: number;
  #pids: number[] = [];
  #terminal: ChildProcess | undefined;

  constructor(script: string) {
    this.#steps = script.split('./step').length - 1;
    writeFileSync(`${this.directory}/pids`, '');
    writeFileSync(`${this.directory}/step`, '#!/bin/sh\necho $$ >> pids\nexec sleep 100\n', { mode: 0o755 });
    writeFileSync(`${this.directory}/script`, `cd ${this.directory}\n${script}\n`);
    jobs.push(this);
  }

  running(): number[] {
    return this.#pids.filter(isRunning);
  }

  stop(): void {
    writeFileSync(`${this.directory}/done`, '');
    for (const pid of this.running()) signal(pid, 'SIGKILL');
    this.#terminal?.kill('SIGKILL');
  }

  started(): Promise<void> {
    const hasStarted = (): boolean => {
      this.#pids = readFileSync(`${this.directory}/pids`, 'utf8').split('\n').slice(0, -1).map(Number);
      return this.#pids.length === this.#steps;
    };
    return until(hasStarted, 'all steps run', WAIT_MS);
  }

  async start(): Promise<{ command: Command; status: Promise<number | string> }> {
    const command = new Command(this.args);
    const status = once(command.child, 'exit').then(([code, died]) => code ?? died);
    await this.started();
    return { command, status };
  }

  async loseLock(): Promise<void> {
    await store.deleteRange({ prefix: `${this.name}/` });
  }

  /** `beside` runs in the same process group. */
  atTerminal(beside = ':') {
    const line = `trap : INT; ${beside}\n${process.execPath} ${UNMEASURED_MAIN} ${this.args.join(' ')}`;
    const env = { ...process.env, SHELL: '/bin/sh', NODE_V8_COVERAGE: undefined };
    // The terminal stays open, because closing it would end the steps.
    const child = spawn('script', ['-qec', `${line}; echo "status $?."; read end`, '/dev/null'], { env });
    this.#terminal = child;
    let output = '';
    child.stdout.on('data', (bytes) => {
      output += bytes;
    });
    return {
      type: (keys: string) => child.stdin.write(keys),
      shows: (words: string) => until(() => output.includes(words), `${words} on the terminal`, WAIT_MS),
    };
  }
}

const HIDDEN = process.platform === 'linux' ? '(timeout 100 ./step &); (env -i ./step &);' : '';
const FAMILY = `${HIDDEN} (./step &); ./step & sh -c 'env -i ./step; :' | ./step; touch next`;
/** Only the loss of the lock ends a daemon. */
const familyFor = (event: string): string =>
  event === 'loss' && process.platform === 'linux' ? `(setsid ./step &); ${FAMILY}` : FAMILY;

for (const [event, expected] of [
  ['loss', 1],
  ['SIGTERM', 'SIGTERM'],
  ['SIGHUP', 'SIGHUP'],
] as const)
  test(`ends grandchildren, pipelines and orphans on ${event}, and no other command`, async () => {
    const [job, bystander] = [new Job(familyFor(event)), new Job('(./step &)')];
    const [{ command, status }] = await Promise.all([job.start(), bystander.start()]);
    if (event === 'loss') await job.loseLock();
    else command.child.kill(event);
    assert.is(await status, expected);
    assert.equal(job.running(), []);
    assert.not(existsSync(`${job.directory}/next`));
    assert.is(bystander.running().length, 1);
  });

test('kills work that ignores SIGTERM, but lets a command that has the lock shut down slowly', async () => {
  const slow = new Job(`trap 'until [ -e done ]; do sleep 0.1; done; exit 5' TERM; ./step & wait`);
  const stopped = new Job(`(trap '' TERM; ./step); :`);
  const lost = new Job(`trap '' TERM; ./step; :`);
  const runs = await Promise.all([slow, stopped, lost].map((job) => job.start()));
  for (const { command } of runs.slice(0, 2)) command.child.kill('SIGTERM');
  await lost.loseLock();
  await using _ = await store.lock(stopped.name);
  assert.equal(stopped.running(), []);
  await runs[2]!.status;
  assert.equal(lost.running(), []);
  assert.is(await store.count(`${slow.name}/`), 1);
  writeFileSync(`${slow.directory}/done`, '');
  assert.equal(await Promise.all(runs.map(({ status }) => status)), [5, 'SIGTERM', 1]);
});

test('leaves a daemon when the script exits, and ends it when the script is killed', async () => {
  for (const [end, ...expected] of [
    ['exit 0', 0, 1],
    ['exit 3', 3, 1],
    ['kill -KILL $$', 137, 0],
  ]) {
    const job = new Job(`./step & until [ -s pids ]; do sleep 0.05; done; ${end}`);
    assert.equal([await (await job.start()).status, job.running().length], expected);
  }
});

test('ends the work when the loss cannot be reported because stderr is closed', async () => {
  const job = new Job(`trap '' TERM; ./step; :`);
  const { command, status } = await job.start();
  command.child.stderr!.destroy();
  await job.loseLock();
  assert.is(await status, 1);
  await until(() => job.running().length === 0);
});

test('finds children and orphans with ps, as on a system without /proc', async () => {
  const [job, bystander] = [new Job('(./step &); env -i ./step; :'), new Job('./step')];
  const [tree] = [job, bystander].map(
    ({ args }) => new ProcessTree(args.slice(-2), 'ignore', process.env, listByPs),
  );
  await Promise.all([job.started(), bystander.started()]);
  const [first, ...rest] = tree!.members().map(({ pid }) => pid);
  assert.equal([first, rest.sort()], [tree!.child.pid, job.running().sort()]);
  // The step without a mark is remembered when it becomes an orphan.
  tree!.child.kill('SIGKILL');
  await once(tree!.child, 'exit');
  assert.is(tree!.members().length, 2);
  tree!.signal('SIGTERM');
  await until(() => tree!.members().length === 0);
  assert.equal([job.running().length, bystander.running().length], [0, 1]);
});

test('lets the command prompt and handle Ctrl-C at a terminal', async () => {
  if (skipUnlessLinux('script')) return;
  const terminal = new Job(`echo name?; read a; echo word? >/dev/tty; read b </dev/tty
    trap 'n=x$n' INT; echo ready; until [ "$n" ]; do sleep 0.05; done
    echo more?; read c; echo "got $a $b $c $n."; exit 7`).atTerminal();
  for (const [prompt, keys] of Object.entries({
    'name?': 'a\n',
    'word?': 'b\n',
    ready: '\x03',
    'more?': 'c\n',
  })) {
    await terminal.shows(prompt);
    terminal.type(keys);
  }
  await terminal.shows('got a b c x.');
  await terminal.shows('status 7.');
});

for (const event of ['Ctrl-C', 'loss'])
  test(`ends all work on ${event} at a terminal, and nothing else of its process group`, async () => {
    if (skipUnlessLinux('script')) return;
    const [job, bystander] = [new Job(familyFor(event)), new Job('(./step &)')];
    const terminal = job.atTerminal(`sh ${bystander.directory}/script`);
    await Promise.all([job.started(), bystander.started()]);
    if (event === 'loss') await job.loseLock();
    else terminal.type('\x03');
    await terminal.shows(`status ${event === 'loss' ? 1 : 130}.`);
    assert.equal(job.running(), []);
    assert.is(bystander.running().length, 1);
    assert.is(await store.count(`${job.name}/`), 0);
  });

test('takes a free lock with --wait 0, and exits with its own status when the lock is held', async () => {
  await using _ = await store.lock('busy');
  for (const [line, ...expected] of [
    ['lock free --wait 0 -- echo ran', 0, 'ran\n'],
    ['lock busy --wait 0 -- echo ran', 75, ''],
    ['elect busy me --wait 0', 75, ''],
    ['lock busy --wait 1ms --held-status 0 -- echo ran', 0, ''],
    ['lock free --wait 0 --held-status 256 -- echo ran', 1, ''],
    ['lock free --held-status 9 -- echo ran', 1, ''],
  ] as const) {
    const { status, stdout } = await new Command(['--data', data, ...line.split(' ')]).ended;
    assert.equal([status, stdout], expected, line);
  }
});

test('names the cause when the command is empty', async () => {
  const { status, stderr } = await new Command(['--data', data, 'lock', 'free', '--', '']).ended;
  assert.is(status, 1);
  assert.match(stderr, 'the command is empty');
});

test.run();

/** Tests `kvorum shell`, and the question before deleting everything, in a real terminal. */
// waits: for a terminal's output, key by key
import { spawn } from 'node:child_process';
import { readdirSync, readFileSync, readlinkSync, statSync, writeFileSync } from 'node:fs';
import { stripVTControlCharacters } from 'node:util';
import * as assert from 'uvu/assert';
import { connect, type Store } from '../../../src/index.ts';
import { freePorts } from '../../support/free_ports.ts';
import {
  killAll,
  MEASURABLE_MAIN,
  type ServedNode,
  serve,
  signal,
  temporaryDirectory,
  whenTestEnds,
} from '../../support/processes.ts';
import { skipUnlessLinux } from '../../support/skip.ts';
import { test } from '../../support/suite.ts';
import { eventually } from '../../support/waiting.ts';

const [CTRL_C, CTRL_D, UP] = ['\x03', '\x04', '\x1b[A'];
const PROMPT = /kvorum> $/;
const QUESTION = /deletes every key in the store.*\[y\/N\] $/;

const directory = temporaryDirectory();
let node: ServedNode;
let store: Store;

test.before(async () => {
  const [clientPort, peerPort] = await freePorts(2);
  node = await serve({ data: `${directory}/node`, clientPort: clientPort!, peerPort: peerPort! });
  store = await connect({ endpoints: [node.endpoint] });
});

/** Runs `kvorum` in its own terminal, between two reports of the terminal's settings. */
class Terminal {
  #output = '';
  readonly #child;
  #pid = 0;

  constructor(args: string, env: NodeJS.ProcessEnv = {}) {
    const command = `sh -c 'echo "pid $$"; exec ${process.execPath} ${MEASURABLE_MAIN} ${args}'`;
    const script = `trap : INT; stty cols 120 rows 20; a=$(stty -g); ${command}; s=$?; [ $a = $(stty -g) ] && echo "restored $s"`;
    const own = { TERM: 'xterm', SHELL: '/bin/sh', KVORUM_ENDPOINTS: node.endpoint, KVORUM_HISTORY: '' };
    this.#child = spawn('script', ['-qec', script, '/dev/null'], { env: { ...process.env, ...own, ...env } });
    this.#child.stdout.setEncoding('utf8').on('data', (text: string) => {
      this.#output += text;
      this.#pid ||= Number(/^pid (\d+)\r/.exec(this.#output)?.[1] ?? 0);
    });
    whenTestEnds(() => this.#child.kill('SIGKILL'));
  }

  get pid(): number {
    return this.#pid;
  }

  /** Types keys, and returns what has appeared since the last call once it matches. */
  async type(keys: string, until: RegExp): Promise<string> {
    this.#child.stdin.write(keys);
    const shown = await eventually(`${until} after ${JSON.stringify(keys)}`, () => {
      const text = stripVTControlCharacters(this.#output).replaceAll('\r', '');
      if (until.test(text.slice(-5_000))) return text;
      throw new Error(JSON.stringify(text.slice(-1_500)));
    });
    this.#output = '';
    return shown;
  }

  /** Presses Ctrl-C at once, while the full pipe still holds back the rest of the output. */
  interruptAt(pattern: RegExp): void {
    const listener = (): void => {
      if (!pattern.test(this.#output)) return;
      this.#child.stdout.off('data', listener);
      this.#child.stdin.write(CTRL_C);
    };
    this.#child.stdout.on('data', listener);
  }

  enter(line: string): Promise<string> {
    return this.type(`${line}\r`, /\nkvorum> $/);
  }

  /** Returns the exit status, which is shown only if the terminal has its old settings. */
  async end(keys: string): Promise<number> {
    return Number((await this.type(keys, /restored \d+\n/)).split('restored ')[1]);
  }
}

async function shell(options = '', env: NodeJS.ProcessEnv = {}): Promise<Terminal> {
  const terminal = new Terminal(`${options} shell`, env);
  await terminal.type('', PROMPT);
  return terminal;
}

function socketsOf(pid: number): string[] {
  const files = readdirSync(`/proc/${pid}/fd`).map((fd) => readlinkSync(`/proc/${pid}/fd/${fd}`));
  return files.filter((file) => file.startsWith('socket:'));
}

test('completes, continues and takes pasted lines on one connection when used at a prompt', async () => {
  const terminal = await shell();
  const sockets = socketsOf(terminal.pid);
  await terminal.type(`put 'two words' 'a\r`, /\n> $/);
  await terminal.enter(`b'`);
  await terminal.type('ge', /ge$/);
  await terminal.type('\t', /t $/);
  await terminal.type('tw', /tw$/);
  await terminal.type('\t', /'two words' $/);
  assert.match(await terminal.enter(''), '\na\nb\n');
  await terminal.type('incr n 5\rincr n 5\rincr', /\n5\n10\nkvorum> incr$/);
  assert.match(await terminal.enter(' n'), '\n11\n');
  await terminal.enter('put tab "a\tb"');
  assert.match(await terminal.enter('get tab --json'), 'a\\tb');
  await terminal.type('get ', /get $/);
  await terminal.type(CTRL_C, /\^C\nkvorum> $/);
  assert.match(await terminal.enter('status'), 'leader');
  assert.match(await terminal.enter('get --nothing'), 'unknown option');
  assert.is(sockets.length, 1);
  assert.equal(socketsOf(terminal.pid), sockets);
  assert.is(await terminal.end(CTRL_D), 0);
});

test('ends only the running command when Ctrl-C is pressed', async () => {
  for (let part = 0; part < 30; part++)
    await store.batch(
      Array.from({ length: 1_000 }, (_, i) => ({ type: 'put', key: `big/${part}/${i}`, value: 'v' })),
    );
  const terminal = await shell();
  const commands: [string, RegExp][] = [
    ['watch a', /watching/],
    ['lock held', /\nheld\//],
    [`lock held -- sh -c 'echo child; exec cat'`, /\nchild/],
    ['top', /leader +ok/],
    ['bench --operations 1000000', /put .* [1-9]\d*\/1000000/],
    ['user add ann', /new password: $/],
    ['del --all', QUESTION],
  ];
  for (const [line, started] of commands) {
    await terminal.type(`${line}\r`, started);
    await terminal.type(CTRL_C, PROMPT);
    assert.match(await terminal.enter('count held'), '\n0\n', line);
  }
  for (const line of ['scan big/', 'scan big/ --timeout 9s']) {
    terminal.interruptAt(/\tv/);
    assert.not.match(await terminal.type(`${line}\r`, /interrupted\nkvorum> $/), 'big/9/999');
  }
  assert.match(await terminal.enter('count big/'), '\n30000\n');
  // A paused node keeps the export from finishing first.
  signal(node.pid, 'SIGSTOP');
  whenTestEnds(() => signal(node.pid, 'SIGCONT'));
  const drafts = () => readdirSync(directory).filter((name) => name.includes('all.jsonl'));
  await terminal.type(`export ${directory}/all.jsonl\r`, /\n/);
  await eventually('the draft of the export', () => drafts()[0]);
  await terminal.type(CTRL_C, /was not written\ninterrupted\nkvorum> $/);
  signal(node.pid, 'SIGCONT');
  assert.equal(drafts(), []);
  assert.is(await store.count({ prefix: 'kvorum-bench/' }), 0);
  process.kill(terminal.pid, 'SIGTERM');
  assert.is(await terminal.end(''), 143);
  await store.deleteRange({ prefix: 'big/' });
});

test('keeps a private and bounded history without secrets when it has a file', async () => {
  const file = `${directory}/history`;
  writeFileSync(file, `${'count old\n'.repeat(1_500)}count newest\n`, { mode: 0o644 });
  const terminal = await shell('', { KVORUM_HISTORY: file });
  await terminal.type(UP, /count newest$/);
  await terminal.type(CTRL_C, /\nkvorum> $/);
  for (const line of ['count kept', 'user add bob --password hunter2', ' put a hunter2', 'hunter2'])
    await terminal.enter(line);
  assert.is(await terminal.end('exit\r'), 0);
  assert.is(readFileSync(file, 'utf8'), `${'count old\n'.repeat(999)}count newest\ncount kept\nexit\n`);
  assert.is(statSync(file).mode & 0o777, 0o600);

  const without = new Terminal('shell', { KVORUM_HISTORY: `${directory}/absent/history` });
  assert.match(await without.type('', PROMPT), 'the history is not saved');
  assert.not.match(await without.enter('count'), 'history');
  assert.is(await without.end(CTRL_D), 0);
});

test('asks before deleting when every key would go, however that is spelt', async () => {
  const terminal = await shell(`--data ${directory}/embedded`);
  for (const key of ['/a', '/b', '/c']) await terminal.enter(`put ${key} 1`);
  for (const line of [
    'rm --all',
    'del / --prefix',
    `txn --then 'del-prefix ""'`,
    `txn --then 'del-range "" base64:/w=='`,
    `txn --if 'exists x' --then 'get x' --else 'txn then "del-range /a /c" then "del-prefix /c"'`,
  ]) {
    await terminal.type(`${line}\r`, QUESTION);
    assert.match(await terminal.type(line === 'rm --all' ? CTRL_D : '\r', PROMPT), 'nothing was deleted');
  }
  assert.match(
    await terminal.enter(`txn --then 'del-range "" /b' --then 'del-prefix /c'`),
    'deleted 1\ndeleted 1',
  );
  assert.match(await terminal.enter('del --all --yes'), 'deleted 1');
  assert.match(await terminal.enter('del / --prefix'), 'deleted 0');
  assert.is(await terminal.end('quit\r'), 0);

  await store.put('a', '1');
  for (const [keys, status, isLeft] of [
    ['n\r', 1, true],
    [CTRL_C, 130, true],
    ['y\r', 0, false],
  ] as const) {
    const command = new Terminal('del --all');
    await command.type('', QUESTION);
    assert.equal([await command.end(keys), (await store.count()) > 0], [status, isLeft]);
  }
});

test('asks for the password once when the user may reach only a prefix', async () => {
  await store.auth.addUser('root', 'root password');
  await store.auth.grantRole('root', 'root');
  await store.auth.addUser('eve', 'her password');
  await store.auth.addRole('app');
  await store.auth.grant('app', 'readwrite', { prefix: 'app/' });
  await store.auth.grantRole('eve', 'app');
  await store.auth.enable();
  const terminal = new Terminal('--user eve shell');
  await terminal.type('', /password for eve: $/);
  assert.not.match(await terminal.type('her password\r', PROMPT), 'her password');
  await terminal.enter('put app/name 1');
  await terminal.type('get app/', /app\/$/);
  await terminal.type('\t', /name $/);
  assert.match(await terminal.enter(''), '\n1\n');
  assert.match(await terminal.enter('get other'), 'PERMISSION_DENIED');
  assert.match(await terminal.enter('del app/ --prefix'), 'deleted 1');
  assert.is(await terminal.end(CTRL_D), 0);
});

test.after(async () => {
  await store.close();
  await killAll();
});

if (!skipUnlessLinux("util-linux's script")) test.run();

/** Tests `kvorum shell` with piped input, and `kvorum incr`. */
import { spawn } from 'node:child_process';
import { once } from 'node:events';
import { existsSync } from 'node:fs';
import * as assert from 'uvu/assert';
import { freePorts } from '../../support/free_ports.ts';
import {
  Command,
  killAll,
  kvorum,
  MEASURABLE_MAIN,
  type ServedNode,
  serve,
  temporaryDirectory,
  whenTestEnds,
} from '../../support/processes.ts';
import { test } from '../../support/suite.ts';

const directory = temporaryDirectory();
let node: ServedNode;

test.before(async () => {
  const [clientPort, peerPort] = await freePorts(2);
  node = await serve({ data: `${directory}/node`, clientPort: clientPort!, peerPort: peerPort! });
});

const env = () => ({ KVORUM_ENDPOINTS: node.endpoint, KVORUM_HISTORY: `${directory}/history` });
const run = (input: string | Uint8Array, ...options: string[]) =>
  kvorum([...options, 'shell'], { input, env: env(), main: MEASURABLE_MAIN });
const withoutPuts = (output: string): string => output.replaceAll(/^OK revision \d+\n/gm, '');

test('prints plain lines when a script has a BOM, CRLF, comments and continued lines', async () => {
  const script = `\ufeff# it's a comment\r\n\r\nput 'a b' "1\r\n2"\r\n  kvorum get \\\r\n a\\ b # ü\r\nput c ü\r\nget c`;
  for (const input of [script, Buffer.from(script, 'utf16le')]) {
    const { status, stdout, stderr } = await run(input);
    assert.equal([status, withoutPuts(stdout), stderr], [0, '1\n2\nü\n', '']);
  }
  assert.not.ok(existsSync(`${directory}/history`));
});

test('goes on and fails at the end when lines are wrong or cannot run inside', async () => {
  const wrong: [string, string][] = [
    ['gte a', "unknown command 'gte'"],
    ['get', 'missing required argument'],
    ['check-history', 'missing required argument'],
    ['audit verify x --key', 'argument missing'],
    ['serve', 'serve cannot run inside the shell'],
    ['local', 'local cannot run inside'],
    ['shell', 'shell cannot run inside'],
    ['backup start', 'backup start cannot run inside'],
    ['put a -', "standard input holds the shell's own lines"],
    ['user add ann --password-stdin', "standard input holds the shell's own lines"],
    ['import', "standard input holds the shell's own lines"],
    ['put a {"b":1}', 'JSON would lose its double quotes'],
    ['put a >file', 'no pipes, redirections'],
    ['put a \xfc', 'not valid UTF-8'],
  ];
  const rest = ['get absent', 'get --help', '--version', 'help', 'lock l -- cat', 'incr ran', `put a 'b`];
  const lines = [...wrong.map(([line]) => line), ...rest];
  const { status, stdout, stderr } = await run(Buffer.from(lines.join('\n'), 'latin1'));
  const reports = stderr.split(/^kvorum: line \d+ failed\n/m);
  for (const [at, [line, message]] of wrong.entries()) assert.match(reports[at]!, message, line);
  assert.match(reports[wrong.length]!, 'ends within quotes');
  assert.ok(stderr.endsWith(`line ${lines.length} failed\n`), stderr);
  assert.match(stdout, /^Usage: kvorum get[\s\S]*\n1\n$/);
  assert.is(status, 1);
});

test("does not read the script's later lines as a history", async () => {
  const { stdout, stderr } = await run(Buffer.from('check-history -\nincr later'));
  assert.match(stderr, "standard input holds the shell's own lines");
  assert.is(stdout, '1\n');
});

test('fails a script when its output is closed before the last line', async () => {
  const command = new Command(['shell'], { input: 'incr unread\n'.repeat(500), env: env() });
  command.child.stdout!.destroy();
  const { status, stderr } = await command.ended;
  assert.match(stderr, /no line after \d+ is run/);
  assert.is(status, 1);
});

test('exits with 2 when only a key was absent, and stops reading at exit', async () => {
  const { status, stdout } = await run('get absent\ncount absent\nexit\ngte');
  assert.equal([status, stdout], [2, '0\n']);
});

test('stops a script when a quote stays open for too many lines', async () => {
  const { status, stdout, stderr } = await run(`\nput a 'b\n${'count\n'.repeat(2_000)}`);
  assert.equal([status, stdout], [1, '']);
  assert.match(stderr, 'the command in line 2 goes on for over 1000 lines');
});

test('applies an option to one line only, and those of the shell to all', async () => {
  const data = `${directory}/embedded`;
  const lines = [
    'get k',
    'put k here',
    'incr n --json',
    'incr n',
    `put k there --endpoints ${node.endpoint}`,
  ];
  const { stdout, stderr } = await run(
    [...lines, 'get k', 'member list --timeout 9s'].join('\n'),
    '--data',
    data,
  );
  assert.match(stderr, /holds no store yet[\s\S]*NOT_FOUND[\s\S]*line 1 failed\n$/);
  assert.match(withoutPuts(stdout), /^{"key":"n","value":1}\n2\nhere\n/);
  assert.is(JSON.parse((await run('get k', '--json')).stdout).value, 'there');
});

test('exports and imports when a script says so', async () => {
  const file = `${directory}/all.jsonl`;
  const lines = ['put a 1', `export ${file}`, 'del --all', `import ${file}`, 'get a'];
  const { status, stdout } = await run(lines.join('\n'), '--data', `${directory}/moved`);
  assert.is(status, 0);
  assert.match(stdout, /deleted 1[\s\S]*\n1\n$/);
});

test('runs no line when no node can be reached', async () => {
  const [port] = await freePorts(1);
  const { status, stdout, stderr } = await run(
    'help',
    '--endpoints',
    `127.0.0.1:${port}`,
    '--timeout',
    '200ms',
  );
  assert.equal([status, stdout], [1, '']);
  assert.match(stderr, 'UNAVAILABLE');
});

test('ends a script when a signal arrives, after its command has cleaned up', async () => {
  const script = new Command(['shell'], {
    input: 'lock held\nput after signal',
    env: env(),
    main: MEASURABLE_MAIN,
  });
  await script.line(/^held/);
  assert.is((await script.stop('SIGINT')).status, 130);
  assert.is((await run('count held\ncount after')).stdout, '0\n0\n');
});

test('answers each line and exits when the pipe stays open', async () => {
  const child = spawn(process.execPath, [MEASURABLE_MAIN, 'shell', '--endpoints', node.endpoint]);
  whenTestEnds(() => child.kill('SIGKILL'));
  child.stdin.write('count absent\n');
  assert.is(String(await once(child.stdout, 'data')), '0\n');
  child.stdin.write('exit\n');
  assert.equal(await once(child, 'exit'), [0, null]);
});

test('deletes everything without a question when there is no terminal', async () => {
  const lines = ['put a 1', 'del --all', 'put a 1', `txn --then 'del-prefix ""' --yes`, 'count'];
  assert.match((await run(lines.join('\n'))).stdout, /deleted 1\n0\n$/);
  const { stderr } = await run(`del a --yes\ntxn --then 'del a' --yes`);
  assert.is(stderr.split('--yes applies only').length, 3);
});

test('refuses an empty prefix in a txn without a terminal, unless it has --yes', async () => {
  const { stdout, stderr } = await run(`put a 1\ntxn --then 'del-prefix ""'\nget a`);
  assert.match(stderr, 'the prefix is empty; add --yes');
  assert.not.match(stdout, 'deleted');
});

test('incr adds signed amounts, and keeps or sets the expiry as asked', async () => {
  assert.is((await kvorum(['incr', 'stock', '-3'], { env: env() })).stdout, '-3\n');
  const lines = ['incr stock +10', `incr --tuple '["n", 1]' -2`, `get --tuple '["n",1]'`];
  assert.is((await run(lines.join('\n'))).stdout, '7\n-2\n-2\n');
  const steps = ['--ttl 1h', '', '--ttl 9h --keep-ttl', '--ttl 9h'].map(
    (flags) => `incr t ${flags}\nget t\n`,
  );
  const { stdout } = await run(steps.join(''), '--json');
  const ends = [...stdout.matchAll(/"expiresAtMs":(\d+)/g)].map(([, ms]) => Number(ms));
  assert.equal(
    ends.map((ms) => Math.round((ms - ends[0]!) / 3_600_000)),
    [0, 0, 0, 8],
  );
});

test('incr changes nothing when the amount, a flag or the stored value is wrong', async () => {
  const wrong = ['1.5', "''", '1e3', '9007199254740993', '--keep-ttl'].map((rest) => `incr w ${rest}`);
  const { stdout, stderr } = await run([...wrong, 'count w', 'put w text', 'incr w', 'get w'].join('\n'));
  assert.is(withoutPuts(stdout), '0\ntext\n');
  assert.is(stderr.match(/line \d failed/g)?.length, wrong.length + 1);
});

test.after(killAll);

test.run();

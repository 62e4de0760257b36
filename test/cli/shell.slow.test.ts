/** Tests the CLI in a shell: redirects, pipes, guessed commands, an unreachable server and completion. */
import { execFile } from 'node:child_process';
import { readFileSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { promisify } from 'node:util';
import * as assert from 'uvu/assert';
import { connect } from '../../src/client/connect.ts';
import { freePorts } from '../support/free_ports.ts';
import {
  Command,
  killAll,
  kvorum,
  reuseCommandProcess,
  type ServedNode,
  serve,
  temporaryDirectory,
  UNMEASURED_MAIN,
} from '../support/processes.ts';
import { skipUnlessLinux } from '../support/skip.ts';
import { test } from '../support/suite.ts';
import { eventually } from '../support/waiting.ts';

reuseCommandProcess();

const directory = temporaryDirectory();
let node: ServedNode;

test.before(async () => {
  const [clientPort, peerPort] = await freePorts(2);
  const config = { limits: { maxDeleteRangeKeys: 40 } };
  node = await serve({ data: `${directory}/node`, clientPort: clientPort!, peerPort: peerPort!, config });
});

/** Runs a bash script with `kvorum` defined as a shell function. */
async function bash(script: string): Promise<{ stdout: string; stderr: string }> {
  const env = { ...process.env, KVORUM_ENDPOINTS: node.endpoint, NODE_V8_COVERAGE: undefined };
  const own = `kvorum() { ${process.execPath} ${UNMEASURED_MAIN} "$@"; }\nset -o pipefail\n`;
  return promisify(execFile)('bash', ['-c', own + script], { cwd: directory, env });
}

test("preserves a file's bytes through put and get with shell redirection", async () => {
  writeFileSync(join(directory, 'notes'), 'first\r\nsecond\n\n');
  await bash('kvorum put notes - < notes && kvorum get notes > copy');
  assert.is(readFileSync(join(directory, 'copy'), 'utf8'), 'first\r\nsecond\n\n');
});

test('a command exits quietly when its output pipe is closed early', async () => {
  const store = await connect({ endpoints: [node.endpoint] });
  await store.batch(
    Array.from({ length: 300 }, (_, i) => ({ type: 'put', key: `many/${i}`, value: 'v'.repeat(2_000) })),
  );
  await store.close();
  const { stdout, stderr } = await bash('kvorum scan many/ | head -n 1 | cut -c1-8');
  assert.is(stdout, 'many/0\tv\n');
  assert.is(stderr, '');
  if (skipUnlessLinux('/dev/full')) return;
  const full = await bash('kvorum scan many/ > /dev/full || echo $?');
  assert.is(full.stdout, '1\n');
  assert.match(full.stderr, /^kvorum: the output can't be written: ENOSPC.*\n$/);
});

test('accepts set, ls, rm and get --prefix as command aliases', async () => {
  const { stdout } = await bash(`
    kvorum set guess/1 one > /dev/null
    kvorum set guess/2 two > /dev/null
    kvorum ls guess/
    kvorum get guess/ --prefix
    kvorum rm guess/1 | cut -d, -f1
    kvorum ls guess/ --json`);
  const lines = stdout.trim().split('\n');
  assert.equal(lines.slice(0, -1), ['guess/1', 'guess/2', 'guess/1\tone', 'guess/2\ttwo', 'deleted']);
  assert.is(JSON.parse(lines.at(-1)!).key, 'guess/2');
});

test('accepts any printed key as CLI input, even a binary one', async () => {
  await bash(`kvorum put $'odd/\\001' 1 && kvorum put 'base64:b2RkLwE=' 2`);
  const { stdout } = await bash('kvorum ls odd/; kvorum get "$(kvorum ls odd/)"');
  assert.is(stdout, 'base64:b2RkLwE=\n2');
});

test('deletes a prefix of any size, and deletes all keys only when explicitly asked', async () => {
  const { stdout } = await bash(
    'kvorum count many/; kvorum del many/ --prefix | cut -d, -f1; kvorum count many/',
  );
  assert.is(stdout, '300\ndeleted 300\n0\n');
  const flags = ['--endpoints', node.endpoint];
  const refused = await kvorum(['del', '', '--prefix', ...flags]);
  assert.is(refused.status, 1);
  assert.match(refused.stderr, /the prefix is empty; use --all to delete every key/);
  assert.match(
    (await kvorum(['del', 'a', '--all', ...flags])).stderr,
    /--all deletes every key and cannot be combined/,
  );
  assert.match((await kvorum(['del', ...flags])).stderr, /missing key/);
  assert.is((await kvorum(['del', 'nothing/', '--prefix', ...flags])).status, 2);
  assert.match((await kvorum(['del', '--all', ...flags])).stdout, /^deleted \d+, revision \d+\n$/);
  assert.is((await kvorum(['count', ...flags])).stdout, '0\n');
});

test('kvorum watch prints which keys it is watching', async () => {
  const flags = ['--endpoints', node.endpoint];
  const watches: [string[], string][] = [
    [['watch', 'user/'], 'watching the key "user/"; use --prefix to watch all keys that begin with it\n'],
    [['watch', 'user'], 'watching the key "user"\n'],
    [['watch', 'user/', '--prefix'], 'watching all keys that begin with "user/"\n'],
    [['watch'], 'watching every key\n'],
  ];
  for (const [args, says] of watches) {
    const command = new Command([...args, ...flags]);
    await eventually('it to say so', () => (command.stderr === '' ? undefined : true));
    assert.is(command.stderr, says);
    await command.stop('SIGINT');
  }
});

test('reports at once that no node is listening, suggests starting one, and keeps retrying', async () => {
  const [clientPort, peerPort] = await freePorts(2);
  const late = new Command([
    'put',
    'patient',
    'yes',
    '--endpoints',
    `127.0.0.1:${clientPort}`,
    '--timeout',
    '20s',
  ]);
  await eventually('the note', () =>
    /no node is listening at 127\.0\.0\.1:\d+; retrying for 20 s\. To start nodes on this machine: \S+( kvorum)? local/.test(
      late.stderr,
    )
      ? true
      : undefined,
  );
  const started = await serve({ data: `${directory}/late`, clientPort: clientPort!, peerPort: peerPort! });
  const ended = await late.ended;
  assert.is(ended.status, 0, ended.stderr);
  await started.command.stop();
});

test('the CLI reports a wrong password', async () => {
  const flags = ['--endpoints', node.endpoint];
  for (const args of [
    ['user', 'add', 'root', '--password-stdin'],
    ['user', 'grant-role', 'root', 'root'],
    ['auth', 'enable'],
  ])
    assert.is((await kvorum([...args, ...flags], { input: 'secret\n' })).status, 0, args.join(' '));
  const wrong = await kvorum(['get', 'a', '--user', 'root:guess', ...flags]);
  assert.is(wrong.status, 1);
  assert.match(wrong.stderr, /password.*\[AUTH_FAILED\]/);
  assert.match((await kvorum(['get', 'a', '--user', 'root', ...flags])).stderr, /missing password/);
  assert.is((await kvorum(['auth', 'disable', '--user', 'root:secret', ...flags])).status, 0);
});

test('bash completion covers commands, subcommands and options', async () => {
  const completed = async (...words: string[]): Promise<string> => {
    const typed = words.map((word) => `'${word}'`).join(' ');
    const { stdout } = await bash(
      `source <(kvorum completion bash); COMP_WORDS=(kvorum ${typed}); COMP_CWORD=${words.length}; _kvorum; echo "\${COMPREPLY[*]}"`,
    );
    return stdout.trim();
  };
  assert.is(await completed('mem'), 'member');
  assert.is(await completed('member', 're'), 'remove');
  assert.is(await completed('put', '--tt'), '--ttl');
  assert.match((await kvorum(['completion', 'csh'])).stderr, /the shell is "csh", allowed: bash, zsh, fish/);
});

test.after(killAll);

test.run();

/**
 * Tests that programs, settings and commands written for the previous release still work. Never edit these
 * fixtures to suit a later release.
 */
import { execFile } from 'node:child_process';
import { cpSync, mkdirSync, readFileSync, symlinkSync } from 'node:fs';
import { join } from 'node:path';
import { promisify } from 'node:util';
import * as assert from 'uvu/assert';
import { freePorts } from '../support/free_ports.ts';
import {
  killAll,
  kvorum,
  reuseCommandProcess,
  type ServedNode,
  serve,
  temporaryDirectory,
} from '../support/processes.ts';
import { test } from '../support/suite.ts';
import { ROOT } from '../system/docs/blocks.ts';
import { PREVIOUS_RELEASE } from './kept_program.ts';

const FOLDER = join(ROOT, 'test/releases/programs', PREVIOUS_RELEASE);
const LIMIT_MS = 60_000;

/** Command lines that follow the program, with their expected exit status and output. */
const COMMANDS: readonly (readonly [words: string, status: number, printed: RegExp])[] = [
  ['put colour blue --timeout 5s', 0, /^OK revision \d+\n$/],
  ['get colour', 0, /^blue$/],
  [
    'get colour --json',
    0,
    /^\{"key":"colour","value":"blue","createRevision":\d+,"modRevision":\d+,"version":1\}\n$/,
  ],
  ['get nothing', 2, /^$/],
  ['lease grant 30s --id 32695410dcc0ca06', 0, /^32695410dcc0ca06\n$/],
  ['put session/7 alice --lease 32695410dcc0ca06', 0, /^OK revision \d+\n$/],
  ['get session/7 --json', 0, /"leaseId":"32695410dcc0ca06"/],
  ['incr stock/milk 10 --ttl 1h', 0, /^10\n$/],
  ['export --prefix stock/', 0, /^\{"kvorum":"export","format":1,.*\n\{"key":"stock\/milk","value":"10",/],
  ['del stock/ --prefix --yes', 0, /revision \d+\n$/],
  ['collection indexes users', 0, /email.*ready/],
  ['queue jobs mails --state dead', 0, /welcome.*no address/],
  ['lock jobs/nightly --wait 0 --held-status 9 -- node --version', 0, /^v\d+\.\d+\.\d+\n$/],
  // The program has left this learner.
  ['member remove 3 --force', 0, /^id +role .*\n1 +leader .*\n$/],
  ['status --json', 0, /^\{"nodes":\[\{"id":1,.*"role":"leader"/],
  ['upgrade finish', 0, /active feature level: [6-9]/],
];

reuseCommandProcess();

const directory = temporaryDirectory();
let node: ServedNode;

test('starts a node with a config file of the previous release', async () => {
  const [clientPort, peerPort] = (await freePorts(2)) as [number, number];
  const config = JSON.parse(readFileSync(join(FOLDER, 'config.json'), 'utf8'));
  node = await serve({ data: join(directory, 'node'), clientPort, peerPort, config });
});

test('a program written for the previous release behaves as before', async () => {
  const project = join(directory, 'project');
  cpSync(FOLDER, project, { recursive: true });
  mkdirSync(join(project, 'node_modules'));
  symlinkSync(ROOT, join(project, 'node_modules', 'kvorum'));
  const args = ['program.mjs', node.endpoint, join(directory, 'store')];
  const { stdout, stderr } = await promisify(execFile)(process.execPath, args, {
    cwd: project,
    timeout: LIMIT_MS,
  });
  assert.equal([stdout, stderr], ['as it was\n', '']);
});

test('commands of the previous release print the same output as before', async () => {
  for (const [words, status, printed] of COMMANDS) {
    const [own, command] = words.split(' -- ') as [string, string | undefined];
    const behind = command === undefined ? [] : ['--', ...command.split(' ')];
    const ended = await kvorum([...own.split(' '), '--endpoints', node.endpoint, ...behind]);
    assert.is(ended.status, status, `kvorum ${words}: ${ended.stderr}`);
    assert.match(ended.stdout, printed, `kvorum ${words}`);
  }
});

test.after(killAll);

test.run();

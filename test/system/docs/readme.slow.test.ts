/** Runs the README's commands in a fresh clone and checks their output. */
// needs: etcdctl, npm12
// last: `npm start` needs etcd's port, which the nodes of other tests take when it is free
import { spawn } from 'node:child_process';
import { cpSync, mkdirSync, rmSync } from 'node:fs';
import { dirname, join } from 'node:path';
import * as assert from 'uvu/assert';
import { requireBinaries } from '../../support/binaries.ts';
import { listenOn } from '../../support/free_ports.ts';
import { killAll, temporaryDirectory } from '../../support/processes.ts';
import { test } from '../../support/suite.ts';
import { eventually } from '../../support/waiting.ts';
import { INSTALL_BLOCK, installLineFor, UserShell } from '../package/user_shell.ts';
import { blocksOf, ROOT } from './blocks.ts';

const LIMIT_MS = 240_000;
const PORTS = [7400, 7401, 7410, 7411, 7420, 7421, 2379];

const parent = temporaryDirectory();
const clone = join(parent, 'kvorum');
const project = join(parent, 'project');
const blocks = blocksOf('README.md').map(({ text }) => text);
const start = blocks.find((text) => text.startsWith('npm ci '));
const tryIt = blocks.find((text) => text.startsWith('./kvorum '));
const shell = new UserShell();
const binaries = requireBinaries(['etcdctl', 'npm12']);

test.before(async () => {
  const files = await shell.run('git ls-files -z --cached --others --exclude-standard', ROOT);
  for (const file of files.split('\0').filter((name) => name !== ''))
    cpSync(join(ROOT, file), join(clone, file));
  const author = 'git -c user.name=kvorum -c user.email=kvorum@localhost';
  await shell.run(`git init -q; git add -A; ${author} commit -qm clone`, clone);
});

test.before.each(() => shell.run('git clean -qxdf', clone).then(() => {}));

test('starts three nodes in a fresh clone, which respond as the README says', async () => {
  const servers = await Promise.all(PORTS.map(listenOn));
  for (const server of servers) server?.close();
  assert.not(
    servers.includes(undefined),
    `something listens at one of the ports ${PORTS}: npm start needs them`,
  );
  const [run] = start!.split('\n');
  assert.match(run!, /^npm ci && npm start /);
  const nodes = spawn('bash', ['-c', run!], { cwd: clone, env: shell.env, detached: true });
  let output = '';
  for (const stream of [nodes.stdout, nodes.stderr]) stream.on('data', (chunk) => (output += chunk));
  try {
    await eventually(
      'three nodes',
      () => {
        if (/Node \d leads/.test(output)) return true;
        throw new Error(output.slice(-2_000));
      },
      LIMIT_MS,
    );
    const answers = await shell.run(tryIt!, clone);
    assert.match(answers, /^OK revision \d+\nhello\n?node[\s\S]*leader[\s\S]*greeting\nhello\n$/);
  } finally {
    process.kill(-nodes.pid!, 'SIGINT');
    await new Promise((resolve) => nodes.on('close', resolve));
  }
});

for (const [source, command] of [
  ["the README's git URL", INSTALL_BLOCK],
  [
    "the README's git URL, with npm 12",
    `PATH="${dirname(binaries?.npm12 ?? '')}:$PATH"; ${INSTALL_BLOCK}; npm install`,
  ],
  ['a link to its folder', installLineFor('../kvorum')],
] as const)
  test(`runs the program of the README when an unbuilt clone is installed by ${source}`, async () => {
    rmSync(project, { recursive: true, force: true });
    mkdirSync(project);
    await shell.run(`npm init -y; ${command}`, project);
    await shell.checkReadmeProgram(project);
  });

test.after(killAll);

if (binaries !== undefined) test.run();

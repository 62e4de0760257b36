/** Checks the GitHub workflows with actionlint, since they cannot run here. */
// needs: actionlint
import { spawnSync } from 'node:child_process';
import { readFileSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import * as assert from 'uvu/assert';
import { requireBinaries } from '../../support/binaries.ts';
import { temporaryDirectory } from '../../support/processes.ts';
import { skipUnlessLinux } from '../../support/skip.ts';
import { test } from '../../support/suite.ts';
import { ROOT } from './chart.ts';

test('actionlint accepts the workflows, and finds a misspelt input in one', () => {
  const programs = requireBinaries(['actionlint']);
  if (programs === undefined) return;
  const lint = (args: string[], input = '') =>
    spawnSync(programs.actionlint, args, { cwd: ROOT, input, encoding: 'utf8' });
  const all = lint([]);
  assert.is(all.status, 0, all.stdout + all.stderr);
  const linux = readFileSync(join(ROOT, '.github/workflows/linux.yml'), 'utf8');
  assert.match(lint(['-'], linux.replace('inputs.part', 'inputs.prat')).stdout, '"prat" is not defined');
});

test('the nightly workflow runs each part of the full run', () => {
  const parts = /^PARTS=\((.+)\)$/m.exec(readFileSync(join(ROOT, '.ci/run'), 'utf8'))![1]!.split(' ');
  const jobs = /part: \[(.+)\]/.exec(readFileSync(join(ROOT, '.github/workflows/nightly.yml'), 'utf8'))![1]!;
  assert.equal(jobs.split(/,? /), parts);
});

/** Runs .ci/run with programs that do nothing. Returns each step, and the options that choose its tests. */
function stepsOf(words: string[]): string[] {
  const folder = temporaryDirectory();
  for (const name of ['npm', 'node'])
    writeFileSync(join(folder, name), `#!/bin/sh\necho "${folder}/${name} $*"\n`, { mode: 0o755 });
  const env = { PATH: `${folder}:${process.env['PATH']}` };
  const { status, stdout, stderr } = spawnSync(join(ROOT, '.ci/run'), words, { env, encoding: 'utf8' });
  assert.is(status, 0, stdout + stderr);
  assert.match(stdout, /\n0 passed, 0 failed\n$/);
  return [...stdout.matchAll(/^=== (\S+)\n(.*)/gm)].map(([, step, command]) =>
    [step, ...(command!.match(/--(core|all|long|coverage)(?!\S)/g) ?? [])].join(' '),
  );
}

const CHECKS = ['install', 'types', 'lint', 'simulator'];

test('a plain run has the checks, npm test and the core files', () => {
  if (skipUnlessLinux('the tools of .ci/run')) return;
  assert.equal(stepsOf([]), [...CHECKS, 'tests', 'core --core']);
});

test('the full run has every test file and the gate, and a part runs alone', () => {
  if (skipUnlessLinux('the tools of .ci/run')) return;
  assert.equal(stepsOf(['--full']), [
    ...CHECKS,
    ...['coverage --all --coverage', 'long --long', 'planted-bugs', 'seeds-twice', 'seeds', 'gate'],
    'platforms',
  ]);
  assert.equal(stepsOf(['--full', 'coverage']), ['install', 'coverage --all --coverage']);
});

test.run();

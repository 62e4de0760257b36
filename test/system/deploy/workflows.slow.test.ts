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

/** Runs .ci/run with programs that do nothing, and returns each step that runs the usual test files. */
function usualRuns(words: string[], variables: NodeJS.ProcessEnv = {}): string[] {
  const folder = temporaryDirectory();
  for (const name of ['npm', 'node'])
    writeFileSync(join(folder, name), `#!/bin/sh\necho "${folder}/${name} $*"\n`, { mode: 0o755 });
  const env = { PATH: `${folder}:${process.env['PATH']}`, ...variables };
  const { status, stdout, stderr } = spawnSync(join(ROOT, '.ci/run'), words, { env, encoding: 'utf8' });
  assert.is(status, 0, stdout + stderr);
  const runs = stdout.matchAll(/^=== (\S+)\n\S+ test --silent -- (.*--all\b(?! --install-only).*)/gm);
  return [...runs].map(([, step, options]) =>
    `${step} ${options!.match(/--(rerun|coverage|memory \S+)/g)?.join(' ') ?? ''}`.trim(),
  );
}

test('the full run has the usual test files twice, and each part has them when it runs alone', () => {
  if (skipUnlessLinux('the tools of .ci/run')) return;
  assert.equal(usualRuns(['--full']), ['coverage --rerun --coverage', 'node26']);
  assert.equal(usualRuns(['--full', 'coverage']), ['coverage --rerun --coverage']);
  assert.equal(usualRuns(['--full', 'node26']), ['node26']);
  assert.equal(usualRuns([]), ['tests --rerun']);
  assert.equal(usualRuns([], { FILL_MEMORY: 'passes' }), ['tests --rerun --memory passes']);
});

test.run();

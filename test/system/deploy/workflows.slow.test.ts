/** Checks the GitHub workflows with actionlint, since they cannot run here. */
// needs: actionlint
import { spawnSync } from 'node:child_process';
import { readFileSync } from 'node:fs';
import { join } from 'node:path';
import * as assert from 'uvu/assert';
import { requireBinaries } from '../../support/binaries.ts';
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

test('the nightly workflow has a job for each part of the full run', () => {
  const parts = /^PARTS=\((.+)\)$/m.exec(readFileSync(join(ROOT, '.ci/run'), 'utf8'))![1]!.split(' ');
  assert.match(
    readFileSync(join(ROOT, '.github/workflows/nightly.yml'), 'utf8'),
    `part: [${parts.join(', ')}]`,
  );
});

test.run();

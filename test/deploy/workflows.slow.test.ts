/** Checks the GitHub workflows with actionlint, since they cannot run here. */
// needs: actionlint
import { spawnSync } from 'node:child_process';
import { readFileSync } from 'node:fs';
import { join } from 'node:path';
import * as assert from 'uvu/assert';
import { requireBinaries } from '../binaries.ts';
import { test } from '../suite.ts';
import { ROOT } from './chart.ts';

test('actionlint accepts the workflows, and finds a misspelt input in one', () => {
  const programs = requireBinaries(['actionlint']);
  if (programs === undefined) return;
  const lint = (args: string[], input = '') =>
    spawnSync(programs.actionlint, args, { cwd: ROOT, input, encoding: 'utf8' });
  const all = lint([]);
  assert.is(all.status, 0, all.stdout + all.stderr);
  const linux = readFileSync(join(ROOT, '.github/workflows/linux.yml'), 'utf8');
  assert.match(lint(['-'], linux.replace('inputs.full', 'inputs.ful')).stdout, '"ful" is not defined');
});

test.run();

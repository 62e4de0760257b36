/** Tests that many stores in one process stay below its memory limit. */
import { spawnSync } from 'node:child_process';
import { fileURLToPath } from 'node:url';
import * as assert from 'uvu/assert';
import { temporaryDirectory } from '../../support/processes.ts';
import { skipUnlessLinux } from '../../support/skip.ts';
import { test } from '../../support/suite.ts';
import type { Load } from './program.ts';

const LIMIT_MIB = 256;
const PROGRAM = fileURLToPath(new URL('./program.js', import.meta.url));
const LOADS: Omit<Load, 'directory'>[] = [
  { stores: 20, valueBytes: 1_000, batches: 25, batchSize: 250, durability: 'os', isSideBySide: false },
  { stores: 16, valueBytes: 200_000, batches: 40, batchSize: 1, durability: 'fsync', isSideBySide: true },
];

for (const load of LOADS)
  test(`stays below ${LIMIT_MIB} MiB with ${JSON.stringify(load)}`, () => {
    if (skipUnlessLinux('/proc')) return;
    const limit = `data:text/javascript,process.constrainedMemory=()=>${LIMIT_MIB * 2 ** 20}`;
    // V8 chooses these sizes by itself under such a limit. Collecting coverage would take memory too.
    const flags = ['--import', limit, '--max-old-space-size=256', '--max-semi-space-size=1'];
    const { status, stdout, stderr } = spawnSync(
      process.execPath,
      [...flags, PROGRAM, JSON.stringify({ ...load, directory: temporaryDirectory() })],
      { encoding: 'utf8', env: { ...process.env, NODE_V8_COVERAGE: undefined } },
    );
    assert.is(status, 0, stderr);
    assert.ok(Number(stdout) < LIMIT_MIB, `${stdout.trim()} MiB`);
  });

test.run();

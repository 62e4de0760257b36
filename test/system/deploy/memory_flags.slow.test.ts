/** Tests that the launcher, the image and the systemd unit bound V8's young generation and glibc's arenas. */
import { execFileSync } from 'node:child_process';
import { readFileSync } from 'node:fs';
import { dirname, join } from 'node:path';
import * as assert from 'uvu/assert';
import { skipUnlessLinux } from '../../support/skip.ts';
import { test } from '../../support/suite.ts';
import { ROOT } from './chart.ts';
import { instruction, lastStage } from './image.ts';

/** Ends the process before its main script runs. The heap's limit includes the young generation. */
const PROBE = `--import=data:text/javascript,${encodeURIComponent(`
  import { getHeapStatistics } from 'node:v8';
  console.log(getHeapStatistics().heap_size_limit, process.env.MALLOC_ARENA_MAX);
  process.exit();`)}`;

/** Runs a command with only the given `NAME=VALUE` variables, and returns what the probe prints. */
function probe(variables: readonly string[], ...command: string[]): string {
  const given: NodeJS.ProcessEnv = Object.fromEntries(variables.map((one) => one.split(/=(.*)/)));
  const PATH = `${dirname(process.execPath)}:/usr/bin:/bin`;
  const env = { ...given, PATH, NODE_OPTIONS: `${given['NODE_OPTIONS'] ?? ''} ${PROBE}` };
  return execFileSync(command[0]!, command.slice(1), { env, encoding: 'utf8' });
}

const NODE = [process.execPath, '--eval', '0'];
const LAUNCHER = join(ROOT, 'kvorum');
const BOUNDED = ['NODE_OPTIONS=--max-semi-space-size=8', 'MALLOC_ARENA_MAX=1'];

test("the launcher bounds the memory of serve alone, and keeps the caller's own values", () => {
  if (skipUnlessLinux('the launcher')) return;
  const own = ['NODE_OPTIONS=--max-semi-space-size=2', 'MALLOC_ARENA_MAX=4'];
  assert.is(probe([], LAUNCHER, 'serve'), probe(BOUNDED, ...NODE));
  assert.is(probe(own, LAUNCHER, 'serve'), probe(own, ...NODE));
  assert.is(probe([], LAUNCHER, 'lock', 'name', '--', 'serve'), probe([], ...NODE));
});

test('the image and the systemd unit bound the memory of a node', () => {
  const unit = readFileSync(join(ROOT, 'deploy/kvorum.service'), 'utf8');
  for (const variables of [instruction(lastStage(), 'ENV'), /^Environment=(.*)$/m.exec(unit)?.[1] ?? ''])
    assert.is(probe(variables.split(/\s+/), ...NODE), probe(BOUNDED, ...NODE));
});

test.run();

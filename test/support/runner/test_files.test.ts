/** Tests that the runner's lists match the test files, and that it finds what they need. */
import * as assert from 'uvu/assert';
import { test } from '../suite.ts';
import {
  CLUSTER_FILES,
  CORE_FILES,
  findTestFiles,
  isInCoreRun,
  isInDefaultRun,
  LONG_FILES,
  totalSeconds,
} from './test_files.ts';
import { hasBudget, usesPackage } from './test_needs.ts';

test('every entry in the lists of long files and cluster files names an existing file', () => {
  const names = findTestFiles().map(({ name }) => name);
  assert.equal(
    [...LONG_FILES, ...CLUSTER_FILES].filter((name) => !names.includes(name)),
    [],
  );
});

test('every entry in the list of core files selects a file', () => {
  const selected = findTestFiles().filter(isInCoreRun);
  assert.equal(
    CORE_FILES.filter((entry) => !selected.some(({ name }) => name.startsWith(entry))),
    [],
  );
});

test('the files of a plain .ci/run fit its 15 minutes by their recorded durations', () => {
  // Two run at a time, and five minutes remain for installing, types, lint and the simulator.
  const seconds = totalSeconds(findTestFiles().filter((file) => isInDefaultRun(file) || isInCoreRun(file)));
  assert.ok(seconds / 2 <= 10 * 60, `${seconds} s`);
});

test('the package is built only for tests that reach it, directly or through a helper', () => {
  for (const name of [
    'cli/serve.slow',
    'system/package/install.slow',
    'system/docs/reference',
    'system/docs/programs.slow',
  ])
    assert.ok(usesPackage([`${name}.test.js`]), name);
  assert.not.ok(
    usesPackage([
      'foundation/errors.test.js',
      'raft/schedules.test.js',
      'system/end_to_end/failover.slow.test.js',
    ]),
  );
});

test('a random test counts as long when it has a budget', () => {
  assert.equal(
    [
      'system/bad_input/fuzz/fuzz.slow.test.js',
      'node/crash_points.slow.test.js',
      'foundation/errors.test.js',
    ].map(hasBudget),
    [true, true, false],
  );
});

test.run();

/** Tests that the runner's lists match the test files, and that it finds what they need. */
import * as assert from 'uvu/assert';
import { test } from '../suite.ts';
import { CLUSTER_FILES, findTestFiles, LONG_FILES } from './test_files.ts';
import { hasBudget, usesPackage } from './test_needs.ts';

test('every entry in the lists of long files and cluster files names an existing file', () => {
  const names = findTestFiles().map(({ name }) => name);
  assert.equal(
    [...LONG_FILES, ...CLUSTER_FILES].filter((name) => !names.includes(name)),
    [],
  );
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
    ['system/fuzz/fuzz.slow.test.js', 'node/crash_points.slow.test.js', 'foundation/errors.test.js'].map(
      hasBudget,
    ),
    [true, true, false],
  );
});

test.run();

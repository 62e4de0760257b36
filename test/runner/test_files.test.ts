/** Tests that the runner's lists match the test files. */
import * as assert from 'uvu/assert';
import { test } from '../suite.ts';
import { CLUSTER_FILES, findTestFiles, LONG_FILES } from './test_files.ts';

test('every entry in the lists of long files and cluster files names an existing file', () => {
  const names = findTestFiles().map(({ name }) => name);
  assert.equal(
    [...LONG_FILES, ...CLUSTER_FILES].filter((name) => !names.includes(name)),
    [],
  );
});

test.run();

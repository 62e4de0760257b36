/** Tests that the runner's lists and recorded durations match the test files. */
import * as assert from 'uvu/assert';
import { test } from '../suite.ts';
import { CLUSTER_FILES, findTestFiles, LONG_FILES, unrecordedFiles } from './test_files.ts';

test('every entry in the lists of long files and cluster files names an existing file', () => {
  const names = findTestFiles().map(({ name }) => name);
  assert.equal(
    [...LONG_FILES, ...CLUSTER_FILES].filter((name) => !names.includes(name)),
    [],
  );
});

// A run with --record stores its durations only after this test.
if (process.env['KVORUM_RECORDING'] === undefined)
  test('every test file has a recorded duration', () => {
    const names = unrecordedFiles();
    assert.is(names.length, 0, `run \`npm test -- --record ${names.join(' ')}\`, and commit seconds.json`);
  });

test.run();

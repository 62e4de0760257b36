/** Keeps the tests and the benchmarks where CONTRIBUTING.md says that they are. */
import * as assert from 'uvu/assert';
import { test } from '../../support/suite.ts';
import { FOLDERS } from './modules.ts';
import { readSources } from './source_file.ts';

const entriesOf = (folder: string): string[] =>
  [...new Set(readSources([folder]).map(({ path }) => path.split('/')[1]!))].sort();

test('keeps the tests in the folders of the source, and three more', () => {
  const mirrored = FOLDERS.map((folder) => folder.split('/').at(-2));
  assert.equal(entriesOf('test'), [...mirrored, 'releases', 'support', 'system'].sort());
});

test('keeps no loose file beside the entry point of the benchmarks', () => {
  assert.equal(entriesOf('bench'), ['cases', 'gate', 'harness', 'main.ts', 'peers']);
});

test.run();

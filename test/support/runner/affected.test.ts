/** Tests the choice of test files for an edit. */
import * as assert from 'uvu/assert';
import { sourceFile } from '../../system/rules/source_file.ts';
import { test } from '../suite.ts';
import { chooseAffected, distancesFrom } from './affected.ts';

const SOURCES = Object.entries({
  'src/b.ts': "import { a } from './a.ts';",
  'test/far.test.ts': "import { b } from '../src/b.ts';",
  'test/near.test.ts': "import { a } from '../src/a.ts';",
  'test/page.test.ts': "read('docs/a.md');",
  'test/starts.test.ts': "spawn(new URL('../src/b.js', import.meta.url));",
  'test/types.test.ts': "import type { A } from '../src/a.ts';",
}).map(([path, text]) => sourceFile(path, text));

function chosenFor(changed: string, seconds: number): string[] {
  const files = ['far', 'near', 'page', 'starts', 'types'].map((word) => {
    return { name: `${word}.test.js`, path: word, sourcePath: word, source: '', slow: false, seconds };
  });
  return chooseAffected(files, distancesFrom([changed], SOURCES)).chosen.map(({ path }) => path);
}

test('selects the tests that import, spawn or read a changed file', () => {
  assert.equal(chosenFor('src/a.ts', 1), ['far', 'near', 'starts']);
  assert.equal(chosenFor('src/b.ts', 1), ['far', 'starts']);
  assert.equal(chosenFor('docs/a.md', 1), ['page']);
  assert.equal(chosenFor('LICENSE', 1), []);
});

test('selects the tests closest to a change when not all fit the time budget', () => {
  assert.equal(chosenFor('src/a.ts', 25), ['far', 'near']);
});

test('selects an edited test even when it exceeds the time budget', () => {
  assert.equal(chosenFor('test/far.test.ts', 500), ['far']);
});

test.run();

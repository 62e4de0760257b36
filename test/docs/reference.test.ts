/** Tests that the generated reference is current and complete. programs.slow.test.ts runs its examples. */
import * as assert from 'uvu/assert';
import { storeMembers } from '../../scripts/reference/api_page.ts';
import { GENERATED_PAGES } from '../../scripts/reference/pages.ts';
import * as kvorum from '../../src/index.ts';
import { test } from '../suite.ts';
import { textOf } from './blocks.ts';

for (const [path, page] of Object.entries(GENERATED_PAGES))
  test(`keeps ${path} equal to what npm run docs writes`, () => assert.fixture(textOf(path), page()));

test('documents every export of the package', () => {
  const page = textOf('docs/reference/api.md');
  assert.equal(
    Object.keys(kvorum).filter((name) => !page.includes(`\n### ${name}\n`)),
    [],
  );
});

test('has an example that uses each member of Store', () => {
  const members = storeMembers().filter(({ comment }) => !comment.includes('@deprecated'));
  const names = members.map(({ name }) => name);
  assert.ok(['get', 'scan', 'leases', 'close'].every((name) => names.includes(name)));
  const lacking = members.filter(({ name, comment }) => !comment.split('@example')[1]?.includes(`.${name}`));
  assert.equal(
    lacking.map(({ name }) => name),
    [],
  );
});

test.run();

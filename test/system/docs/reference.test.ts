/** Tests that the generated reference is current and complete. programs.slow.test.ts runs its examples. */
import * as assert from 'uvu/assert';
import { storeMembers } from '../../../scripts/reference/api_pages.ts';
import { API_PAGES, ENTRY_POINTS } from '../../../scripts/reference/entry_points.ts';
import { GENERATED_PAGES } from '../../../scripts/reference/pages.ts';
import * as kvorum from '../../../src/index.ts';
import { test } from '../../support/suite.ts';
import { textOf } from './blocks.ts';

for (const [path, page] of Object.entries(GENERATED_PAGES))
  test(`keeps ${path} equal to what npm run docs writes`, () => assert.fixture(textOf(path), page()));

test('documents every export of the package', () => {
  const page = API_PAGES.map(({ path }) => textOf(path)).join('');
  assert.equal(
    Object.keys(kvorum).filter((name) => !page.includes(`\n### ${name}\n`)),
    [],
  );
});

test('has a page for every entry point of the package', () => {
  const entries = Object.keys(JSON.parse(textOf('package.json')).exports)
    .filter((path) => path !== './package.json')
    .map((path) => `kvorum${path.slice(1)}`)
    .sort();
  assert.equal(Object.keys(ENTRY_POINTS).sort(), entries);
  assert.equal([...new Set(API_PAGES.flatMap((page) => page.entries))].sort(), entries);
});

test('shows every member of a union whose members have comments', () => {
  const page = textOf('docs/reference/api/data.md');
  const sectionOf = (name: string): string => page.split(`\n### ${name}\n`)[1]!.split('\n### ')[0]!;
  assert.match(sectionOf('TxnOperation'), "type: 'increment'");
  assert.match(sectionOf('RevisionUpdate'), "type: 'progress'");
});

test('links to a type when a function has the same anchor', () =>
  assert.match(textOf('docs/reference/api/queue.md'), '[`Queue`](#queue-1)'));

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

/** Tests that the generated reference is current and complete. programs.slow.test.ts runs its examples. */
import * as assert from 'uvu/assert';
import { exportedBy, storeMembers, unexportedTypes } from '../../../scripts/reference/api_pages.ts';
import type { Declaration } from '../../../scripts/reference/declarations.ts';
import { API_PAGES, ENTRY_POINTS } from '../../../scripts/reference/entry_points.ts';
import { GENERATED_PAGES } from '../../../scripts/reference/pages.ts';
import * as kvorum from '../../../src/index.ts';
import { test } from '../../support/suite.ts';
import { textOf } from './blocks.ts';

/**
 * The types that an export may name although no entry point exports them, as `FILE#NAME` below `src/`. A `*`
 * stands for any text. An export is a promise for all later releases, which these types do not make.
 */
const UNEXPORTED = {
  internalMachinery: [
    'client/cluster/admin#*',
    'client/cluster/cluster_client#*',
    'client/types/channel#*',
    'embedded/threads/mailbox#ReaderLimits',
    'embedded/threads/reader_hub#*',
    'foundation/ports#Ports',
    'kv/compaction#CompactionRules',
    'kv/model/command#Command',
    'node/*',
    'storage/*',
  ],
  simulatorMachinery: ['foundation/settings/config#Config', 'sim/core/*', 'sim/machines/*'],
  typeLevelHelpers: [
    '*#TextKeys',
    '*#TupleKeys',
    'client/types/store_types#AfterPrefix',
    'client/types/store_types#Showing',
    'client/types/store_types#Without',
    'embedded/threads/reader#ReaderScanArguments',
    'foundation/settings/setting#SectionInput',
    'layers/collections#Inferred',
    'layers/collections/index_types#*',
    'layers/collections/types#DeclaredIndexes',
    'layers/collections/types#IdArgument',
    'layers/collections/types#Indexed',
    'layers/collections/types#Many',
    'lazy_entries#AnyServerOptions',
    'lazy_entries#KeyType',
  ],
  // A program writes the whole `TxnCompare` or `TxnOperation`.
  partsOfUnions: ['Compared', 'Operator', 'Target', 'TxnPut'].map(
    (name) => `client/types/store_types#${name}`,
  ),
};
const EXCEPTIONS = Object.values(UNEXPORTED).flat();
const ENTRIES = Object.keys(ENTRY_POINTS);

const labelOf = ({ file, declaredName }: Declaration): string =>
  `${file.replaceAll('\\', '/').replace(/^.*\/build\/(src\/)?|\.d\.ts$/g, '')}#${declaredName}`;
const covers = (exception: string, label: string): boolean =>
  new RegExp(`^${exception.replaceAll('*', '.*')}$`).test(label);
const withoutExceptions = (labels: readonly string[]): string[] =>
  labels.filter((label) => !EXCEPTIONS.some((exception) => covers(exception, label)));

for (const [path, page] of Object.entries(GENERATED_PAGES))
  test(`keeps ${path} equal to what npm run docs writes`, () => assert.fixture(textOf(path), page()));

test('documents every export of the package', () => {
  const page = API_PAGES.map(({ path }) => textOf(path)).join('');
  assert.equal(
    Object.keys(kvorum).filter((name) => !page.includes(`\n### ${name}\n`)),
    [],
  );
});

test('lists no type that only helps the compiler', () => {
  const pages = API_PAGES.map(({ path }) => textOf(path)).join('');
  assert.equal(pages.match(/^type \w+<.*\b(infer|extends [^=>,]* \?) .*/gm), null);
});

test('has a doc comment for every export of every entry point', () => {
  const undescribed = ENTRIES.flatMap(exportedBy).filter(({ comment }) => comment === '');
  assert.equal(undescribed.map(labelOf), []);
});

test('exports every type that an export names, and lists no stale exception', () => {
  const labels = unexportedTypes(ENTRIES).map(labelOf);
  const stale = EXCEPTIONS.filter((exception) => !labels.some((label) => covers(exception, label)));
  assert.equal({ unexported: withoutExceptions(labels), stale }, { unexported: [], stale: [] });
});

test('exports from kvorum/client every type that its own exports name', () =>
  assert.equal(withoutExceptions(unexportedTypes(['kvorum/client']).map(labelOf)), []));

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
  const members = storeMembers();
  const names = members.map(({ name }) => name);
  assert.ok(['get', 'scan', 'leases', 'close'].every((name) => names.includes(name)));
  const lacking = members.filter(({ name, comment }) => !comment.split('@example')[1]?.includes(`.${name}`));
  assert.equal(
    lacking.map(({ name }) => name),
    [],
  );
});

test.run();

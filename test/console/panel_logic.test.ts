/** Tests what the console's panels conclude from their data. */
import * as assert from 'uvu/assert';
import { rangeOf } from '../../src/client/requests/key_range.ts';
import { keyOfParts } from '../../src/console/bytes.ts';
import { fieldsOf, readingsOf, spansOf } from '../../src/console/collections/records.ts';
import { guessDelimiter, layerNeeding } from '../../src/console/keys/folders.ts';
import {
  backupVerdictOf,
  type Cluster,
  type Member,
  totalOf,
  verdictOf,
} from '../../src/console/panels/cluster_state.ts';
import { queryOf, selectionOf, typedSelection } from '../../src/console/panels/grants.ts';
import { LockSearch, MAX_LOCKS, MAX_PLACES } from '../../src/console/panels/lock_search.ts';
import { encodedValue } from '../../src/layers/collections/indexes.ts';
import { test } from '../support/suite.ts';

const member = (role: Member['role'], isUp = true, more: Partial<Member> = {}): Member => ({
  id: 1,
  role,
  isUp,
  health: isUp ? 'ok' : 'down',
  clients: '',
  ...more,
});
const cluster = (nodes: Member[], more: Partial<Cluster> = {}): Cluster => ({
  node: 1,
  leader: 1,
  term: 1,
  revision: 1,
  nodes,
  alarms: [],
  notes: [],
  ...more,
});

test('reports no leader when one claims to lead without a majority of voters', () => {
  const titleOf = (...nodes: Member[]) => verdictOf(cluster([member('leader'), ...nodes])).title;
  assert.is(titleOf(), 'Healthy');
  assert.is(titleOf(member('voter'), member('voter', false)), 'Degraded');
  assert.is(titleOf(member('voter', false), member('learner'), member('spare')), 'No leader');
  assert.is(verdictOf(cluster([member('leader')], { alarms: ['CORRUPT'] })).title, 'Alarm');
});

test('calls a backup silent when it has not asked for over a minute', () => {
  const titleOf = (silentMs: number) =>
    backupVerdictOf(cluster([], { backup: { lagEntries: 0, silentMs } })).title;
  assert.equal(
    [backupVerdictOf(cluster([])).title, titleOf(60_000), titleOf(60_001)],
    ['None seen', 'Connected', 'Silent'],
  );
  assert.is(
    verdictOf(cluster([member('leader')], { backup: { lagEntries: 0, silentMs: 60_001 } })).tone,
    'warn',
  );
});

test('adds rates and takes the worst latency when several members report', () => {
  const all = cluster(
    [2, 3].map((value) => member('voter', true, { readsPerSecond: value, readP99Ms: value })),
  );
  assert.equal(
    [totalOf(all, 'readsPerSecond'), totalOf(all, 'readP99Ms'), totalOf(all, 'writeP99Ms')],
    [5, 3, undefined],
  );
});

test('keeps the true holder and count when there are more locks and waiters than it holds', () => {
  const entry = (name: string, createRevision: number) => ({
    key: `${name}/1`,
    lease: '1',
    createRevision,
    modRevision: 1,
  });
  const entries = [
    ...Array.from({ length: 2 * MAX_PLACES }, (_, at) => entry('a', 10 + at)),
    ...Array.from({ length: MAX_LOCKS }, (_, at) => entry(`a/${at}`, 1)),
    entry('a', 2),
  ];
  for (const [search, size, hasMore] of [
    [new LockSearch(), MAX_LOCKS, true],
    [new LockSearch('a'), 1, false],
  ] as const) {
    search.add(entries);
    const { places, count } = search.locks.get('a')!;
    assert.equal([places[0]!.createRevision, places.length, count], [2, MAX_PLACES, 2 * MAX_PLACES + 1]);
    assert.equal([search.locks.size, search.hasMore], [size, hasMore]);
  }
});

test('selects exactly the keys of a grant when it is revoked', () => {
  const query = (key: string, end?: string) =>
    queryOf(selectionOf({ permission: 'read', key, ...(end !== undefined && { end }) }));
  assert.equal(query('a'), { keyBase64: btoa('a') });
  assert.equal(query('a/', 'a0'), { prefixBase64: btoa('a/') });
  assert.equal(query('', ''), { prefixBase64: '' });
  assert.equal(query('a', ''), { startBase64: btoa('a') });
  assert.equal(query('', 'c'), { startBase64: '', endBase64: btoa('c') });
});

test('grants, shows and revokes the range of the clients when a prefix is a tuple', () => {
  const { start, end } = rangeOf({ prefix: ['users'] }, { maxKeyBytes: 100 })!;
  const [startBase64, endBase64] = [start, end].map((key) => Buffer.from(key.subarray(1)).toString('base64'));
  assert.equal(queryOf(typedSelection('prefix', '["users"]', '')), { startBase64, endBase64 });
  const shown = selectionOf({
    permission: 'read',
    key: atob(startBase64!),
    end: endBase64!,
    endEncoding: 'base64',
  });
  assert.equal(
    [shown.scope, shown.key, queryOf(shown)],
    ['tuples', '\x02users\0', { startBase64, endBase64 }],
  );
});

test("shows a record's fields as they are written", () => {
  assert.equal(
    [...fieldsOf('{"n": 12345678901234567890, "a,}": [1, {"b": "}"}], "o": {}}')!],
    [
      ['n', '12345678901234567890'],
      ['a,}', '[1,{"b":"}"}]'],
      ['o', '{}'],
    ],
  );
  for (const other of ['[1]', '"a"', '{"a":']) assert.is(fieldsOf(other), undefined);
});

test('seeks a typed value as a number or as parts, and then as text', () => {
  assert.equal(readingsOf('42'), [keyOfParts(42), keyOfParts('42')]);
  assert.is(readingsOf('"ann", true')[0], keyOfParts('ann', true));
  for (const text of ['ann', '007', '"a', 'a\\x41', '99999999999999999'])
    assert.equal(readingsOf(text), [keyOfParts(text)]);
});

test('guesses the delimiter of most keys', () => {
  const samples = [[], ['a/', 'b:1'], ['a/', 'b:1', 'c:http://'], ['a.b.c'], ['a.txt']];
  assert.equal(samples.map(guessDelimiter), ['/', '/', ':', '.', '/']);
});

test('knows the keys and folders that a layer needs, also in a view', () => {
  for (const [layer, ...parts] of [
    [undefined, 'queue', 'q'],
    ['queue', 'shop', 'queue', 'q', 'value'],
    ['log', 'log', 'l', 'entry', '1', '2'],
    [undefined, 'log', '2026', 'may'],
    ['collection', 'collection', 'c', 'index', 'n'],
    [undefined, 'collection', 'queue', 'record', 'a'],
    [undefined, 'collection', 'c', 'record', 'queue', 'q', 'value'],
  ])
    for (const view of ['', 'shop/']) assert.is(layerNeeding(view + keyOfParts(...parts)), layer);
});

test('seeks the plain date and the instants of a typed day', () => {
  const spans = spansOf({ typed: '2030-01-01', from: '', to: '' });
  const isSought = (value: unknown): boolean => {
    const key = encodedValue(value, 'at');
    return spans.some(({ start, end }) => key >= start && key < end);
  };
  const [day, last] = [
    Temporal.PlainDate.from('2030-01-01'),
    Temporal.Instant.from('2030-01-01T23:59:59.999999999Z'),
  ];
  const values = [day, last, day.add({ days: 1 }), last.add({ nanoseconds: 1 })];
  assert.equal(values.map(isSought), [true, true, false, false]);
});

test.run();

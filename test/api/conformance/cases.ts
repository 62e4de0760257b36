/**
 * Conformance cases: requests and the responses that every door must return. See case_runner.ts for the
 * response format.
 */
import type { KeySelection, RangeView } from '../../../src/client/types/store_types.ts';
import type { ApiCompare, ApiDelete, ApiOperation, ApiPut, ApiRange, ApiTxn } from './api_client.ts';
import type { Case, Step } from './case_runner.ts';

const put = (key: string, value?: string, more: Partial<ApiPut> = {}): ApiPut => ({
  type: 'put',
  key,
  ...(value === undefined ? {} : { value }),
  ...more,
});
const keysOf = (keys: string | KeySelection): KeySelection =>
  typeof keys === 'string' ? { key: keys } : keys;
const del = (keys: string | KeySelection, more: Partial<ApiDelete> = {}): ApiDelete => ({
  type: 'delete',
  keys: keysOf(keys),
  ...more,
});
const get = (keys: string | KeySelection, view?: RangeView, more: Partial<ApiRange> = {}): ApiRange => ({
  type: 'range',
  keys: keysOf(keys),
  ...(view === undefined ? {} : { view }),
  ...more,
});
const txn = (
  compare: readonly ApiCompare[],
  then: readonly ApiOperation[],
  otherwise: readonly ApiOperation[] = [],
): ApiTxn => ({ type: 'txn', compare, then, else: otherwise });
const ALL_KEYS: KeySelection = { prefix: '' };

/** Writes five keys at revisions 1 to 6. Key `b` is written twice. */
const PUT_FIVE_KEYS: readonly Step[] = [
  [put('b', '4'), 'put @1'],
  [put('d', '2'), 'put @2'],
  [put('b', '9'), 'put @3'],
  [put('e', '1'), 'put @4'],
  [put('c', '3'), 'put @5'],
  [put('a', '5'), 'put @6'],
];
const [A, B, C, D, E] = ['a=5 c6m6v1', 'b=9 c1m3v2', 'c=3 c5m5v1', 'd=2 c2m2v1', 'e=1 c4m4v1'];

function rangeCase(name: string, view: RangeView, expected: string, keys: KeySelection = ALL_KEYS): Case {
  return { name: `range: ${name}`, steps: [...PUT_FIVE_KEYS, [get(keys, view), `${expected} @6`]] };
}

const RANGES: readonly Case[] = [
  rangeCase('returns all keys in order', {}, `[${A}, ${B}, ${C}, ${D}, ${E}] of 5`),
  rangeCase('includes the start key and excludes the end key', {}, `[${B}, ${C}] of 2`, {
    start: 'b',
    end: 'd',
  }),
  rangeCase('returns one key when the bounds cover only that key', {}, `[${C}] of 1`, {
    start: 'c',
    end: 'd',
  }),
  rangeCase('returns nothing when no key is within the bounds', {}, '[] of 0', { start: 'x', end: 'y' }),
  rangeCase('returns nothing when the end is before the start', {}, '[] of 0', { start: 'd', end: 'b' }),
  rangeCase('applies the limit and reports the total count', { limit: 2 }, `[${A}, ${B}] of 5 more`),
  rangeCase(
    'reports no more keys when the limit equals the count',
    { limit: 5 },
    `[${A}, ${B}, ${C}, ${D}, ${E}] of 5`,
  ),
  rangeCase(
    'returns keys in descending order',
    { sortOrder: 'descend' },
    `[${E}, ${D}, ${C}, ${B}, ${A}] of 5`,
  ),
  rangeCase('applies the limit in descending order', { sortOrder: 'descend', limit: 1 }, `[${E}] of 5 more`),
  rangeCase('sorts by value', { sortTarget: 'value' }, `[${E}, ${D}, ${C}, ${A}, ${B}] of 5`),
  rangeCase(
    'sorts by value in descending order',
    { sortTarget: 'value', sortOrder: 'descend', limit: 2 },
    `[${B}, ${A}] of 5 more`,
  ),
  rangeCase(
    'sorts by version and breaks ties by key',
    { sortTarget: 'version' },
    `[${A}, ${C}, ${D}, ${E}, ${B}] of 5`,
  ),
  rangeCase(
    'sorts by createRevision',
    { sortTarget: 'createRevision' },
    `[${B}, ${D}, ${E}, ${C}, ${A}] of 5`,
  ),
  rangeCase(
    'sorts by modRevision in descending order',
    { sortTarget: 'modRevision', sortOrder: 'descend' },
    `[${A}, ${C}, ${E}, ${B}, ${D}] of 5`,
  ),
  rangeCase(
    'omits values when keysOnly is set',
    { keysOnly: true, limit: 2 },
    `[${'a= c6m6v1'}, ${'b= c1m3v2'}] of 5 more`,
  ),
  rangeCase(
    'sorts by value even when keysOnly is set',
    { keysOnly: true, sortTarget: 'value', limit: 2 },
    `[${'e= c4m4v1'}, ${'d= c2m2v1'}] of 5 more`,
  ),
  rangeCase('returns only the count when countOnly is set', { countOnly: true }, '[] of 5'),
  rangeCase('filters by modRevision', { minModRevision: 3, maxModRevision: 4 }, `[${B}, ${E}] of 5`),
  rangeCase(
    'filters by createRevision',
    { minCreateRevision: 2, maxCreateRevision: 5 },
    `[${C}, ${D}, ${E}] of 5`,
  ),
  rangeCase('applies filters before the limit', { minModRevision: 4, limit: 1 }, `[${A}] of 5 more`),
  rangeCase(
    'combines a filter, a sort and a limit',
    { maxModRevision: 5, sortTarget: 'modRevision', sortOrder: 'descend', limit: 2 },
    `[${C}, ${E}] of 5 more`,
  ),
  rangeCase('returns only the total count when no key passes the filter', { minModRevision: 100 }, '[] of 5'),
  {
    name: 'range: reads at a past revision',
    steps: [
      ...PUT_FIVE_KEYS,
      [get(ALL_KEYS, {}, { revision: 2 }), '[b=4 c1m1v1, d=2 c2m2v1] of 2 @6'],
      [get('b', {}, { revision: 3 }), '[b=9 c1m3v2] of 1 @6'],
      [get('a', {}, { revision: 3 }), '[] of 0 @6'],
    ],
  },
  {
    name: 'range: a sequential read sees earlier writes made through the same API',
    steps: [...PUT_FIVE_KEYS, [get('a', {}, { level: 'sequential' }), `[${A}] of 1 @6`]],
  },
  {
    name: 'range: rejects a future revision',
    steps: [[get('a', {}, { revision: 1_000 }), '! FUTURE_REVISION']],
  },
];

const WRITES: readonly Case[] = [
  {
    name: 'put: creates a key, then overwrites its value',
    steps: [
      [put('a', '1'), 'put @1'],
      [get('a'), '[a=1 c1m1v1] of 1 @1'],
      [put('a', '2'), 'put @2'],
      [get('a'), '[a=2 c1m2v2] of 1 @2'],
    ],
  },
  {
    name: 'put: returns the previous value with prevKv',
    steps: [
      [put('a', '1', { prevKv: true }), 'put @1'],
      [put('a', '2', { prevKv: true }), 'put was a=1 c1m1v1 @2'],
    ],
  },
  {
    name: 'put: stores an empty value',
    steps: [
      [put('a', ''), 'put @1'],
      [get('a'), '[a= c1m1v1] of 1 @1'],
    ],
  },
  {
    name: 'put: keeps the current value when asked to ignore the value',
    steps: [
      [put('a', '1'), 'put @1'],
      [put('a', undefined, { prevKv: true }), 'put was a=1 c1m1v1 @2'],
      [get('a'), '[a=1 c1m2v2] of 1 @2'],
    ],
  },
  {
    name: 'put: fails when asked to keep the value of a missing key',
    steps: [
      [put('a'), '! KEY_NOT_FOUND'],
      [get('a'), '[] of 0 @0'],
    ],
  },
  { name: 'put: rejects an empty key', steps: [[put('', '1'), '! INVALID_ARGUMENT']] },
  {
    name: 'put: rejects a key that is too long',
    steps: [
      [put('k'.repeat(2_000), '1'), '! KEY_TOO_LARGE'],
      [get(ALL_KEYS), '[] of 0 @0'],
    ],
  },
  { name: 'put: rejects an oversized value', steps: [[put('a', 'v'.repeat(70_000)), '! VALUE_TOO_LARGE']] },
  {
    name: 'put: stores non-ASCII text',
    steps: [
      [put('grün', '✓'), 'put @1'],
      [get(ALL_KEYS), '[grün=✓ c1m1v1] of 1 @1'],
    ],
  },
  {
    name: 'delete: removes an existing key and ignores a missing one',
    steps: [
      [put('a', '1'), 'put @1'],
      [del('a'), 'deleted 1 @2'],
      [del('a'), 'deleted 0 @2'],
      [get('a'), '[] of 0 @2'],
      [get('a', {}, { revision: 1 }), '[a=1 c1m1v1] of 1 @2'],
    ],
  },
  {
    name: 'delete: a recreated key starts with a new version and createRevision',
    steps: [
      [put('a', '1'), 'put @1'],
      [del('a'), 'deleted 1 @2'],
      [put('a', '2', { prevKv: true }), 'put @3'],
      [get('a'), '[a=2 c3m3v1] of 1 @3'],
    ],
  },
  {
    name: 'delete: returns the deleted entries with prevKv',
    steps: [
      [put('a', '1'), 'put @1'],
      [del('a', { prevKv: true }), 'deleted 1 was a=1 c1m1v1 @2'],
      [del('a', { prevKv: true }), 'deleted 0 @2'],
    ],
  },
  {
    name: 'delete: removes a range in one revision',
    steps: [
      ...PUT_FIVE_KEYS,
      [del({ start: 'b', end: 'e' }, { prevKv: true }), `deleted 3 was ${B}, ${C}, ${D} @7`],
      [get(ALL_KEYS), `[${A}, ${E}] of 2 @7`],
    ],
  },
  {
    name: 'delete: removes all keys with a prefix',
    steps: [...PUT_FIVE_KEYS, [del(ALL_KEYS), 'deleted 5 @7'], [del(ALL_KEYS), 'deleted 0 @7']],
  },
];

function compareCase(name: string, compare: ApiCompare, holds: boolean): Case {
  const expected = holds ? 'yes {} @6' : 'no {} @6';
  return { name: `compare: ${name}`, steps: [...PUT_FIVE_KEYS, [txn([compare], []), expected]] };
}

const COMPARES: readonly Case[] = [
  compareCase('succeeds when the value is equal', { key: 'a', value: '5' }, true),
  compareCase('fails when the value is not equal', { key: 'a', value: '6' }, false),
  compareCase('value > succeeds when the stored value is greater', { key: 'a', value: '4', op: '>' }, true),
  compareCase('value < fails when the stored value is greater', { key: 'a', value: '4', op: '<' }, false),
  compareCase('value != succeeds when the value differs', { key: 'a', value: '4', op: '!=' }, true),
  compareCase('value = fails when the key is missing', { key: 'x', value: '', op: '=' }, false),
  compareCase('value != fails when the key is missing', { key: 'x', value: '1', op: '!=' }, false),
  compareCase('succeeds when the version is equal', { key: 'b', version: 2 }, true),
  compareCase('version > 0 succeeds when the key exists', { key: 'b', version: 0, op: '>' }, true),
  compareCase('version = 0 succeeds when the key is missing', { key: 'x', version: 0 }, true),
  compareCase('succeeds when the createRevision is equal', { key: 'b', createRevision: 1 }, true),
  compareCase(
    'createRevision < fails when the revisions are equal',
    { key: 'b', createRevision: 1, op: '<' },
    false,
  ),
  compareCase('succeeds when the modRevision is equal', { key: 'b', modRevision: 3 }, true),
  compareCase(
    'modRevision > fails when the revisions are equal',
    { key: 'b', modRevision: 3, op: '>' },
    false,
  ),
  compareCase('createRevision = 0 succeeds when the key is missing', { key: 'x', createRevision: 0 }, true),
  compareCase('lease = 0 succeeds when the key has no lease', { key: 'a', lease: 0n }, true),
  compareCase('fails on a lease ID when the key has no lease', { key: 'a', lease: 1n }, false),
  compareCase(
    'succeeds when every key in the range has the version',
    { key: 'c', end: 'f', version: 1 },
    true,
  ),
  compareCase(
    'fails when one key in the range has another version',
    { key: 'a', end: 'f', version: 1 },
    false,
  ),
  compareCase(
    'succeeds when every key with the prefix matches',
    { prefix: '', modRevision: 1, op: '>' },
    true,
  ),
  compareCase('treats a prefix without keys like a missing key', { prefix: 'x', version: 0 }, true),
  compareCase('value != fails when no key has the prefix', { prefix: 'x', value: '1', op: '!=' }, false),
  {
    name: 'compare: succeeds only when all conditions hold',
    steps: [
      ...PUT_FIVE_KEYS,
      [
        txn(
          [
            { key: 'a', value: '5' },
            { key: 'b', value: '9' },
          ],
          [get('a')],
        ),
        `yes {[${A}] of 1} @6`,
      ],
      [
        txn(
          [
            { key: 'a', value: '5' },
            { key: 'b', value: '8' },
          ],
          [get('a')],
        ),
        'no {} @6',
      ],
    ],
  },
];

const NESTED: ApiTxn = txn(
  [{ key: 'a', value: '1' }],
  [
    put('b', 'then', { prevKv: true }),
    txn([{ key: 'b', version: 0 }], [get(ALL_KEYS)], [get('a')]),
    get('b'),
  ],
  [txn([], [put('c', 'deep')]), get('c')],
);

/** A transaction nested ten levels deep. */
let deepTxn: ApiOperation = put('deep', '1');
for (let depth = 0; depth < 10; depth++) deepTxn = txn([], [deepTxn]);

const TXNS: readonly Case[] = [
  {
    name: 'txn: applies all its writes in one revision',
    steps: [
      [
        txn([], [put('a', '1'), put('b', '2'), get(ALL_KEYS)]),
        'yes {put; put; [a=1 c1m1v1, b=2 c1m1v1] of 2} @1',
      ],
      [txn([], [del('a'), put('c', '3'), del('x')]), 'yes {deleted 1; put; deleted 0} @2'],
      [get(ALL_KEYS), '[b=2 c1m1v1, c=3 c2m2v1] of 2 @2'],
    ],
  },
  {
    name: 'txn: runs the failure branch when a compare fails',
    steps: [
      [
        txn([{ key: 'a', value: '1' }], [put('a', '2')], [put('a', '1'), get('a')]),
        'no {put; [a=1 c1m1v1] of 1} @1',
      ],
      [txn([{ key: 'a', value: '1' }], [put('a', '2')], [put('a', '1')]), 'yes {put} @2'],
    ],
  },
  { name: 'txn: succeeds without a new revision when it is empty', steps: [[txn([], []), 'yes {} @0']] },
  {
    name: 'txn: creates no revision when it only reads',
    steps: [
      [put('a', '1'), 'put @1'],
      [txn([], [get('a'), get('x')]), 'yes {[a=1 c1m1v1] of 1; [] of 0} @1'],
    ],
  },
  {
    name: 'txn: evaluates nested compares against the state before the outer transaction',
    steps: [
      [NESTED, 'no {yes {put}; [c=deep c1m1v1] of 1} @1'],
      [put('a', '1'), 'put @2'],
      [NESTED, 'yes {put; yes {[a=1 c2m2v1, b=then c3m3v1, c=deep c1m1v1] of 3}; [b=then c3m3v1] of 1} @3'],
      [NESTED, 'yes {put was b=then c3m3v1; no {[a=1 c2m2v1] of 1}; [b=then c3m4v2] of 1} @4'],
    ],
  },
  {
    name: 'txn: supports range reads with options',
    steps: [
      ...PUT_FIVE_KEYS,
      [
        txn(
          [],
          [
            get(ALL_KEYS, { sortTarget: 'value', limit: 2 }),
            get(ALL_KEYS, { countOnly: true }),
            get('b', {}, { revision: 1 }),
          ],
        ),
        `yes {[${E}, ${D}] of 5 more; [] of 5; [b=4 c1m1v1] of 1} @6`,
      ],
    ],
  },
  {
    name: 'txn: allows overlapping deletes and returns the deleted entries',
    steps: [
      ...PUT_FIVE_KEYS,
      [
        txn(
          [],
          [del({ start: 'a', end: 'c' }, { prevKv: true }), del({ start: 'b', end: 'd' }, { prevKv: true })],
        ),
        `yes {deleted 2 was ${A}, ${B}; deleted 1 was ${C}} @7`,
      ],
    ],
  },
  {
    name: 'txn: a put can keep the current value, and fails when the key is missing',
    steps: [
      [put('a', '1'), 'put @1'],
      [
        txn([], [put('a', undefined, { prevKv: true }), get('a')]),
        'yes {put was a=1 c1m1v1; [a=1 c1m2v2] of 1} @2',
      ],
      [txn([], [put('b', '1'), put('x')]), '! KEY_NOT_FOUND'],
      [get('b'), '[] of 0 @2'],
    ],
  },
  {
    name: 'txn: rejects writing the same key twice',
    steps: [
      [txn([], [put('a', '1'), put('a', '2')]), '! DUPLICATE_KEY'],
      [txn([], [put('a', '1'), txn([], [put('a', '2')])]), '! DUPLICATE_KEY'],
      [txn([], [put('b', '1'), del(ALL_KEYS)]), '! DUPLICATE_KEY'],
      [txn([], [put('a', '1')], [put('a', '2')]), 'yes {put} @1'],
    ],
  },
  {
    name: 'txn: rejects a read at a future revision',
    steps: [
      [txn([], [put('a', '1'), get('a', {}, { revision: 1_000 })]), '! FUTURE_REVISION'],
      [get('a'), '[] of 0 @0'],
    ],
  },
  {
    name: 'txn: rejects too many operations',
    steps: [
      [
        txn(
          [],
          Array.from({ length: 201 }, (_, at) => put(`k${at}`, '1')),
        ),
        '! TOO_MANY_OPERATIONS',
      ],
      [get(ALL_KEYS), '[] of 0 @0'],
    ],
  },
  {
    name: 'txn: rejects nesting that is too deep',
    steps: [
      [txn([], [deepTxn]), '! TXN_TOO_DEEP'],
      [get('deep'), '[] of 0 @0'],
    ],
  },
  { name: 'txn: rejects an empty key', steps: [[txn([], [get('')]), '! INVALID_ARGUMENT']] },
  {
    name: 'txn: fails without writing when the result is too large',
    steps: [
      ...Array.from({ length: 5 }, (_, at): Step => [put(`k${at}`, 'v'.repeat(60_000)), `put @${at + 1}`]),
      [txn([], [put('a', '1'), get({ start: 'k0', end: 'k9' })]), '! REQUEST_TOO_LARGE'],
      [get('a'), '[] of 0 @5'],
      [txn([], [get({ start: 'k0', end: 'k9' }, { countOnly: true })]), 'yes {[] of 5} @5'],
    ],
  },
];

const HISTORY: readonly Case[] = [
  {
    name: 'compaction: rejects every kind of read below the compacted revision',
    steps: [
      ...PUT_FIVE_KEYS,
      [{ type: 'compact', revision: 4 }, 'compacted'],
      [get('b', {}, { revision: 3 }), '! COMPACTED'],
      [get(ALL_KEYS, {}, { revision: 3 }), '! COMPACTED'],
      [txn([], [get('b', {}, { revision: 3 })]), '! COMPACTED'],
      [get('b', {}, { revision: 4 }), `[${B}] of 1 @6`],
      [get(ALL_KEYS), `[${A}, ${B}, ${C}, ${D}, ${E}] of 5 @6`],
    ],
  },
  {
    name: 'compaction: rejects an already compacted or future revision',
    steps: [
      ...PUT_FIVE_KEYS,
      [{ type: 'compact', revision: 4 }, 'compacted'],
      [{ type: 'compact', revision: 4 }, '! COMPACTED'],
      [{ type: 'compact', revision: 3 }, '! COMPACTED'],
      [{ type: 'compact', revision: 1_000 }, '! FUTURE_REVISION'],
    ],
  },
  {
    name: 'watch: delivers events in order from the start revision',
    steps: [
      ...PUT_FIVE_KEYS,
      [del('b'), 'deleted 1 @7'],
      [
        { type: 'watch', keys: { key: 'b' }, fromRevision: 1, prevKv: false, events: 3 },
        'put b=4 c1m1v1, put b=9 c1m3v2, delete b= c0m7v0',
      ],
      [{ type: 'watch', keys: ALL_KEYS, fromRevision: 5, prevKv: false, events: 2 }, `put ${C}, put ${A}`],
    ],
  },
  {
    name: 'watch: includes previous values with prevKv',
    steps: [
      ...PUT_FIVE_KEYS,
      [del('b'), 'deleted 1 @7'],
      [
        { type: 'watch', keys: { start: 'b', end: 'd' }, fromRevision: 3, prevKv: true, events: 3 },
        'put b=9 c1m3v2 was b=4 c1m1v1, put c=3 c5m5v1, delete b= c0m7v0 was b=9 c1m3v2',
      ],
    ],
  },
  {
    name: 'watch: delivers the events of a transaction in operation order',
    steps: [
      [txn([], [put('b', '1'), put('a', '2'), txn([], [put('c', '3')])]), 'yes {put; put; yes {put}} @1'],
      [
        { type: 'watch', keys: ALL_KEYS, fromRevision: 1, prevKv: false, events: 3 },
        'put b=1 c1m1v1, put a=2 c1m1v1, put c=3 c1m1v1',
      ],
    ],
  },
  {
    name: 'watch: fails when the start revision is compacted',
    steps: [
      ...PUT_FIVE_KEYS,
      [{ type: 'compact', revision: 4 }, 'compacted'],
      [{ type: 'watch', keys: ALL_KEYS, fromRevision: 2, prevKv: false, events: 1 }, '! COMPACTED'],
    ],
  },
];

const LEASES: readonly Case[] = [
  {
    name: 'lease: can be granted, listed, inspected, renewed and revoked',
    steps: [
      [{ type: 'grant', lease: 1n, ttlMs: 60_000 }, 'granted 60000 ms'],
      [{ type: 'grant', lease: 2n, ttlMs: 90_000 }, 'granted 90000 ms'],
      [{ type: 'leases' }, 'leases 1 2'],
      [{ type: 'lease', lease: 2n }, '90000 ms'],
      [{ type: 'keepAlive', lease: 1n }, 'kept'],
      [{ type: 'revoke', lease: 1n }, 'revoked'],
      [{ type: 'leases' }, 'leases 2'],
      [{ type: 'lease', lease: 1n }, 'no lease'],
    ],
  },
  {
    name: 'lease: deletes its keys in one revision when revoked',
    steps: [
      [{ type: 'grant', lease: 1n, ttlMs: 60_000 }, 'granted 60000 ms'],
      [put('a', '1', { lease: 1n }), 'put @1'],
      [txn([], [put('b', '2', { lease: 1n }), put('c', '3')]), 'yes {put; put} @2'],
      [get(ALL_KEYS), '[a=1 c1m1v1 L1, b=2 c2m2v1 L1, c=3 c2m2v1] of 3 @2'],
      [{ type: 'lease', lease: 1n }, '60000 ms a b'],
      [{ type: 'revoke', lease: 1n }, 'revoked'],
      [get(ALL_KEYS), '[c=3 c2m2v1] of 1 @3'],
    ],
  },
  {
    name: 'lease: a put either keeps the lease or detaches the key from it',
    steps: [
      [{ type: 'grant', lease: 1n, ttlMs: 60_000 }, 'granted 60000 ms'],
      [put('a', '1', { lease: 1n }), 'put @1'],
      [put('a', '2', { ignoreLease: true }), 'put @2'],
      [txn([{ key: 'a', lease: 1n }], [get('a')]), 'yes {[a=2 c1m2v2 L1] of 1} @2'],
      [put('a', '3'), 'put @3'],
      [txn([{ key: 'a', lease: 0n }], [get('a')]), 'yes {[a=3 c1m3v3] of 1} @3'],
      [{ type: 'lease', lease: 1n }, '60000 ms'],
      [put('x', '1', { ignoreLease: true }), '! KEY_NOT_FOUND'],
    ],
  },
  {
    name: 'lease: rejects an unknown ID, a duplicate ID and an excessive TTL',
    steps: [
      [put('a', '1', { lease: 7n }), '! LEASE_NOT_FOUND'],
      [txn([], [put('a', '1', { lease: 7n })]), '! LEASE_NOT_FOUND'],
      [{ type: 'revoke', lease: 7n }, '! LEASE_NOT_FOUND'],
      [{ type: 'keepAlive', lease: 7n }, '! LEASE_NOT_FOUND'],
      [{ type: 'grant', lease: 1n, ttlMs: 60_000 }, 'granted 60000 ms'],
      [{ type: 'grant', lease: 1n, ttlMs: 60_000 }, '! LEASE_EXISTS'],
      [{ type: 'grant', lease: 2n, ttlMs: 1e13 }, '! LEASE_TTL_TOO_LARGE'],
      [get('a'), '[] of 0 @0'],
    ],
  },
];

const QUOTAS: readonly Case[] = [
  {
    name: 'quota: counts existing keys and rejects writes that would exceed it',
    steps: [
      [put('p/a', '1'), 'put @1'],
      [{ type: 'setQuota', prefix: 'p/', settings: { maxKeys: 2 } }, 'set'],
      [{ type: 'quotas' }, 'p/ 1 of 2 keys, 4 of 0 bytes'],
      [put('p/b', '22'), 'put @2'],
      [put('p/c', '3'), '! QUOTA_EXCEEDED'],
      [txn([], [put('p/c', '3'), put('q', '1')]), '! QUOTA_EXCEEDED'],
      [txn([], [del('p/a'), put('p/c', '3')]), 'yes {deleted 1; put} @3'],
      [put('p/c', '4444'), 'put @4'],
      [put('q', '1'), 'put @5'],
      [{ type: 'quotas' }, 'p/ 2 of 2 keys, 12 of 0 bytes'],
      [{ type: 'removeQuota', prefix: 'p/' }, 'removed'],
      [put('p/d', '1'), 'put @6'],
      [{ type: 'quotas' }, 'no quotas'],
      [{ type: 'removeQuota', prefix: 'p/' }, '! NOT_FOUND'],
    ],
  },
  {
    name: 'quota: rejects only growth when lowered below the current usage',
    steps: [
      [{ type: 'setQuota', prefix: '', settings: { maxKeys: 9 } }, 'set'],
      [put('p/a', 'v'.repeat(100)), 'put @1'],
      [{ type: 'setQuota', prefix: '', settings: { maxBytes: 50 } }, 'set'],
      [{ type: 'quotas' }, ' 1 of 0 keys, 103 of 50 bytes'],
      [put('p/a', 'v'.repeat(101)), '! QUOTA_EXCEEDED'],
      [put('p/a', 'v'), 'put @2'],
      [{ type: 'removeQuota', prefix: '' }, 'removed'],
    ],
  },
  {
    name: 'quota: rejects invalid limits',
    steps: [
      [{ type: 'setQuota', prefix: 'p/', settings: { maxKeys: -1 } }, '! INVALID_ARGUMENT'],
      [{ type: 'setQuota', prefix: 'p/', settings: { maxBytes: 1.5 } }, '! INVALID_ARGUMENT'],
      [{ type: 'quotas' }, 'no quotas'],
    ],
  },
];

export const CASES: readonly Case[] = [
  ...RANGES,
  ...WRITES,
  ...COMPARES,
  ...TXNS,
  ...HISTORY,
  ...LEASES,
  ...QUOTAS,
];

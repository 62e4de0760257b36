/**
 * Tests permission checks for key ranges and whole transactions. The reference model checks that some grant
 * covers each point of a range.
 */
import * as fc from 'fast-check';
import * as assert from 'uvu/assert';
import { compareKeys } from '../../src/foundation/record.ts';
import { AuthTable, RangeSet } from '../../src/kv/auth/auth.ts';
import { checkCommandAccess } from '../../src/kv/auth/auth_check.ts';
import type { Grant } from '../../src/kv/model/auth_types.ts';
import type { Compare, Operation, PlainCommand, RangeOp, TxnOp } from '../../src/kv/model/command.ts';
import { PLAIN_SELECTION } from '../../src/wire/commands/selection_codec.ts';
import { bytes } from '../support/bytes.ts';
import { test } from '../support/suite.ts';
import { LIMITS, NO_ID, put } from './commands.ts';

// A small key space makes range bounds coincide often.
const shortKey = fc.uint8Array({ min: 0, max: 2, maxLength: 3 }).map((tail) => Uint8Array.of(1, ...tail));
const optionalEnd = fc.option(fc.oneof(shortKey, fc.constant(Uint8Array.of(2))), { nil: undefined });
const grant: fc.Arbitrary<Grant> = fc.record({
  kind: fc.constantFrom('read', 'write', 'readwrite'),
  key: shortKey,
  end: optionalEnd,
});
const request = fc.record({ key: shortKey, end: optionalEnd });

function containsKey(grant: { key: Uint8Array; end: Uint8Array | undefined }, key: Uint8Array): boolean {
  if (grant.end === undefined) return compareKeys(grant.key, key) === 0;
  return compareKeys(grant.key, key) <= 0 && compareKeys(key, grant.end) < 0;
}

/**
 * Returns whether the grants cover a range. A gap can open only where a grant ends: at its end key, or just
 * after its single key.
 */
function isCovered(
  grants: readonly { key: Uint8Array; end: Uint8Array | undefined }[],
  { key, end }: { key: Uint8Array; end: Uint8Array | undefined },
): boolean {
  if (end === undefined) return grants.some((one) => containsKey(one, key));
  const places = [key, ...grants.map((one) => one.end ?? Uint8Array.of(...one.key, 0))];
  const within = places.filter((place) => compareKeys(key, place) <= 0 && compareKeys(place, end) < 0);
  return within.length > 0 && within.every((place) => grants.some((one) => containsKey(one, place)));
}

test("permits a key range exactly when the user's grants cover all of it", async () => {
  let ranges = 0;
  await fc.assert(
    fc.property(fc.array(grant, { maxLength: 8 }), request, (grants, one) => {
      const set = new RangeSet(grants);
      const answer = one.end === undefined ? set.coversKey(one.key) : set.coversRange(one.key, one.end);
      assert.is(answer, isCovered(grants, one));
      if (answer && one.end !== undefined) ranges++;
    }),
    { numRuns: 3_000 },
  );
  assert.ok(ranges > 50, `${ranges} ranges were covered`);
});

const lease = fc.constantFrom(0n, 0n, 7n);
const step: fc.Arbitrary<Exclude<Operation, TxnOp>> = fc.oneof(
  fc.record({
    type: fc.constant('put' as const),
    key: shortKey,
    value: fc.constant(new Uint8Array(0)),
    ttlMs: fc.constant(0),
    lease,
    prevKv: fc.boolean(),
    ignoreValue: fc.boolean(),
    ignoreLease: fc.boolean(),
  }),
  fc.record({ type: fc.constant('delete' as const), key: shortKey, end: optionalEnd, prevKv: fc.boolean() }),
  fc.record({ type: fc.constant('touch' as const), key: shortKey, ttlMs: fc.constant(1) }),
  shortKey.map((key) => ({ type: 'increment' as const, key, by: 1, ttlMs: 0, keepTtl: true })),
  fc.record({ key: shortKey, end: optionalEnd, countOnly: fc.boolean() }).map(
    (keys): RangeOp => ({
      type: 'range',
      revision: 0,
      ...PLAIN_SELECTION,
      ...keys,
    }),
  ),
);
const compare: fc.Arbitrary<Compare> = fc
  .tuple(request, fc.constantFrom('version', 'unchangedSince'))
  .map(([keys, target]) => ({
    target,
    result: '=',
    ...keys,
    value: new Uint8Array(0),
    lease: 0n,
    number: 1,
  }));
const { operation } = fc.letrec<{ operation: Operation; txn: TxnOp }>((tie) => ({
  operation: fc.oneof({ maxDepth: 2 }, step, step, tie('txn')),
  txn: fc.record({
    type: fc.constant('txn' as const),
    compares: fc.array(compare, { maxLength: 1 }),
    success: fc.array(tie('operation'), { maxLength: 2 }),
    failure: fc.array(tie('operation'), { maxLength: 1 }),
  }),
}));
const command: fc.Arbitrary<PlainCommand> = fc.record({
  type: fc.constant('txn' as const),
  id: fc.constant(NO_ID),
  compares: fc.array(compare, { maxLength: 2 }),
  success: fc.array(operation, { maxLength: 3 }),
  failure: fc.array(operation, { maxLength: 2 }),
});

/** Computes a transaction's read and write sets, independently of the production code. */
function accessedRanges(one: PlainCommand | TxnOp, leased: readonly Uint8Array[]) {
  const reads: { key: Uint8Array; end: Uint8Array | undefined }[] = [];
  const writes: { key: Uint8Array; end: Uint8Array | undefined }[] = [];
  if (one.type !== 'txn') throw new Error('transactions only');
  for (const { key, end } of one.compares) reads.push({ key, end });
  for (const step of [...one.success, ...one.failure]) {
    if (step.type === 'txn') {
      const inner = accessedRanges(step, leased);
      reads.push(...inner.reads);
      writes.push(...inner.writes);
      continue;
    }
    const keys = { key: step.key, end: 'end' in step ? step.end : undefined };
    if (step.type === 'range' || step.type === 'increment' || ('prevKv' in step && step.prevKv))
      reads.push(keys);
    if (step.type !== 'range') writes.push(keys);
    if (step.type === 'put' && step.lease !== 0n)
      for (const key of leased) writes.push({ key, end: undefined });
  }
  return { reads, writes };
}

test('permits a transaction exactly when every key it could read or write is permitted', async () => {
  let allowed = 0;
  await fc.assert(
    fc.property(
      fc.array(grant, { maxLength: 10 }),
      command,
      fc.array(shortKey, { maxLength: 2 }),
      (grants, one, leased) => {
        const auth = new AuthTable(() => false);
        const limits = { ...LIMITS, maxGrantsPerRole: 100 };
        auth.apply({ type: 'userAdd', user: 'u', passwordHash: bytes('h') }, limits);
        auth.apply({ type: 'roleAdd', role: 'r' }, limits);
        auth.apply({ type: 'userGrantRole', user: 'u', role: 'r' }, limits);
        for (const given of grants) auth.apply({ type: 'roleGrant', role: 'r', grant: given }, limits);
        const held = auth.role('r')?.grants ?? [];
        const { reads, writes } = accessedRanges(one, leased);
        const may =
          reads.every((keys) =>
            isCovered(
              held.filter(({ kind }) => kind !== 'write'),
              keys,
            ),
          ) &&
          writes.every((keys) =>
            isCovered(
              held.filter(({ kind }) => kind !== 'read'),
              keys,
            ),
          );
        const refusal = checkCommandAccess(auth, 'u', one, (id) => (id === 7n ? leased : []));
        assert.is(refusal?.code, may ? undefined : 'PERMISSION_DENIED');
        if (may && reads.length + writes.length > 0) allowed++;
        assert.is(checkCommandAccess(auth, 'nobody', one, () => [])?.code, 'PERMISSION_DENIED');
        auth.apply({ type: 'userGrantRole', user: 'u', role: 'root' }, limits);
        assert.is(
          checkCommandAccess(auth, 'u', one, () => leased),
          undefined,
          'root may',
        );
      },
    ),
    { numRuns: 2_000 },
  );
  assert.ok(allowed > 20, `${allowed} were allowed`);
});

test('requires permission on every possible final key for a put with a revision suffix', () => {
  const stored = (name: string) => Uint8Array.of(1, ...bytes(name));
  const refusalWith = (key: string, end?: string) => {
    const auth = new AuthTable(() => false);
    const grant = { kind: 'write', key: stored(key), end: end === undefined ? end : stored(end) } as const;
    auth.apply({ type: 'userAdd', user: 'u', passwordHash: bytes('h') }, LIMITS);
    auth.apply({ type: 'roleAdd', role: 'r' }, LIMITS);
    auth.apply({ type: 'userGrantRole', user: 'u', role: 'r' }, LIMITS);
    auth.apply({ type: 'roleGrant', role: 'r', grant }, LIMITS);
    const operation = { ...put('', ''), key: stored('log/'), appendRevision: true } as const;
    return checkCommandAccess(auth, 'u', { type: 'write', id: NO_ID, operation }, () => [])?.code;
  };
  assert.equal(
    [refusalWith('log/', 'log0'), refusalWith('log/'), refusalWith('log/', 'log/1')],
    [undefined, 'PERMISSION_DENIED', 'PERMISSION_DENIED'],
  );
});

test('reads the keys of a lease once when a transaction attaches many keys to it', () => {
  const auth = new AuthTable(() => false);
  const grant = { kind: 'write', key: Uint8Array.of(1), end: Uint8Array.of(2) } as const;
  auth.apply({ type: 'userAdd', user: 'u', passwordHash: bytes('h') }, LIMITS);
  auth.apply({ type: 'roleAdd', role: 'r' }, LIMITS);
  auth.apply({ type: 'userGrantRole', user: 'u', role: 'r' }, LIMITS);
  auth.apply({ type: 'roleGrant', role: 'r', grant }, LIMITS);
  const success = [7n, 7n, 8n, 7n].map((lease, at) => put(`k${at}`, '', { lease }));
  const read: bigint[] = [];
  const refusal = checkCommandAccess(
    auth,
    'u',
    { type: 'txn', id: NO_ID, compares: [], success, failure: [] },
    (lease) => {
      read.push(lease);
      return [];
    },
  );
  assert.equal([refusal, read], [undefined, [7n, 8n]]);
});

test.run();

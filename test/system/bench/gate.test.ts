/** Tests how the gate on speed reads callgrind's dumps and judges the counts. */
import { readFileSync } from 'node:fs';
import * as assert from 'uvu/assert';
import { parseDump } from '../../../bench/gate/callgrind.ts';
import {
  findLosses,
  findWrittenLosses,
  judgeFragmentation,
  referenceSchema,
} from '../../../bench/gate/judge.ts';
import { CACHE } from '../../../bench/gate/protocol.ts';
import { test } from '../../support/suite.ts';

const PUT = { instructions: 20_000, heapBytes: 700, writes: 1, reads: 0, syncs: 0, clocks: 2 };
const lossesOf = (changed: object, accepted: Parameters<typeof findLosses>[2] = []) =>
  findLosses(new Map([['put', PUT]]), new Map([['put', { ...PUT, ...changed }]]), accepted).map(
    ({ count }) => count,
  );

test('fails on a tenth more of any count, and on a system call that is new', () => {
  for (const count of ['instructions', 'heapBytes', 'writes', 'clocks'] as const)
    assert.equal(lossesOf({ [count]: PUT[count] * 1.1 }), [count]);
  assert.equal(lossesOf({ syncs: 0.1 }), ['syncs']);
});

test('passes a gain, and the differences between two runs', () => {
  assert.equal(lossesOf({ instructions: 10_000 }), []);
  assert.equal(lossesOf({ instructions: 20_800, syncs: 0.002 }), []);
});

test('allows an accepted cost only for its case and count, and up to its ratio', () => {
  const cost = { case: 'put', count: 'clocks', ratio: 1.5, reason: 'TTLs must survive a sleep' } as const;
  assert.equal(lossesOf({ clocks: 3, writes: 1.5 }, [cost]), ['writes']);
  assert.equal(lossesOf({ clocks: 4 }, [cost]), ['clocks']);
  assert.equal(lossesOf({ clocks: 3 }, [{ ...cost, case: 'get' }]), ['clocks']);
  assert.not.ok(
    referenceSchema.safeParse({ commit: '261c3876', accepted: [{ ...cost, reason: '' }] }).success,
  );
});

test('fails on a tenth more bytes written, unless that cost is accepted', () => {
  assert.equal(findWrittenLosses(4, 2), []);
  assert.equal(findWrittenLosses(2, 2.2), [
    { case: 'overwrites of 1 KiB', count: 'bytesPerByte', ratio: 1.1 },
  ]);
  assert.is(findWrittenLosses(2, Number.NaN).length, 1);
  const cost = {
    case: 'overwrites of 1 KiB',
    count: 'bytesPerByte',
    ratio: 1.1,
    reason: 'less disk',
  } as const;
  assert.equal(findWrittenLosses(2, 2.2, [cost]), []);
});

test('fails when a case of the reference was not counted', () => {
  assert.throws(() => findLosses(new Map([['put', PUT]]), new Map()), /was not counted/);
});

test("sums a dump's system calls by kind, without those of callees", () => {
  const dump = [
    ...['events: Ir sysCount sysTime', 'summary: 5000 19 3'],
    ...['fn=write', '0 40 7 1', 'cfn=__pthread_enable_asynccancel', 'calls=7 0', '0 90 100 0'],
    ...['fn=__libc_pwrite64', '0 12 2 0', 'fn=fdatasync', '0 9 1 2', 'fn=epoll_pwait', '0 80 9 0'],
    ...['fn=node::StreamBase::Write', '0 300', 'cfn=write', 'calls=7 0', '0 130 7 1'],
  ].join('\n');
  assert.equal(parseDump(dump), { instructions: 5_000, writes: 9, reads: 0, syncs: 1 });
  assert.throws(() => parseDump('summary: 0'), /no instructions/);
});

test('has a well-formed reference', () => {
  const text = readFileSync(new URL('../../../../bench/gate/reference.json', import.meta.url), 'utf8');
  assert.ok(referenceSchema.safeParse(JSON.parse(text)).success);
});

test('fails when fragments make a miss of the cache cost more, or when it was not counted', () => {
  const cases = new Map<string, typeof PUT>([[CACHE.whole, PUT]]);
  assert.is(judgeFragmentation(cases).passes, false);
  const passes = (instructions: number) =>
    judgeFragmentation(cases.set(CACHE.fragmented, { ...PUT, instructions })).passes;
  assert.equal([passes(22_000), passes(30_000)], [true, false]);
});

test.run();

/** The checkers of the part `applications` accept what correct layers may do, and name each way to fail. */
import * as assert from 'uvu/assert';
import { test } from '../../support/suite.ts';
import type { Outcome, Violation } from '../harness/events/observations.ts';
import { ApplicationRecord } from '../harness/guarantees/application_check.ts';
import { checkIndexes } from '../harness/guarantees/index_check.ts';
import { type ClaimSeen, checkCounted, checkJobs } from '../harness/guarantees/job_check.ts';
import {
  type AttemptSeen,
  type AttemptStep,
  checkSerial,
  type MirrorLook,
} from '../harness/guarantees/serial_check.ts';

type Values = Record<string, string>;

function assertOnly(violations: readonly Violation[], expected: RegExp): void {
  assert.is(violations.length, 1, JSON.stringify(violations));
  assert.match(violations[0]!.message, expected);
}

const put = (key: string, value: string): AttemptStep => ({ type: 'put', key, value });
const get = (key: string, value?: string): AttemptStep => ({ type: 'get', key, value });
const range = (values: Values, limit?: number, reverse = false): AttemptStep => ({
  ...{ type: 'range', start: 'a', end: 'z', limit, reverse },
  entries: Object.entries(values),
});
const attempt = (id: string, steps: AttemptStep[], more: Partial<AttemptSeen> = {}): AttemptSeen => ({
  ...{ id, steps, calledMs: 0, endedMs: 10, outcome: 'ok' },
  ...more,
});
const look = (revision: number, values: Values, freshAtMs = 0): MirrorLook => ({
  freshAtMs,
  mirror: 'm',
  revision,
  entries: Object.entries(values),
});
/** The journal's commits have the revisions 10, 20 and so on. */
const serial = (attempts: AttemptSeen[], journal: string[], end: Values, looks: MirrorLook[] = []) =>
  checkSerial(attempts, looks, {
    journal: journal.map((id, at) => ({ id, revision: 10 * (at + 1) })),
    entries: Object.entries(end),
  });
const BOTH = { a: '1', b: '1' };
const both = attempt('both', [put('a', '1'), put('b', '1')]);
const LATER = { calledMs: 20, endedMs: 30 };

test('accepts transactions when they have a serial order, whatever became of unknown outcomes', () => {
  const cut: AttemptStep = { type: 'deleteRange', start: 'a', end: 'b' };
  const attempts = [
    both,
    attempt('applied', [range({ b: '1' }, 1, true), cut, put('c', '2'), range({ b: '1', c: '2' })], {
      outcome: 'info',
    }),
    attempt('dropped', [get('a'), { type: 'delete', key: 'b' }], { outcome: 'info' }),
    attempt('reader', [range(BOTH)], LATER),
  ];
  const looks = [look(9, {}), look(10, { b: '1', a: '1' }), look(19, BOTH)];
  assert.equal(serial(attempts, ['both', 'applied'], { b: '1', c: '2' }, looks), []);
});

test('reports a committed transaction when it missed an update or a phantom', () => {
  const after = (read: AttemptStep) =>
    serial([both, attempt('t', [read, put('c', '2')])], ['both', 't'], { ...BOTH, c: '2' });
  assertOnly(after(get('a')), /t committed at 20, but its get of a shows null/);
  assertOnly(after(range({})), /t committed at 20, but its range/);
});

test('reports a reader when its reads are skewed, stale or from the future', () => {
  const reader = (steps: AttemptStep[], times = {}) =>
    serial([both, attempt('t', steps, times)], ['both'], BOTH);
  assertOnly(reader([get('a'), get('b', '1')]), /t read no state/);
  assertOnly(reader([get('a')], LATER), /t read no state/);
  assertOnly(reader([get('a', '1')], { calledMs: -9, endedMs: -1 }), /t read no state/);
});

test('reports a commit when it is missing, repeated, refused, partial or out of order', () => {
  assertOnly(serial([both], [], {}), /acknowledged, but is not committed/);
  assertOnly(serial([both], ['both', 'both'], BOTH), /committed twice/);
  assertOnly(serial([{ ...both, outcome: 'fail' }], ['both'], BOTH), /refused or repeated/);
  assertOnly(serial([both], ['both'], { a: '1' }), /the final state shows/);
  assertOnly(
    serial([both, attempt('t', [put('a', '2')], LATER)], ['t', 'both'], BOTH),
    /t is ordered before/,
  );
});

test('reports a mirror when it shows half a revision, lags more than it says or goes back', () => {
  const mirrored = (...looks: MirrorLook[]) => serial([both], ['both'], BOTH, looks);
  assertOnly(mirrored(look(10, { a: '1' })), /at revision 10 shows/);
  assertOnly(mirrored(look(11, {})), /at revision 11 shows/);
  assertOnly(mirrored(look(9, {}, 11)), /staler than it says/);
  assertOnly(mirrored(look(10, BOTH), look(9, {})), /went from revision 10 to 9/);
});

test('reports an index when an entry is stale, repeated or missing, or a unique value is shared', () => {
  const [ann, ben] = [
    { value: 'x', id: 'ann' },
    { value: 'x', id: 'ben' },
  ];
  const audit = (ofRecords: (typeof ann)[], inIndex: (typeof ann)[], unique = false) =>
    checkIndexes([{ index: 'i', source: 'a test', unique, ofRecords, inIndex }]);
  assert.equal(audit([ann, ben], [ben, ann]), []);
  assertOnly(audit([ann], [ann, ben]), /stale entry x of record ben/);
  assertOnly(audit([ann], [ann, ann]), /stale entry x of record ann/);
  assertOnly(audit([ann, ben], [ann]), /lacks the entry x of record ben/);
  assertOnly(audit([ann, ben], [ann, ben], true), /two records share a value/);
  const whenFull = { index: 'i', source: 'a test', unique: false, unmarked: ['ben'] };
  assertOnly(
    checkIndexes([{ ...whenFull, ofRecords: [], inIndex: [ann, ben] }]),
    /stale entry x of record ann/,
  );
  assertOnly(
    checkIndexes([{ ...whenFull, ofRecords: [ben], inIndex: [] }]),
    /lacks the entry x of record ben/,
  );
});

const claim = (fence: number, ack: Outcome, more: Partial<ClaimSeen> = {}): ClaimSeen => ({
  ...{ payload: 'p', id: '1', fence, ack, calledMs: fence, answeredMs: fence },
  ...more,
});
const jobs = (outcome: Outcome, claims: ClaimSeen[], dead: string[] = []) =>
  checkJobs({ enqueued: new Map([['p', outcome]]), claims, dead });

test('accepts a job when it ends acknowledged or dead, or may never have been enqueued', () => {
  assert.equal(jobs('ok', [claim(1, 'info'), claim(2, 'fail'), claim(3, 'ok')]), []);
  assert.equal(jobs('ok', [claim(1, 'info')]), []);
  assert.equal(jobs('ok', [claim(1, 'info')], ['p']), []);
  assert.equal(jobs('info', []), []);
});

test('reports a job when it is lost, invented, doubled or acknowledged wrongly', () => {
  assertOnly(jobs('ok', []), /is lost/);
  assertOnly(jobs('info', [claim(1, 'info'), claim(2, 'fail')]), /is lost/);
  assertOnly(jobs('fail', [claim(1, 'ok')]), /never enqueued/);
  assertOnly(jobs('ok', [claim(1, 'fail'), claim(2, 'ok', { id: '2' })]), /enqueued twice/);
  assertOnly(jobs('ok', [claim(1, 'ok'), claim(2, 'ok')]), /acknowledged 2 times/);
  assertOnly(jobs('ok', [claim(1, 'ok'), claim(2, 'fail')]), /claimed later or dead/);
  assertOnly(jobs('ok', [claim(1, 'ok')], ['p']), /claimed later or dead/);
  assertOnly(jobs('ok', [claim(1, 'fail'), claim(1, 'ok')]), /not above/);
  assertOnly(jobs('ok', [claim(1, 'fail', { calledMs: 5, answeredMs: 6 }), claim(2, 'ok')]), /not above/);
});

test('reports a job of a transaction when it does not share the fate of that transaction', () => {
  const violations = (isCommitted: boolean, claims: ClaimSeen[]) => {
    const record = new ApplicationRecord();
    record.attempts.push(attempt('p', [], { outcome: 'info' }));
    record.enqueuedWithin.add('p');
    record.claims.push(...claims);
    const tally = { runs: new Map(), total: 0, left: [] };
    record.end = { tally, journal: isCommitted ? [{ id: 'p', revision: 2 }] : [], entries: [], dead: [] };
    return record.violations();
  };
  assertOnly(violations(true, []), /is lost/);
  assertOnly(violations(false, [claim(3, 'ok')]), /never enqueued/);
});

test('reports a counted job that is lost, doubled or never added, and a wrong counter', () => {
  const counted = (
    outcome: 'ok' | 'info' | 'fail',
    runs: Record<string, number>,
    total = 1,
    left: string[] = [],
  ) => checkCounted(new Map([['a', [{ outcome }]]]), { runs: new Map(Object.entries(runs)), total, left });
  assert.equal(
    [...counted('ok', { a: 1 }), ...counted('info', { 'tick@1': 1 }), ...counted('ok', {}, 0, ['a'])],
    [],
  );
  assertOnly(counted('ok', {}, 0), /counted 0 times/);
  assertOnly(counted('fail', { a: 1 }), /counted 1 times/);
  assertOnly(counted('info', { 'tick@1': 2 }), /counted 2 times/);
  assertOnly(counted('ok', { a: 1 }, 2), /the counter is 2/);
});

test.run();

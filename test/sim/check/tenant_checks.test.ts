/** The checkers of groups, rates, results and the log accept right histories, and reject each wrong one. */
import * as assert from 'uvu/assert';
import { test } from '../../support/suite.ts';
import type { KeyChange } from '../harness/events/commits.ts';
import type { Violation } from '../harness/events/observations.ts';
import { JobReplay, type JobRequest, QUEUE } from '../harness/guarantees/group_check.ts';
import { HANDLED, LOG, type LogRecord, LogReplay, TOTAL } from '../harness/guarantees/log_check.ts';
import { checkRates } from '../harness/guarantees/rate_check.ts';
import { checkResults, type EndSeen } from '../harness/guarantees/result_check.ts';

const textOf = (found: readonly Violation[]): string => found.map(({ message }) => message).join('; ');
const key = (section: string, job: number, value?: unknown): KeyChange => ({
  parts: ['queue', QUEUE, section, `j${job}`],
  value,
});
const claim = (job: number) => [key('active', job, { until: '100' })];
const release = (job: number) => [key('active', job)];
const ack = (job: number) => [...release(job), key('value', job)];

/** Enqueues two jobs of one group at revision 1. Each further commit has the next revision. */
function jobsAfter(...commits: KeyChange[][]): JobReplay {
  const request = (): JobRequest => ({
    group: 'a',
    outcome: 'ok',
    mayBeCancelled: false,
    acks: new Set([2, 4]),
  });
  const replay = new JobReplay([request(), request()], { groupConcurrency: 1, visibilityMs: 100 });
  for (const [at, changes] of [[key('value', 1, 1), key('value', 0, 0)], ...commits].entries())
    replay.apply({ revision: at + 1, changes });
  replay.checkEnd();
  return replay;
}

test('rejects a job that overtakes, shares a seat, vanishes or never ends', () => {
  const check = (...commits: KeyChange[][]) => textOf(jobsAfter(...commits).found.list);
  assert.is(check(claim(0), ack(0), claim(1), ack(1)), '');
  assert.is(check(claim(0), [...release(0), key('dead', 0, {})], claim(1), ack(1)), '');
  assert.match(check(claim(1)), 'belong to 0 (waiting)');
  assert.match(check(claim(0), release(0), claim(1)), 'belong to 0 (begun)');
  assert.match(check([key('value', 0)]), 'job 0 is deleted without');
  assert.match(check([key('value', 2, 0)]), 'job 0 is committed twice');
  assert.is(check(claim(0), ack(0)), 'job 1 of group a never ends');
});

test('rejects revived jobs out of order, and a job that ends without losing its claim', () => {
  const check = (...commits: KeyChange[][]) => textOf(jobsAfter(...commits).found.list);
  const deaths = [0, 1].flatMap((job) => [claim(job), [...release(job), key('dead', job, {})]]);
  assert.match(check(...deaths, [key('dead', 0), key('dead', 1)], claim(1)), 'belong to 0 (waiting)');
  assert.not.match(check(...deaths, [key('dead', 1)], [key('dead', 0)], claim(1)), 'belong to');
  assert.match(check(claim(0), [key('value', 0)]), 'keeps its claim');
});

test('rejects a claim beyond a rate, and accepts a burst across two windows', () => {
  const rate = { limit: 2, windowMs: 100 };
  const claims = (...times: number[]) =>
    times.map((atMs, at) => ({ revision: at, group: 'ab'[at % 2], atMs }));
  assert.equal(checkRates(claims(0, 99, 100, 101), { rate }), { violations: [], fullWindows: 2 });
  assert.match(textOf(checkRates(claims(0, 1, 99), { rate }).violations), 'the queue has 3 claims');
  assert.match(
    textOf(checkRates(claims(0, 1, 2, 3, 4), { groupRate: rate }).violations),
    /^group a has 3[^;]*$/,
  );
});

test('rejects a result that is missing, or is not that of the committed ack', () => {
  const { jobs } = jobsAfter(claim(0), release(0), claim(0), ack(0));
  const isWrong = (call: EndSeen['call'], answer: EndSeen['answer'], afterRevision = 5) =>
    checkResults([{ call, id: 'j0', afterRevision, answer }], jobs, false).length > 0;
  assert.not(isWrong('wait', { state: 'done', result: 'j0@4' }));
  assert.not(isWrong('getDone', undefined, 4));
  assert.ok(isWrong('getDone', undefined));
  assert.ok(isWrong('wait', undefined, 4));
  assert.ok(isWrong('wait', { state: 'dead' }, 4));
  assert.ok(isWrong('wait', { state: 'done' }));
  assert.ok(isWrong('wait', { state: 'done', result: 'j0@2' }));
});

test('rejects an entry that is lost, doubled, misplaced or handled twice', () => {
  const append = (value: number): KeyChange[] => [{ parts: ['log', LOG, 'entry'], value }];
  const handle = (value: number, total: number): KeyChange[] => [
    { parts: [HANDLED, String(value)], value: 1 },
    { parts: [TOTAL], value: total },
  ];
  const right = [append(0), append(1), handle(0, 1), handle(1, 2)];
  const check = (commits: KeyChange[][], seen: Partial<LogRecord> = {}): string => {
    const replay = new LogReplay({ appends: ['ok', 'ok'], pages: [], followed: [0, 1], ...seen });
    for (const [at, changes] of commits.entries()) replay.apply({ revision: at + 1, changes });
    replay.checkReads();
    replay.checkEnd();
    return textOf(replay.found.list);
  };
  const page = { after: undefined, limit: 2, afterRevision: 1, values: [0] };
  assert.is(check(right, { pages: [page] }), '');
  assert.match(check(right, { pages: [{ ...page, afterRevision: 2 }] }), 'returned [0], expected [0,1]');
  assert.match(check(right, { followed: [0, 0, 1] }), 'follow yielded 0 at index 1');
  assert.match(check([append(1), append(0)]), 'the log has [1,0]');
  assert.match(check([append(0), append(0)]), 'entry 0 is committed twice');
  assert.match(check([...right, handle(1, 3)]), 'has handled [1], but [] were next');
  assert.match(check([append(0), handle(0, 2)]), 'total is 2 after 1');
  assert.match(check(right.slice(0, 3)), 'of 2 entries, the consumer has handled 1');
});

test.run();

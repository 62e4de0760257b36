/**
 * Tests the rest of the data model under faults. The workload must exercise all of it, a correct store must
 * pass, and each checker must detect a corrupted history.
 */

import * as assert from 'uvu/assert';
import { test } from '../support/suite.ts';
import { EventHistory } from './harness/events/event_history.ts';
import type { OperationRecord } from './harness/events/observations.ts';
import { checkCompactions } from './harness/guarantees/compaction_check.ts';
import type { Disturbance } from './harness/guarantees/lease_check.ts';
import { LeaseHistory } from './harness/guarantees/lease_history.ts';
import { checkNested } from './harness/guarantees/nested_check.ts';
import { checkPermissions } from './harness/guarantees/permission_check.ts';
import { LOAD_PARTS } from './harness/load/model_call_generator.ts';
import { type RunResult, runSeed } from './harness/run.ts';

const run: RunResult = await runSeed({
  seed: 6,
  ops: 800,
  // Locks and quotas have their own tests.
  parts: LOAD_PARTS.filter(
    (part) =>
      !['locks', 'quotas', 'counters', 'applications', 'replicas', 'schedules', 'tenants'].includes(part),
  ),
  kinds: ['crash', 'moveLeader'],
});
const { operations, watchers, rights } = run.recorder;

function successfulOperations(kind: OperationRecord['kind']): OperationRecord[] {
  return operations.filter((operation) => operation.kind === kind && operation.outcome === 'ok');
}

/** Returns a copy of the history with one operation modified. */
function withChangedOperation(old: OperationRecord, changed: Partial<OperationRecord>): OperationRecord[] {
  return operations.map((operation) => (operation === old ? { ...operation, ...changed } : operation));
}

function historyOf(record: readonly OperationRecord[]): EventHistory {
  return new EventHistory({ operations: record, watchers });
}

function leaseProblems(record: readonly OperationRecord[], pauses: Disturbance[] = []): string[] {
  const history = new LeaseHistory(record, watchers, historyOf(record));
  return history.violations(true, pauses).map(({ message }) => message);
}

test('a correct store passes the simulated data model workload, with full coverage', () => {
  assert.is(run.failure?.message, undefined);
  for (const kind of ['nested', 'range', 'leaseGrant', 'leaseKeepAlive', 'leaseLook', 'compact'] as const)
    assert.ok(successfulOperations(kind).length > 0, kind);
  assert.ok(watchers.some(({ filters, batches }) => filters !== undefined && batches.length > 0));
  const history = historyOf(operations);
  const { judged, undecided } = checkNested(operations, history);
  assert.ok(judged > 20 && undecided < judged / 10, `${judged} judged, ${undecided} undecided`);
  const { allowed, refused } = checkPermissions(operations, watchers, history, rights!);
  assert.ok(allowed > 20 && refused > 20, `${allowed} allowed, ${refused} refused`);
  assert.ok(operations.some(({ errorCode }) => errorCode === 'DUPLICATE_KEY'));
});

test('the simulator detects a wrong branch, wrong count or lost write in a nested transaction', () => {
  const history = historyOf(operations);
  const one = successfulOperations('nested').find(({ nested }) => nested!.answer!.results.length > 0)!;
  const answer = one.nested!.answer!;
  const spoiled = [
    { ...answer, succeeded: !answer.succeeded },
    { ...answer, results: answer.results.slice(1) },
  ];
  for (const wrong of spoiled) {
    const record = withChangedOperation(one, { nested: { asked: one.nested!.asked, answer: wrong } });
    assert.ok(checkNested(record, history).violations.length > 0);
  }
  const range = successfulOperations('range').find(
    ({ nested }) => nested!.answer!.results[0]?.type === 'range',
  )!;
  const shown = range.nested!.answer!.results[0]!;
  if (shown.type !== 'range') throw new Error('no range');
  const counted = { succeeded: true, results: [{ ...shown, count: shown.count + 1 }] };
  const miscounted = withChangedOperation(range, { nested: { asked: range.nested!.asked, answer: counted } });
  assert.is(checkNested(miscounted, history).violations.length, 1);
  const put = successfulOperations('nested').find(({ taken }) => taken?.some(({ type }) => type === 'put'))!;
  const lost = historyOf(operations);
  const versions = lost.byRevision.get(put.revision)!;
  versions.splice(0, versions.length);
  assert.ok(checkNested(operations, lost).violations.length > 0);
});

test('the simulator lets a pause extend a lease by its duration, but never shorten it', () => {
  const lookOf = ({ results: [result] }: OperationRecord) => (result?.type === 'look' ? result : undefined);
  const reporting = (look: OperationRecord, remainingMs: number) =>
    withChangedOperation(look, { results: [{ ...lookOf(look)!, remainingMs }] });
  const grantedMs = (look: OperationRecord) => {
    const [step] = look.steps;
    const granted = successfulOperations('leaseGrant').map(({ results: [result] }) => result);
    const lease = granted.find(
      (one) => one?.type === 'lease' && step?.type === 'look' && one.lease === step.lease,
    );
    return lease?.type === 'lease' ? lease.ttlMs : 0;
  };
  // A lease that is old enough for a renewed time to be a violation.
  const look = successfulOperations('leaseLook').find(
    (one) =>
      lookOf(one)!.remainingMs > 1_000 && leaseProblems(reporting(one, grantedMs(one) + 499)).length === 1,
  )!;
  const renewed = reporting(look, grantedMs(look) + 499);
  const pause = (toMs: number, lengthMs: number) => [{ fromMs: toMs - lengthMs, toMs }];
  assert.equal(leaseProblems(renewed, pause(look.invokedMs, 60_000)), []);
  assert.is(leaseProblems(renewed, pause(look.invokedMs, 0.5)).length, 1);
  assert.is(leaseProblems(renewed, pause(look.settledMs + 1, 60_000)).length, 1);
  assert.is(leaseProblems(renewed, pause(0, 60_000)).length, 1);
  assert.is(leaseProblems(reporting(look, 0), pause(look.invokedMs, 60_000)).length, 1);
});

test('the simulator detects a reset or lost TTL, and a lease that outlives its expiry', () => {
  assert.equal(leaseProblems(operations), []);
  const [look] = successfulOperations('leaseLook').filter(
    ({ results: [result] }) => result?.type === 'look' && result.remainingMs > 1_500,
  );
  const [result] = look!.results;
  if (result?.type !== 'look') throw new Error('no look');
  for (const remainingMs of [1_000_000, 0]) {
    const problems = leaseProblems(withChangedOperation(look!, { results: [{ ...result, remainingMs }] }));
    assert.is(problems.length, 1, `${remainingMs} ms left`);
  }
  const gone = leaseProblems(
    withChangedOperation(successfulOperations('leaseGrant')[0]!, {
      results: [{ ...result, remainingMs: 0 }],
    }),
  );
  assert.equal(gone, [], 'nothing is said of a lease that nobody was given');
  const grant = successfulOperations('leaseGrant').find(({ results: [granted] }) =>
    operations.some(
      ({ kind, steps: [step], outcome }) =>
        kind === 'put' &&
        outcome === 'ok' &&
        step?.type === 'put' &&
        granted?.type === 'lease' &&
        step.lease === granted.lease,
    ),
  )!;
  const [granted] = grant.results;
  if (granted?.type !== 'lease') throw new Error('no lease');
  const revoke: OperationRecord = {
    ...grant,
    id: 90_001,
    kind: 'leaseRevoke',
    steps: [{ type: 'revoke', lease: granted.lease }],
    results: [{ type: 'done' }],
    invokedMs: grant.settledMs,
    settledMs: grant.settledMs,
  };
  assert.ok(leaseProblems([...operations, revoke]).length > 0, 'used after it was revoked');
});

test('the simulator detects a read below the compaction revision, and an unjustified rejection', () => {
  const history = historyOf(operations);
  const template = successfulOperations('get')[0]!;
  const compaction: OperationRecord = {
    ...template,
    id: 90_000,
    kind: 'compact',
    steps: [{ type: 'compact', revision: 50 }],
    results: [{ type: 'done' }],
    invokedMs: 10,
    settledMs: 20,
  };
  const read = (
    outcome: 'ok' | 'fail',
    errorCode: string | undefined,
    invokedMs: number,
  ): OperationRecord => ({
    ...template,
    level: 'linearizable',
    atRevision: 40,
    outcome,
    errorCode,
    invokedMs,
    settledMs: invokedMs + 5,
  });
  const problems = (record: OperationRecord[]): number => checkCompactions(record, history, undefined).length;
  assert.is(problems([compaction, read('fail', 'COMPACTED', 30)]), 0);
  assert.is(problems([compaction, read('fail', 'TIMEOUT', 30)]), 0);
  assert.is(problems([compaction, read('ok', undefined, 15)]), 0, 'at the same time');
  assert.is(problems([compaction, read('ok', undefined, 30)]), 1);
  assert.is(problems([compaction, read('fail', 'FUTURE_REVISION', 30)]), 1);
  assert.is(problems([compaction, read('fail', 'COMPACTED', 1)]), 1, 'before it was asked for');
});

test('the simulator detects a call allowed without permission or denied despite it', () => {
  const history = historyOf(operations);
  const without = {
    ...rights!,
    changes: rights!.changes.filter(({ invokedMs }) => invokedMs > 0).slice(0, 0),
  };
  assert.ok(checkPermissions(operations, watchers, history, without).violations.length > 0);
  const everything = rights!.changes.filter(({ invokedMs, to }) => invokedMs === 0 && to === 'readwrite');
  const refused = operations.filter(
    ({ client, errorCode }) => rights!.userOf.has(client) && errorCode === 'PERMISSION_DENIED',
  );
  const found = checkPermissions(refused, [], history, { ...rights!, changes: everything });
  assert.ok(found.violations.length > 0);
});

test.run();

/**
 * Tests that all checkers accept random correct runs, and that the responsible checker detects a single
 * injected anomaly.
 */
import * as fc from 'fast-check';
import * as assert from 'uvu/assert';
import { seeded } from '../../support/seeded.ts';
import { test } from '../../support/suite.ts';
import type { OperationRecord } from '../harness/events/observations.ts';
import { allViolations } from './all_checks.ts';
import { type PerfectRun, perfectRun } from './perfect_store.ts';

const RUNS = Number(process.env['CHECK_RUNS'] ?? 80);

test('the history checkers accept random runs of a correct store', async () => {
  await fc.assert(
    fc.property(fc.integer(), (seed) => {
      assert.equal(allViolations(perfectRun(seed)), []);
    }),
    { numRuns: RUNS },
  );
});

test('the history checkers accept correct runs that have no watch on all keys', async () => {
  await fc.assert(
    fc.property(fc.integer(), (seed) => {
      const run = perfectRun(seed);
      run.watchers.shift();
      assert.equal(allViolations(run), []);
    }),
    { numRuns: RUNS },
  );
});

/** Injects an anomaly into a run. Returns false if the run has no suitable place for it. */
type AnomalyInjector = (run: PerfectRun, draw: () => number) => boolean;

function pickRandom<T>(list: readonly T[], draw: () => number): T | undefined {
  return list[Math.floor(draw() * list.length)];
}

function successfulOperations(run: PerfectRun, kinds: readonly OperationRecord['kind'][]): OperationRecord[] {
  return run.operations.filter(({ outcome, kind }) => outcome === 'ok' && kinds.includes(kind));
}

/** Replaces an operation by a changed copy. */
function replaceOperation(
  run: PerfectRun,
  operation: OperationRecord,
  changes: Partial<OperationRecord>,
): true {
  run.operations[run.operations.indexOf(operation)] = { ...operation, ...changes };
  return true;
}

const ANOMALIES: Record<string, { readonly checks: readonly string[]; readonly make: AnomalyInjector }> = {
  'a watch event is lost': {
    checks: ['watch'],
    make: (run, draw) => {
      const batch = pickRandom(
        run.watchers[0]!.batches.filter(({ events }) => events.length > 0),
        draw,
      )!;
      const event = batch.events.splice(Math.floor(draw() * batch.events.length), 1)[0]!;
      // The loss is detectable only if a client saw the write in a response.
      return run.operations.some(
        ({ outcome, revision, results }) =>
          (outcome === 'ok' && revision === event.revision && results.some(({ type }) => type === 'put')) ||
          results.some(
            (result) =>
              result.type === 'get' &&
              result.entry?.modRevision === event.revision &&
              result.entry.key === event.key,
          ),
      );
    },
  },
  'a watch event is delivered twice': {
    checks: ['watch'],
    make: (run, draw) => {
      const batch = pickRandom(
        run.watchers[0]!.batches.filter(({ events }) => events.length > 0),
        draw,
      )!;
      batch.events.push(batch.events[0]!);
      return true;
    },
  },
  'a watch batch is delivered twice': {
    checks: ['watch'],
    make: (run, draw) => {
      const { batches } = run.watchers[0]!;
      batches.push(pickRandom(batches, draw)!);
      return true;
    },
  },
  'a revision is split across watch batches': {
    checks: ['watch'],
    make: (run) => {
      for (const { batches } of run.watchers) {
        for (let at = 0; at < batches.length; at++) {
          const { revision, events, atMs } = batches[at]!;
          if (events.length < 2 || events.at(-1)!.revision !== events.at(-2)!.revision) continue;
          batches.splice(
            at,
            1,
            { revision, events: events.slice(0, -1), atMs },
            { revision, events: events.slice(-1), atMs },
          );
          return true;
        }
      }
      return false;
    },
  },
  'progress runs ahead of events': {
    checks: ['watch'],
    make: (run) => {
      const { batches } = run.watchers[0]!;
      const next = batches.findIndex(({ events }, at) => at > 0 && events.length > 0);
      if (next < 0) return false;
      const { revision, atMs } = batches[next]!;
      batches.splice(next, 0, { revision, events: [], atMs });
      return true;
    },
  },
  'a watch event precedes its write': {
    checks: ['watch', 'revision', 'lease'],
    make: (run) => {
      const { batches } = run.watchers[0]!;
      const late = batches.findIndex(({ events }) => events.some(({ type }) => type === 'put'));
      if (late < 0) return false;
      batches[late] = { ...batches[late]!, atMs: -1 };
      return true;
    },
  },
  'a watch ends silently': {
    checks: ['watch'],
    make: (run) => {
      const ended = { atMs: 1, how: 'silent', code: '', compactRevision: 0 } as const;
      run.watchers[1] = { ...run.watchers[1]!, ended };
      return true;
    },
  },
  'a watch is denied history that still exists': {
    checks: ['watch'],
    make: (run) => {
      const ended = { atMs: 1, how: 'error', code: 'COMPACTED', compactRevision: 1 } as const;
      run.watchers[0] = { ...run.watchers[0]!, ended };
      return true;
    },
  },
  'a write is applied twice': {
    checks: ['session'],
    make: (run, draw) => {
      const puts = successfulOperations(run, ['put']);
      const victim = pickRandom(puts, draw);
      const other = puts.find(({ id }) => victim !== undefined && id > victim.id + 3);
      if (victim === undefined || other === undefined) return false;
      // Make the watchers report the victim's value again at the other operation's revision.
      run.operations.splice(run.operations.indexOf(other), 1);
      return rewriteWatchEvents(run, other, victim);
    },
  },
  'a write that failed takes effect': {
    checks: ['session', 'read level'],
    make: (run, draw) => {
      const put = pickRandom(successfulOperations(run, ['put']), draw);
      return (
        put !== undefined &&
        replaceOperation(run, put, {
          outcome: 'fail',
          errorCode: 'INVALID_ARGUMENT',
          revision: 0,
          results: [],
        })
      );
    },
  },
  'a write is acknowledged with a wrong revision': {
    checks: ['session', 'revision', 'history', 'watch'],
    make: (run, draw) => {
      const put = pickRandom(successfulOperations(run, ['put']), draw);
      return put !== undefined && replaceOperation(run, put, { revision: put.revision + 1 });
    },
  },
  'an acknowledged write is lost': {
    checks: ['watch', 'history', 'revision'],
    make: (run, draw) => {
      const put = pickRandom(successfulOperations(run, ['put']), draw);
      if (put === undefined) return false;
      for (const { batches } of run.watchers) {
        for (const { events } of batches) {
          const at = events.findIndex(({ revision }) => revision === put.revision);
          if (at >= 0) events.splice(at, 1);
        }
      }
      return true;
    },
  },
  'one write id names two operations': {
    checks: ['session'],
    make: (run) => {
      const [first, second] = run.operations.filter(({ writeIds }) => writeIds.length > 0);
      if (first === undefined || second === undefined) return false;
      second.writeIds.push(first.writeIds[0]!);
      return true;
    },
  },
  'a linearizable read is stale': {
    checks: ['revision'],
    make: (run, draw) => {
      const reads = successfulOperations(run, ['get']).filter(
        ({ level, atRevision, invokedMs, revision }) =>
          level === 'linearizable' &&
          atRevision === 0 &&
          run.operations.some(
            (w) => w.outcome === 'ok' && w.settledMs < invokedMs && w.revision === revision,
          ),
      );
      const read = pickRandom(reads, draw);
      return read !== undefined && replaceOperation(run, read, { revision: read.revision - 1 });
    },
  },
  'a sequential read returns an older revision': {
    checks: ['read level'],
    make: (run, draw) => {
      const reads = successfulOperations(run, ['get']).filter(
        ({ level, atRevision }) => level === 'sequential' && atRevision === 0,
      );
      const read = pickRandom(reads, draw);
      if (read === undefined || read.seenRevision < 2) return false;
      return replaceOperation(run, read, {
        revision: read.seenRevision - 1,
        results: [{ type: 'get', entry: undefined }],
      });
    },
  },
  'a read returns a wrong value': {
    checks: ['read level', 'history', 'session', 'revision'],
    make: (run) => {
      for (const read of successfulOperations(run, ['get'])) {
        const [result] = read.results;
        if (result?.type !== 'get' || result.entry === undefined) continue;
        return replaceOperation(run, read, {
          results: [{ type: 'get', entry: { ...result.entry, value: 'other' } }],
        });
      }
      return false;
    },
  },
  'a scan leaves a key out': {
    checks: ['revision'],
    make: (run) => {
      for (const scan of successfulOperations(run, ['scan'])) {
        const [result] = scan.results;
        if (result?.type !== 'scan' || result.entries.length < 2) continue;
        return replaceOperation(run, scan, { results: [{ type: 'scan', entries: result.entries.slice(1) }] });
      }
      return false;
    },
  },
  'a scan is out of order': {
    checks: ['revision'],
    make: (run) => {
      for (const scan of successfulOperations(run, ['scan'])) {
        const [result] = scan.results;
        if (result?.type !== 'scan' || result.entries.length < 2) continue;
        return replaceOperation(run, scan, {
          results: [{ type: 'scan', entries: [...result.entries].reverse() }],
        });
      }
      return false;
    },
  },
  'a transaction takes the wrong branch': {
    checks: ['revision'],
    make: (run) => {
      const txn = successfulOperations(run, ['txn']).find(
        ({ compares, succeeded }) => compares.length > 0 && !succeeded,
      );
      if (txn === undefined) return false;
      return (
        replaceOperation(run, txn, {
          compares: txn.compares.map(({ key }) => ({ key, modRevision: 999_999 })),
          succeeded: false,
        }) &&
        replaceOperation(
          run,
          run.operations[run.operations.indexOf(run.operations.find(({ id }) => id === txn.id)!)]!,
          { compares: [] },
        )
      );
    },
  },
  'a delete returns a wrong count': {
    checks: ['revision', 'history', 'session', 'watch'],
    make: (run, draw) => {
      const remove = pickRandom(successfulOperations(run, ['delete']), draw);
      const [result] = remove?.results ?? [];
      if (remove === undefined || result?.type !== 'delete') return false;
      // Changing 1 to 0 could be valid, because the key might have just expired.
      return (
        result.deleted === 0 && replaceOperation(run, remove, { results: [{ type: 'delete', deleted: 1 }] })
      );
    },
  },
  'a key expires early': {
    checks: ['lease', 'revision', 'watch'],
    make: (run) => {
      // Simulate early expiry by increasing the recorded TTL.
      const put = successfulOperations(run, ['put']).find((operation) => {
        const step = operation.steps[0]!;
        if (step.type !== 'put' || step.ttlMs === 0) return false;
        const end = run.events.find(({ key, revision }) => key === step.key && revision > operation.revision);
        return (
          end?.type === 'delete' &&
          !run.operations.some(
            (o) =>
              (o.outcome === 'ok' && o.revision === end.revision) ||
              (o.outcome === 'info' &&
                o.steps.some(({ type }) => type === 'delete' || type === 'deleteRange')),
          )
        );
      });
      const step = put?.steps[0];
      if (put === undefined || step?.type !== 'put') return false;
      for (const operation of run.operations) {
        // Clear the read results, which reveal the real expiry time.
        operation.results = operation.results.map((result) => {
          if (result.type !== 'get' && result.type !== 'scan') return result;
          return result.type === 'get' ? { type: 'get', entry: undefined } : { type: 'scan', entries: [] };
        });
      }
      return replaceOperation(run, put, { steps: [{ ...step, ttlMs: step.ttlMs + 500_000 }] });
    },
  },
  'version numbers skip one': {
    checks: ['revision', 'history'],
    make: (run) => {
      const { batches } = run.watchers[0]!;
      for (const batch of batches) {
        const at = batch.events.findIndex(({ type }) => type === 'put');
        if (at < 0) continue;
        const event = batch.events[at]!;
        batch.events[at] = { ...event, version: event.version + 1 };
        return true;
      }
      return false;
    },
  },
};

/** Rewrites the watch events so that `other`'s revision appears to write `victim`'s key and value. */
function rewriteWatchEvents(run: PerfectRun, other: OperationRecord, victim: OperationRecord): boolean {
  const step = victim.steps[0]!;
  if (step.type !== 'put') return false;
  // A touch of unknown outcome would explain the repeated value.
  const unknownSteps = run.operations.flatMap(({ outcome, steps, elseSteps }) =>
    outcome === 'info' ? [...steps, ...elseSteps] : [],
  );
  if (unknownSteps.some((one) => one.type === 'touch' && one.key === step.key)) return false;
  let told = false;
  for (const { batches, start, end } of run.watchers) {
    for (const { events } of batches) {
      for (let at = 0; at < events.length; at++) {
        const event = events[at]!;
        if (event.revision !== other.revision) continue;
        if (start === '' && end === undefined) {
          events[at] = { ...event, key: step.key, value: step.value, version: 0, createRevision: 0 };
          told = true;
        } else events.splice(at--, 1);
      }
    }
  }
  return told;
}

for (const [name, { checks, make }] of Object.entries(ANOMALIES)) {
  test(`the history checkers reject a run in which ${name}`, () => {
    let made = 0;
    for (let seed = 1; seed <= 600 && made < 12; seed++) {
      const run = perfectRun(seed);
      if (!make(run, seeded(seed))) continue;
      made++;
      const violations = allViolations(run);
      assert.ok(
        violations.some(({ check }) => checks.includes(check)),
        `seed ${seed}: not refused; found ${JSON.stringify(violations)}`,
      );
    }
    assert.ok(made >= 3, `only ${made} runs had a place for it`);
  });
}

test.run();

/** Tests the watch checker on hand-written streams: gaps, resumption and termination. */

import * as assert from 'uvu/assert';
import { test } from '../../support/suite.ts';
import { EventHistory } from '../harness/events/event_history.ts';
import type { EventSeen, WatcherRecord } from '../harness/events/observations.ts';
import { checkWatches } from '../harness/guarantees/watch_check.ts';

type Batch = readonly [revision: number, ...events: (readonly [revision: number, key: string])[]];

function event(revision: number, key: string): EventSeen {
  return { revision, key, type: 'delete', value: '', createRevision: 0, version: 0 };
}

/** The actual events: deletes of `a` at revision 2, `a` and `b` at 3, `c` at 5, and `a` at 8. */
const ACTUAL_EVENTS = [event(2, 'a'), event(3, 'a'), event(3, 'b'), event(5, 'c'), event(8, 'a')];

function watcher(batches: readonly Batch[], changes: Partial<WatcherRecord> = {}): WatcherRecord {
  return {
    name: 'w',
    start: 'a',
    end: 'c',
    fromRevision: 2,
    openedMs: 0,
    seenRevision: 0,
    batches: batches.map(([revision, ...events]) => ({
      atMs: 100 * revision,
      revision,
      events: events.map(([at, key]) => event(at, key)),
    })),
    ended: undefined,
    ...changes,
  };
}

function violationsOf(one: WatcherRecord, mustReach = 0, allowedErrors: readonly string[] = []): string[] {
  const settled = { fromRevision: 2, toRevision: 8, events: ACTUAL_EVENTS };
  const history = new EventHistory({ operations: [], watchers: [one], settled });
  return checkWatches([one], history, { mustReach, allowedErrors }).map(({ message }) => message);
}

const ALL_BATCHES: readonly Batch[] = [
  [2, [2, 'a']],
  [3, [3, 'a'], [3, 'b']],
  [8, [8, 'a']],
];

test('the watch checker accepts all events once and in order, with progress notifications', () => {
  assert.equal(violationsOf(watcher(ALL_BATCHES)), []);
  assert.equal(violationsOf(watcher([[3, [2, 'a'], [3, 'a'], [3, 'b']], [6], [8, [8, 'a']]])), []);
  assert.equal(violationsOf(watcher([[5]], { start: 'c', end: 'd', fromRevision: 6 })), []);
});

test('the watch checker rejects a missing event, even one skipped by a progress notification', () => {
  assert.match(
    violationsOf(
      watcher([
        [2, [2, 'a']],
        [8, [8, 'a']],
      ]),
    )[0] ?? '',
    /a at revision 3 is missing/,
  );
  assert.match(violationsOf(watcher([[2, [2, 'a']], [4]]))[0] ?? '', /at revision 3 is missing/);
  // Delivering only some events of a revision is a violation.
  assert.match(
    violationsOf(
      watcher([
        [2, [2, 'a']],
        [3, [3, 'b']],
      ]),
    )[0] ?? '',
    /a at revision 3 is missing/,
  );
});

test('the watch checker reports an undelivered event only when it was due', () => {
  const behind = watcher(ALL_BATCHES.slice(0, 2));
  assert.equal(violationsOf(behind), []);
  assert.match(violationsOf(behind, 8)[0] ?? '', /revision 8 has not arrived/);
  assert.equal(
    violationsOf({ ...behind, ended: { atMs: 9, how: 'cancelled', code: '', compactRevision: 0 } }, 8),
    [],
  );
});

test('the watch checker allows missing events when a watch is cancelled mid-batch', () => {
  const ended = { atMs: 9, how: 'cancelled', code: '', compactRevision: 0 } as const;
  assert.equal(
    violationsOf(
      watcher(
        [
          [2, [2, 'a']],
          [3, [3, 'a']],
        ],
        { ended },
      ),
    ),
    [],
  );
});

test('the watch checker checks only the delivered batches of a cancelled watch', () => {
  const ended = { atMs: 9, how: 'cancelled', code: '', compactRevision: 0 } as const;
  const left = watcher(
    [
      [2, [2, 'a']],
      [5, [3, 'a']],
    ],
    { ended },
  );
  const [first, second] = left.batches;
  assert.equal(violationsOf(left), []);
  assert.match(
    violationsOf({ ...left, batches: [first!, { ...second!, size: 1 }] })[0] ?? '',
    /b at revision 3 is missing/,
  );
});

test('the watch checker rejects a split, stale or duplicated revision', () => {
  assert.match(
    violationsOf(
      watcher([
        [2, [2, 'a']],
        [3, [3, 'a']],
        [3, [3, 'b']],
      ]),
    )[0] ?? '',
    /given revision 3 after 3/,
  );
  assert.match(
    violationsOf(watcher([...ALL_BATCHES, [3, [3, 'a'], [3, 'b']]]))[0] ?? '',
    /given revision 3 after 8/,
  );
  assert.match(violationsOf(watcher([[2, [2, 'a'], [2, 'a']]]))[0] ?? '', /a twice at revision 2/);
  assert.match(
    violationsOf(watcher([[3, [3, 'a'], [3, 'b'], [2, 'a']]]))[0] ?? '',
    /revision 2 after one of 3/,
  );
  assert.match(
    violationsOf(watcher([[2, [2, 'a']], [4], [5, [3, 'a'], [3, 'b']]]))[0] ?? '',
    /revision 3 after a batch of 4/,
  );
});

test('the watch checker rejects events beyond their batch, before the start or out of range', () => {
  assert.match(
    violationsOf(watcher([[2, [2, 'a'], [3, 'a'], [3, 'b']]])).join(),
    /revision 3 in a batch of 2/,
  );
  assert.match(violationsOf(watcher(ALL_BATCHES, { fromRevision: 3 })).join(), /revision 2, asked from 3 on/);
  assert.match(
    violationsOf(watcher([...ALL_BATCHES.slice(0, 2), [5, [5, 'c']]])).join(),
    /c is not in its range/,
  );
});

test('the watch checker expects a watch without a start revision to deliver only later events', () => {
  assert.equal(violationsOf(watcher([[3], [8, [8, 'a']]], { fromRevision: 0 })), []);
  assert.equal(violationsOf(watcher([[2], [3], [8, [8, 'a']]], { fromRevision: 0, seenRevision: 5 })), []);
  assert.match(
    violationsOf(watcher([[2], [8, [8, 'a']]], { fromRevision: 0 }))[0] ?? '',
    /revision 3 is missing/,
  );
});

test('the watch checker rejects a silent end, an unexpected error and a false COMPACTED', () => {
  const ended = (how: 'error' | 'silent', code: string, compactRevision: number) =>
    watcher(ALL_BATCHES.slice(0, 2), { ended: { atMs: 900, how, code, compactRevision } });
  assert.match(violationsOf(ended('silent', '', 0))[0] ?? '', /without an error/);
  assert.match(violationsOf(ended('error', 'UNAVAILABLE', 0))[0] ?? '', /ended with UNAVAILABLE/);
  assert.equal(violationsOf(ended('error', 'UNAVAILABLE', 0), 0, ['UNAVAILABLE']), []);
  assert.equal(violationsOf({ ...ended('error', 'UNAVAILABLE', 0), batches: [] }), []);
  assert.is(violationsOf({ ...ended('error', 'INTERNAL', 0), batches: [] }).length, 1);
  assert.equal(violationsOf(ended('error', 'COMPACTED', 4)), []);
  assert.match(
    violationsOf(ended('error', 'COMPACTED', 3))[0] ?? '',
    /needed revision 4 and was refused: compacted to 3/,
  );
  assert.match(violationsOf(ended('error', 'COMPACTED', 0))[0] ?? '', /no revision to resume from/);
});

test('the watch checker rejects a watch that skips compacted revisions instead of failing', () => {
  assert.match(violationsOf(watcher([[8, [8, 'a']]]))[0] ?? '', /a at revision 2 is missing/);
  assert.match(
    violationsOf(
      watcher([
        [2, [2, 'a']],
        [8, [8, 'a']],
      ]),
    ).join(),
    /a at revision 3 is missing.*b at revision 3 is missing/,
  );
  // A progress notification that skips the revision is also a violation.
  assert.match(violationsOf(watcher([[2, [2, 'a']], [7]])).join(), /b at revision 3 is missing/);
  const ended = { atMs: 900, how: 'error', code: 'COMPACTED', compactRevision: 6 } as const;
  assert.equal(violationsOf(watcher([[2, [2, 'a']]], { ended })), []);
});

test.run();

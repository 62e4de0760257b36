/** Tests each invariant with a hand-made violation and with a similar valid case. */

import * as assert from 'uvu/assert';
import type { StoredRecord } from '../../src/foundation/record.ts';
import type { Message } from '../../src/raft/types.ts';
import { MemoryDisk } from '../../src/storage/disk/memory_disk.ts';
import type { Engine } from '../../src/storage/engine/engine_port.ts';
import { RAFT_PREFIX } from '../../src/wire/peer_codec.ts';
import { encodeMessage } from '../../src/wire/raft_codec.ts';
import { test } from '../support/suite.ts';
import { checkQueues } from './harness/invariants/checks.ts';
import { CommittedLog } from './harness/invariants/committed_log.ts';
import { describeDamages, findDamage } from './harness/invariants/directory_check.ts';
import { Elections } from './harness/invariants/elections.ts';
import { AppliedState, compareStates } from './harness/invariants/equal_state.ts';
import {
  checkAcknowledgedRetained,
  checkCommit,
  MonotonicityCheck,
  parseFrameClaim,
  recordAcknowledgement,
} from './harness/invariants/raft_rules.ts';
import type { Report } from './harness/invariants/violation.ts';

function violationRecorder(): { report: Report; take(): string[] } {
  let seen: string[] = [];
  return {
    report: (invariant, node, message) => {
      assert.ok(message.length > 20, 'a message for people');
      seen.push(`${invariant} @${node ?? '-'}`);
    },
    take: () => {
      const taken = seen;
      seen = [];
      return taken;
    },
  };
}

test('the invariant checker detects two leaders in one term', () => {
  const { report, take } = violationRecorder();
  const elections = new Elections(report);
  elections.leads(1, 3);
  elections.leads(1, 3);
  elections.leads(2, 4);
  assert.equal(take(), []);
  assert.is(elections.leaderOf(4), 2);
  elections.leads(3, 4);
  assert.equal(take(), ['election safety @3']);
});

test('the invariant checker detects two votes in a term, or a vote in a past term', () => {
  const { report, take } = violationRecorder();
  const elections = new Elections(report);
  elections.voted(1, 2, 5);
  elections.voted(1, 2, 5);
  elections.voted(1, 3, 6);
  assert.equal(take(), []);
  elections.voted(1, 1, 6);
  assert.equal(take(), ['vote @1']);
  elections.voted(1, 1, 5);
  assert.equal(take(), ['vote @1']);
});

test('the invariant checker detects a term or vote that is lost across a restart', () => {
  const { report, take } = violationRecorder();
  const elections = new Elections(report);
  elections.voted(1, 2, 5);
  elections.opened(1, { term: 5, vote: 2, commit: 0 });
  elections.opened(1, { term: 6, vote: 0, commit: 0 });
  assert.equal(take(), []);
  elections.opened(1, { term: 5, vote: 2, commit: 0 });
  assert.equal(take(), ['term goes back @1']);
  elections.voted(2, 3, 7);
  elections.opened(2, { term: 7, vote: 0, commit: 0 });
  assert.equal(take(), ['vote is lost @2']);
  elections.entered(3, 9);
  elections.opened(3, { term: 8, vote: 0, commit: 0 });
  assert.equal(take(), ['term goes back @3']);
  elections.forget(3);
  elections.opened(3, { term: 1, vote: 0, commit: 0 });
  assert.equal(take(), []);
});

const logOf = (terms: readonly number[], first = 1) => ({
  firstIndex: () => first,
  lastIndex: () => terms.length,
  term: (index: number) => (index < first - 1 ? undefined : index === 0 ? 0 : terms[index - 1]),
});

function logWithThreeCommits(report: Report): CommittedLog {
  const log = new CommittedLog(report);
  log.decided(1, 1, 1, 0, 111, 1);
  log.decided(1, 2, 1, 0, 222, 1);
  log.decided(1, 3, 2, 0, 333, 2);
  return log;
}

test('the invariant checker detects different entries applied at the same index', () => {
  const { report, take } = violationRecorder();
  const log = logWithThreeCommits(report);
  log.decided(2, 3, 2, 0, 333, 2);
  assert.equal(take(), []);
  assert.is(log.lastIndex, 3);
  assert.is(log.termAt(3), 2);
  log.decided(2, 3, 3, 0, 333, 3);
  log.decided(2, 3, 2, 0, 334, 3);
  log.decided(2, 3, 2, 1, 333, 3);
  assert.equal(take(), Array(3).fill('state-machine safety @2'));
});

test('the invariant checker detects a leader that lacks an entry committed in an earlier term', () => {
  const { report, take } = violationRecorder();
  const log = logWithThreeCommits(report);
  log.leaderElected(2, 3, logOf([1, 1, 2, 3]));
  log.leaderElected(2, 3, logOf([1, 1, 2, 3], 3));
  // Entry 3 was committed in term 2, so the leader of term 2 need not have it when elected.
  log.leaderElected(2, 2, logOf([1, 1, 2]));
  assert.equal(take(), []);
  log.leaderElected(2, 3, logOf([1, 1]));
  log.leaderElected(2, 3, logOf([1, 1, 1, 3]));
  assert.equal(take(), Array(2).fill('leader completeness @2'));
});

test("the invariant checker detects a leader that directly commits an earlier term's entry", () => {
  const { report, take } = violationRecorder();
  checkCommit(1, 7, 3, 3, report);
  assert.equal(take(), []);
  checkCommit(1, 7, 2, 3, report);
  checkCommit(2, 8, undefined, 3, report);
  assert.equal(take(), ['commit rule @1', 'commit rule @2']);
});

test('the invariant checker detects acknowledged entries dropped within the same term', () => {
  const { report, take } = violationRecorder();
  const promised = { promisedIn: 0, promisedTo: 0 };
  checkAcknowledgedRetained(1, promised, 0, 2, report);
  recordAcknowledgement(promised, 2, 9);
  recordAcknowledgement(promised, 2, 5);
  checkAcknowledgedRetained(1, promised, 9, 2, report);
  checkAcknowledgedRetained(1, promised, 4, 3, report);
  assert.equal(take(), []);
  checkAcknowledgedRetained(1, promised, 8, 2, report);
  assert.equal(take(), ['acknowledged entries stay @1']);
  recordAcknowledgement(promised, 3, 6);
  checkAcknowledgedRetained(1, promised, 6, 3, report);
  assert.equal(take(), []);
});

test('the invariant checker detects log entries lost across a restart', () => {
  const { report, take } = violationRecorder();
  const log = logWithThreeCommits(report);
  log.opened(1, 3, 0, logOf([1, 1, 2]));
  log.opened(1, 2, 0, logOf([1, 1]));
  log.opened(1, 3, 3, logOf([], 4));
  assert.equal(take(), []);
  log.opened(1, 3, 0, logOf([1, 1]));
  log.opened(1, 3, 0, logOf([1, 1, 1]));
  assert.equal(take(), Array(2).fill('durability @1'));
});

test('the invariant checker detects different state at the same applied index', () => {
  const { report, take } = violationRecorder();
  const state = new AppliedState(report);
  const figures = { revision: 5, compactRevision: 1, timeMs: 100, sessions: 2 };
  state.at(1, 10, figures);
  state.sumAt(1, 10, 77);
  state.at(2, 10, figures);
  state.sumAt(2, 10, 77);
  state.sumAt(2, 11, 78);
  assert.equal(take(), []);
  state.at(3, 10, { ...figures, timeMs: 101 });
  state.sumAt(3, 10, 78);
  assert.equal(take(), Array(2).fill('equal state at an equal index @3'));
});

test('the invariant checker detects indexes that decrease, or an apply before the commit', () => {
  const { report, take } = violationRecorder();
  const now = { term: 2, commitIndex: 5, appliedIndex: 5, revision: 4, compactRevision: 1 };
  for (const name of ['term', 'commitIndex', 'appliedIndex', 'revision', 'compactRevision'] as const) {
    const life = new MonotonicityCheck(1, report);
    life.observe(now);
    life.observe({ ...now, term: 3, commitIndex: 6 });
    assert.equal(take(), []);
    life.observe({ ...now, term: 3, commitIndex: 6, appliedIndex: 5, [name]: now[name] - 1 });
    assert.ok(take().includes('progress @1'), name);
  }
  new MonotonicityCheck(1, report).observe({ ...now, appliedIndex: 6 });
  assert.equal(take(), ['applied before it was decided @1']);
});

test('the invariant checker detects a queue that exceeds its limit', () => {
  const { report, take } = violationRecorder();
  checkQueues(2, [{ name: 'pending writes', bytes: 10, maxBytes: 10 }], report);
  assert.equal(take(), []);
  checkQueues(
    2,
    [
      { name: 'pending writes', bytes: 11, maxBytes: 10 },
      { name: 'frames', bytes: -1, maxBytes: 10 },
    ],
    report,
  );
  assert.equal(take(), Array(2).fill('bounded queues @2'));
});

test('the invariant checker extracts votes and acknowledgements from Raft frames', () => {
  const base = { from: 2, to: 3, term: 9 };
  const promised = (message: Message) =>
    parseFrameClaim(new Uint8Array(Buffer.concat([RAFT_PREFIX, ...encodeMessage(message)])));
  assert.equal(promised({ ...base, type: 'voteRequest', lastIndex: 1, lastTerm: 1, transfer: false }), {
    type: 'vote',
    from: 2,
    to: 2,
    term: 9,
  });
  assert.equal(promised({ ...base, type: 'voteResponse', granted: true }), {
    type: 'vote',
    from: 2,
    to: 3,
    term: 9,
  });
  assert.is(promised({ ...base, type: 'voteResponse', granted: false }), undefined);
  assert.is(promised({ ...base, type: 'preVoteResponse', granted: true }), undefined);
  const answer = { ...base, type: 'appendResponse', index: 400, hintIndex: 0, hintTerm: 0 } as const;
  assert.equal(promised({ ...answer, rejected: false }), { type: 'holds', from: 2, term: 9, index: 400 });
  assert.is(promised({ ...answer, rejected: true }), undefined);
  assert.equal(
    promised({ ...base, type: 'appendRequest', prevIndex: 1, prevTerm: 1, commit: 1, entries: [] }),
    {
      type: 'leads',
      from: 2,
      term: 9,
    },
  );
  assert.equal(promised({ ...base, type: 'heartbeatRequest', commit: 1, readRound: 0 }), {
    type: 'leads',
    from: 2,
    term: 9,
  });
  assert.is(parseFrameClaim(Uint8Array.of(1, 2, 3)), undefined);
});

const record = (key: string, modRevision: number): StoredRecord => ({
  key: new TextEncoder().encode(key),
  value: new TextEncoder().encode(`value of ${key}`),
  modRevision,
  createRevision: modRevision,
  version: 1,
  subRevision: 0,
  flags: 0,
  lease: 0n,
  expiresAtMs: 0,
});

/** Returns an engine whose scans yield one record per page, asynchronously if `late` is set. */
function engineOf(records: readonly StoredRecord[], late: boolean): Engine {
  const scan = ({ start }: { start: Uint8Array }) => {
    const rest = records.filter(({ key }) => Buffer.compare(key, start) >= 0);
    const page = { records: rest.slice(0, 1), more: rest.length > 1 };
    return late ? Promise.resolve(page) : page;
  };
  return { scan } as unknown as Engine;
}

test('the invariant checker detects replicas that differ in one record', async () => {
  const { report, take } = violationRecorder();
  const rows = [record('a', 1), record('b', 2), record('c', 3)];
  const first = { id: 1, engine: engineOf(rows, false) };
  await compareStates([first, { id: 2, engine: engineOf([...rows], true) }], 3, report);
  assert.equal(take(), []);
  const others = [rows.slice(0, 2), [rows[0]!, record('b', 3), rows[2]!], [...rows, record('d', 4)], []];
  for (const [i, other] of others.entries())
    await compareStates([first, { id: 2 + i, engine: engineOf(other, i % 2 === 0) }], 3, report);
  assert.equal(
    take(),
    [2, 3, 4, 5].map((id) => `equal state at an equal index @${id}`),
  );
});

test("the simulator's disk check reports a corrupt data directory, and accepts a missing one", async () => {
  const disk = new MemoryDisk();
  assert.equal(await findDamage(disk, 'nowhere'), []);
  await disk.makeDirectory('node-1/log');
  assert.equal(await findDamage(disk, 'node-1'), []);
  const file = await disk.open('node-1/log/0000000000000001-00000000.log', 'create');
  await file.write([new Uint8Array(10)], 0);
  const damages = await findDamage(disk, 'node-1');
  assert.is(damages.length, 1);
  assert.match(describeDamages(damages), /node-1: /);
  assert.match(describeDamages(Array(5).fill(damages[0])), /and 2 more/);
});

test.run();

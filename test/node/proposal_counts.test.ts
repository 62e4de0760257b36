/** Tests proposal metrics: each failure counts once, and a settled proposal no longer counts as pending. */
import * as assert from 'uvu/assert';
import { KvError } from '../../src/foundation/errors.ts';
import { BoundedWarnings, silentLogger } from '../../src/foundation/observability/logger.ts';
import { realPorts } from '../../src/foundation/real_ports.ts';
import { parseConfig } from '../../src/foundation/settings/config.ts';
import { Proposals, SlowWrites } from '../../src/node/replication/proposals.ts';
import { ENTRY_COMMAND } from '../../src/raft/types.ts';
import { test } from '../support/suite.ts';

const counts = ({ pendingCount, committed, failed }: Proposals): number[] => [
  pendingCount,
  committed,
  failed,
];

const ROOMY_LOG = {
  isFull: false,
  timeoutError: () => new KvError('NO_SPACE', 'full'),
  hasSpace: () => true,
  stopsWrites: () => false,
  spaceError: (message: string) => new KvError('NO_SPACE', message),
};

test('counts proposals as pending until they are committed, rejected or timed out', async () => {
  let index = 1;
  const writes = new Proposals({
    maxEntryBytes: 1_000,
    maxPendingBytes: 1_000,
    limits: parseConfig({}).limits,
    raft: { propose: () => ({ ok: true, term: 1, index: index++ }) },
    logRoom: ROOMY_LOG,
    clock: { monotonicMs: () => 0, wallMs: () => 0 },
    slowWrites: new SlowWrites(0, new BoundedWarnings(silentLogger, realPorts().clock)),
  });
  const ends: Promise<string>[] = [];
  const write = (bytes: number, deadlineMs: number): void => {
    const result = writes.add(new Uint8Array(bytes), deadlineMs);
    ends.push(
      result.then(
        () => 'done',
        () => 'failed',
      ),
    );
  };
  write(100, 50);
  write(100, 500);
  assert.equal(counts(writes), [2, 0, 0]);
  writes.flush(0);
  assert.equal(counts(writes), [2, 0, 0], 'in the log, and not committed yet');
  write(900, 500);
  assert.equal(counts(writes), [2, 0, 1], 'too much waits already');
  for (const nowMs of [60, 70, 80]) writes.sweep(nowMs);
  assert.equal(counts(writes), [1, 0, 2], 'one was late, however often that is looked at');
  write(100, 60);
  writes.sweep(80);
  assert.equal(counts(writes), [1, 0, 3], 'late before it was proposed');
  const done = { type: 'done', revision: 1 } as const;
  writes.resolveApplied(1, [done, done]);
  assert.equal(counts(writes), [0, 2, 3]);
  write(100, 500);
  writes.close();
  assert.equal(counts(writes), [0, 2, 4]);
  assert.equal(await Promise.all(ends), ['failed', 'done', 'failed', 'failed', 'failed']);
});

test('times a write from its own call when the queue before it was rejected', async () => {
  let nowMs = 1;
  const warnings: string[] = [];
  const logger = { ...silentLogger, warn: (message: string) => void warnings.push(message) };
  const writes = new Proposals({
    maxEntryBytes: 1_000,
    maxPendingBytes: 1_000,
    limits: parseConfig({}).limits,
    raft: { propose: () => ({ ok: true, term: 1, index: 1 }) },
    logRoom: ROOMY_LOG,
    clock: { monotonicMs: () => nowMs, wallMs: () => 0 },
    slowWrites: new SlowWrites(1_000, new BoundedWarnings(logger, realPorts().clock)),
  });
  const rejected = writes.add(new Uint8Array(1), Infinity).catch(() => 'rejected');
  writes.rejectQueued(new KvError('NO_LEADER', 'stepped down'));
  nowMs = 60_000;
  const written = writes.add(new Uint8Array(1), Infinity);
  writes.flush(0);
  writes.resolveApplied(1, [{ type: 'done', revision: 1 }]);
  await written;
  assert.equal([await rejected, warnings], ['rejected', []]);
});

test('answers half of a large batch a turn later if syncs are short, and keeps the order', async () => {
  let [index, nowMs] = [0, 1];
  const later: (() => void)[] = [];
  const writes = new Proposals({
    maxEntryBytes: 1_000,
    maxPendingBytes: 1_000,
    limits: parseConfig({}).limits,
    raft: { propose: () => ({ ok: true, term: 1, index: ++index }) },
    logRoom: {
      isFull: false,
      timeoutError: () => new KvError('NO_SPACE', 'full'),
      hasSpace: () => true,
      stopsWrites: () => false,
      spaceError: (text) => new KvError('NO_SPACE', text),
    },
    clock: { monotonicMs: () => nowMs, wallMs: () => 0 },
    slowWrites: new SlowWrites(0, new BoundedWarnings(silentLogger, realPorts().clock)),
    timers: { afterIo: (run) => void later.push(run) },
  });
  const answers: number[] = [];
  let sent = 0;
  const unanswered = (): Promise<number> => Promise.resolve().then(() => sent - answers.length);
  const batch = (count: number, workMs: number, syncMs: number): Promise<number> => {
    const results = Array.from({ length: count }, () => ({ type: 'done', revision: sent++ }) as const);
    for (const { revision } of results)
      void writes
        .add(new Uint8Array(1), 1e9)
        .then((result) => answers.push(result.revision === revision ? revision : -1));
    nowMs += workMs;
    writes.flush(0);
    nowMs += syncMs;
    writes.noteCommitted([{ index, term: 1, kind: ENTRY_COMMAND, data: new Uint8Array(0) }]);
    writes.resolveApplied(index, results);
    return unanswered();
  };
  assert.equal([await batch(10, 5, 1), await batch(10, 5, 1), await batch(100, 5, 9)], [0, 0, 0]);
  for (const release of [() => later.pop()!(), () => batch(1, 5, 1), () => writes.close()]) {
    assert.is(await batch(100, 5, 1), 50);
    await release();
    assert.is(await unanswered(), 0);
  }
  assert.equal(answers, [...answers.keys()]);
});

test.run();

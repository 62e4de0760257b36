/** Tests proposal metrics: each failure counts once, and a settled proposal no longer counts as pending. */
import * as assert from 'uvu/assert';
import { KvError } from '../../src/foundation/errors.ts';
import { BoundedWarnings, silentLogger } from '../../src/foundation/observability/logger.ts';
import { realPorts } from '../../src/foundation/real_ports.ts';
import { parseConfig } from '../../src/foundation/settings/config.ts';
import { Proposals, SlowWrites } from '../../src/node/replication/proposals.ts';
import { test } from '../suite.ts';

const counts = ({ pendingCount, committed, failed }: Proposals): number[] => [
  pendingCount,
  committed,
  failed,
];

test('counts proposals as pending until they are committed, rejected or timed out', async () => {
  let index = 1;
  const writes = new Proposals({
    maxEntryBytes: 1_000,
    maxPendingBytes: 1_000,
    limits: parseConfig({}).limits,
    raft: { propose: () => ({ ok: true, term: 1, index: index++ }) },
    health: {
      hasSpace: () => true,
      isStalled: () => false,
      spaceError: (message) => new KvError('NO_SPACE', message),
    },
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

test.run();

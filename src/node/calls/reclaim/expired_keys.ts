/**
 * Waits until the leader has deleted the keys and leases that expired before a reclaim began.
 *
 * For example, a secret's TTL ends just before the user runs `kvorum reclaim`. Until the leader logs its
 * deletion, the secret is live data, which the reclaim would keep on disk.
 *
 * The wait reads only this node's replicated state, so it works on a follower, and under a leader of any
 * release.
 */

import { KvError } from '../../../foundation/errors.ts';
import type { KeyRange, StoredRecord } from '../../../foundation/record.ts';
import { allExpiryRows, dueKeysRange } from '../../../kv/expiry.ts';
import type { Uses } from '../../replication/replicator.ts';
import { readLatest } from '../reads/latest_read.ts';
import { waitUpTo } from './reclaim_job.ts';

/**
 * How long a reclaim waits for the leader to delete the next expired key or lease. An election timeout is
 * added, because a new leader gives lease owners that long to renew.
 */
const PATIENCE_MS = 30_000;
const PAGE_BYTES = 1024 * 1024;

type Host = Uses<
  | 'applier'
  | 'engine'
  | 'log'
  | 'pendingInstall'
  | 'raft'
  | 'snapshots'
  | 'stateMachine'
  | 'storage'
  | 'waiters'
>;

/** Whether any lease, or any key with a TTL, exists. */
export async function canExpire(replicator: Host): Promise<boolean> {
  return (
    replicator.stateMachine.leases.size > 0 || (await firstRow(replicator, allExpiryRows())) !== undefined
  );
}

async function firstRow(replicator: Host, rows: KeyRange): Promise<StoredRecord | undefined> {
  const page = await readLatest(replicator, (revision) =>
    replicator.engine.scan({
      ...rows,
      revision,
      reverse: false,
      limit: 1,
      maxBytes: PAGE_BYTES,
      keysOnly: true,
    }),
  );
  return page.records[0];
}

/**
 * Resolves when no key or lease is left that expired by `dueMs`.
 * @param dueMs A time on the store clock. It must not be later than the last entry that this node has
 * applied, so that no future write can add a key that expires before `dueMs`.
 * @throws KvError TIMEOUT
 */
export async function awaitExpiry(replicator: Host, dueMs: number): Promise<void> {
  const { stateMachine, applier, clock, electionTimeoutMs } = replicator;
  const { end, start: first } = dueKeysRange(dueMs);
  let start = first;
  let last = { position: '', atMs: 0 };
  for (;;) {
    const { appliedIndex } = applier;
    const [lease] = stateMachine.leases.due(dueMs, 1);
    const row = await firstRow(replicator, { start, end });
    if (row === undefined && lease === undefined) return;
    // `row` is the first entry left in the index of expiry times. Start the next scan there, so that it does
    // not pass again over the tombstones of the entries that are already deleted.
    if (row !== undefined) start = new Uint8Array(row.key);
    const position = `${lease?.id} ${row?.key}`;
    const atMs = clock.monotonicMs();
    if (position !== last.position) last = { position, atMs };
    const leftMs = last.atMs + PATIENCE_MS + electionTimeoutMs - atMs;
    if (leftMs <= 0)
      throw new KvError(
        'TIMEOUT',
        'cannot reclaim space while the leader does not delete the expired keys: see its log, and try again',
      );
    await waitUpTo(replicator, leftMs, () => applier.appliedIndex !== appliedIndex);
  }
}

/**
 * Waits until the leader has deleted the keys and leases that expired before a reclaim began. Until then
 * they are live data, which a reclaim keeps.
 *
 * It reads only this node's replicated state, so it works on a follower, and under a leader of any release.
 */

import { KvError } from '../../../foundation/errors.ts';
import type { KeyRange, StoredRecord } from '../../../foundation/record.ts';
import { allExpiryRows, dueKeysRange } from '../../../kv/expiry.ts';
import type { Uses } from '../../replication/replicator.ts';
import { readLatest } from '../reads/latest_read.ts';
import { waitUpTo } from './reclaim_job.ts';

/** The longest wait for the next deletion, beyond the time that a new leader gives the owners of leases. */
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
 * @param dueMs A store time that this node has applied, so that no later write can expire before it.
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
    // The next scan skips the rows that are deleted by now.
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

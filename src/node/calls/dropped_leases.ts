/**
 * Warns when a put with `keepTtl` detaches a key from its lease.
 *
 * After `put('k', 'a', { lease })`, `put('k', 'b', { keepTtl: true })` looks as if the key would still end
 * with the lease. But `keepTtl` keeps only an expiry time, so the key now lives forever. The client cannot
 * see this without reading the key first, so the node that applies the put reports it.
 *
 * Invariant: only the leader warns, and only about entries of its own term, so a log replay repeats no
 * warning.
 */
import { type Logger, weighty } from '../../foundation/observability/logger.ts';
import type { KeyWriter } from '../../kv/key_writer.ts';
import type { Uses } from '../replication/replicator.ts';

/** Makes the leader warn when a put with `keepTtl` detaches a key from its lease, at most once per start. */
export function warnOfDroppedLeases(
  writer: Pick<KeyWriter, 'onLeaseDropped'>,
  { raft, applier }: Uses<'raft' | 'applier'>,
  logger: Logger,
): void {
  writer.onLeaseDropped = (lease) => {
    if (raft.role !== 'leader' || applier.appliedTerm !== raft.term) return;
    writer.onLeaseDropped = undefined;
    const fields = { lease: lease.toString(16), correctWith: 'pass the lease too' };
    logger.warn(
      'a put with keepTtl has detached a key from its lease',
      weighty('KVORUM_LEASE_DROPPED', fields),
    );
  };
}

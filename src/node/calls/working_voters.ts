/**
 * Checks on the leader which voters are working, before a membership change or a leadership transfer that
 * depends on them (membership.ts).
 *
 * For example, node 3 of three is down, and an operator removes node 2 by mistake. The remaining voters 1 and
 * 3 would have no quorum, so the removal must be rejected.
 *
 * A configuration takes effect as soon as it is appended to the log. If it has no working majority, the
 * cluster stops and cannot undo the change. The leader therefore sends fresh heartbeats and waits for the
 * responses. Earlier contact is no proof: a member may have failed since, and right after an election or a
 * restart the leader has not yet heard from healthy members.
 */

import { KvError } from '../../foundation/errors.ts';
import { backoffMs } from '../../foundation/pacing/backoff.ts';
import { sleep } from '../../foundation/pacing/sleep.ts';
import type { NodeId } from '../../raft/types.ts';
import type { Uses } from '../replication/replicator.ts';

/**
 * The leader waits for the voters' responses for at most this share of the call's remaining time. The caller
 * then gets an error that names the silent voters, instead of a plain timeout.
 */
const TIME_SHARE = 0.75;
const MAX_POLL_MS = 50;

type Host = Uses<'raft' | 'readyLoop'>;

/** A set of voters without a working majority, and which of them are at fault. */
interface Shortfall {
  readonly voters: readonly NodeId[];
  readonly silent: readonly NodeId[];
  /** The voters that answer heartbeats, but have not stored enough of the leader's log. */
  readonly lagging: readonly NodeId[];
}

/**
 * Waits until a majority of each set of voters has answered a heartbeat and stored the log up to `index`.
 * Returns undefined on success. If a set still has no such majority shortly before the deadline, returns that
 * set and its silent and lagging voters.
 * @throws KvError NOT_LEADER, UNAVAILABLE
 */
export async function awaitMajorities(
  replicator: Host,
  sets: readonly (readonly NodeId[])[],
  index: number,
  deadlineMs: number,
): Promise<Shortfall | undefined> {
  const { raft, readyLoop, clock } = replicator;
  const { term } = raft;
  const startMs = clock.monotonicMs();
  const limitMs = (deadlineMs - startMs) * TIME_SHARE;
  const hasResponded = raft.pollFollowers();
  readyLoop.schedule();
  for (let polls = 0; ; polls++) {
    replicator.checkOpen();
    if (raft.role !== 'leader' || raft.term !== term)
      throw new KvError('NOT_LEADER', 'this node is not the leader');
    const { progress } = raft.status();
    const lags = (id: NodeId): boolean => progress.some((peer) => peer.id === id && peer.match < index);
    const shortfall = sets
      .map((voters) => ({
        voters,
        silent: voters.filter((id) => id !== raft.id && !hasResponded(id)),
        lagging: voters.filter((id) => hasResponded(id) && lags(id)),
      }))
      .find(({ voters, silent, lagging }) => silent.length + lagging.length >= voters.length / 2);
    if (shortfall === undefined) return undefined;
    if (clock.monotonicMs() - startMs >= limitMs) return shortfall;
    await sleep(replicator, backoffMs(1, MAX_POLL_MS, polls));
  }
}

export function describeShortfall({ silent, lagging }: Shortfall): string {
  const problems: string[] = [];
  if (silent.length > 0) problems.push(`node ${silent.join(', ')} does not respond`);
  if (lagging.length > 0) problems.push(`node ${lagging.join(', ')} has not caught up`);
  return problems.join(', and ');
}

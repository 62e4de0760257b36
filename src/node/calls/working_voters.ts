/**
 * Checks on the leader which voters are working, before a membership change or a leadership transfer that
 * depends on them (membership.ts).
 *
 * For example, node 3 of three is down, and an operator removes node 2 by mistake. The remaining voters 1 and
 * 3 would have no quorum, so the removal must be rejected.
 *
 * A configuration takes effect when it is appended, so one without a working majority stops the cluster and
 * cannot be undone. The leader therefore sends heartbeats and waits for the responses. Relying on earlier
 * contact would count a member that has just failed, and would miss one right after an election or a restart.
 */
import { backoffMs } from '../../foundation/backoff.ts';
import { KvError } from '../../foundation/errors.ts';
import { sleep } from '../../foundation/sleep.ts';
import type { NodeId } from '../../raft/types.ts';
import type { Uses } from '../replication/replicator.ts';

/** The share of a call's time that the check may use, so that a refusal arrives before the timeout. */
const TIME_SHARE = 0.75;
const MAX_POLL_MS = 50;

type Host = Uses<'raft' | 'readyLoop'>;

/** A set of voters without a working majority, and which of them are at fault. */
export interface Shortfall {
  readonly voters: readonly NodeId[];
  readonly silent: readonly NodeId[];
  /** These respond, but lack entries. */
  readonly lagging: readonly NodeId[];
}

/**
 * Waits until a majority of each set of voters has answered a heartbeat and stored the log up to `index`.
 * Returns undefined then, or else, shortly before the deadline, the first set without such a majority.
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

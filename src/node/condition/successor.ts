/**
 * Ranks the other voters as candidates for the next leader. A leader needs that whenever it gives up its
 * leadership: because it stops, is corrupt, has a full disk, is slow, or a voter has a higher priority.
 *
 * For example, `successors(facts)` puts a healthy, caught-up voter before one with a full disk, even if the
 * second has the higher priority.
 */
import { isHealthy } from '../../service/condition.ts';
import type { Facts, PeerFacts } from './facts.ts';

/** A peer that lacks at most this many entries counts as caught up, as when Raft promotes a learner. */
const MAX_LAG_ENTRIES = 1_024;

/**
 * How fit a voter is to lead next, best first. A `ready` voter is healthy and could take over without delay.
 * An `unknown` one has not reported its status.
 */
const FITNESS = ['ready', 'healthy', 'unknown', 'troubled'] as const;

export interface Successor extends PeerFacts {
  readonly fitness: (typeof FITNESS)[number];
}

/** Whether a peer is close enough to the end of the leader's log not to delay commits. */
export const isCaughtUp = ({ lastIndex }: Facts, { match, state }: PeerFacts): boolean =>
  state === 'replicate' && lastIndex - match <= MAX_LAG_ENTRIES;

function fitnessOf(facts: Facts, peer: PeerFacts): Successor['fitness'] {
  const { report } = peer;
  if (report === undefined) return 'unknown';
  if (!isHealthy(report.condition)) return 'troubled';
  const hasApplied = report.commitIndex - report.appliedIndex <= MAX_LAG_ENTRIES;
  return peer.isActive && isCaughtUp(facts, peer) && hasApplied ? 'ready' : 'healthy';
}

/** Returns the other voters by fitness, then by priority, and then by the length of their logs. */
export function successors(facts: Facts): Successor[] {
  return facts.peers
    .filter(({ id }) => facts.configuration.voters.includes(id))
    .map((peer) => ({ ...peer, fitness: fitnessOf(facts, peer) }))
    .sort(
      (a, b) =>
        FITNESS.indexOf(a.fitness) - FITNESS.indexOf(b.fitness) ||
        (b.report?.priority ?? 0) - (a.report?.priority ?? 0) ||
        b.match - a.match,
    );
}

/**
 * Ranks the other voters as candidates for the next leader. A leader needs that whenever it gives up its
 * leadership: because it stops, is corrupt, has a full disk, is slow, or a voter has a higher priority.
 *
 * For example, `successors(facts)` puts a healthy, caught-up voter before one with a full disk, even if the
 * second has the higher priority.
 */
import { isCaughtUp } from '../../raft/state/progress.ts';
import { isHealthy } from '../../service/condition.ts';
import type { Facts, PeerFacts } from './facts.ts';

/**
 * How fit a voter is to lead next, best first. A `ready` voter is healthy and could take over without delay.
 * An `unknown` one has not reported its status.
 */
const FITNESS = ['ready', 'healthy', 'unknown', 'troubled'] as const;

interface Successor extends PeerFacts {
  readonly fitness: (typeof FITNESS)[number];
}

export const followsClosely = ({ lastIndex }: Facts, { match, state }: PeerFacts): boolean =>
  state === 'replicate' && isCaughtUp(match, lastIndex);

function fitnessOf(facts: Facts, peer: PeerFacts): Successor['fitness'] {
  const { report } = peer;
  if (report === undefined) return 'unknown';
  if (!isHealthy(report.condition)) return 'troubled';
  const hasApplied = isCaughtUp(report.appliedIndex, report.commitIndex);
  return peer.isActive && followsClosely(facts, peer) && hasApplied ? 'ready' : 'healthy';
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

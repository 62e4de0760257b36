/**
 * Counts in the background for the leader's metrics.
 *
 * Invariants:
 * - A scrape gets the result of the last count, and starts the next. An unscraped node counts nothing.
 * - Counting takes at most a tenth of the time.
 */
import type { Logger } from '../../foundation/observability/logger.ts';
import type { Ports } from '../../foundation/ports.ts';
import type { KvorumNode } from '../../node/node.ts';

const PAUSE_FACTOR = 9;

/**
 * Returns the function that a scrape calls. Its result is undefined on a follower, and after a failed count.
 * @param count Gets the result of the count before.
 */
export function leaderCount<T>(
  subject: string,
  {
    node,
    ports: { clock },
    logger,
  }: { readonly node: KvorumNode; readonly ports: Ports; readonly logger: Logger },
  count: (last: T | undefined) => Promise<T>,
): () => T | undefined {
  const { replication } = node.parts;
  let last: T | undefined;
  let nextCountMs = 0;
  const countAgain = async (): Promise<void> => {
    const startMs = clock.monotonicMs();
    nextCountMs = Number.POSITIVE_INFINITY;
    last = await count(last).catch((error: unknown) => {
      if (!replication.health.facts.isStopping) logger.warn(`the ${subject} could not be counted`, { error });
      return undefined;
    });
    nextCountMs = clock.monotonicMs() + PAUSE_FACTOR * (clock.monotonicMs() - startMs);
  };
  return () => {
    if (replication.raft.role !== 'leader') last = undefined;
    else if (clock.monotonicMs() >= nextCountMs) void countAgain();
    return last;
  };
}

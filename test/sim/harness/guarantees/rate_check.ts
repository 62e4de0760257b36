/**
 * Checks that the committed claims of a queue keep its rates, whichever nodes have made them. It derives the
 * windows from the claims' times, and never reads the counts that the queue keeps.
 *
 * It needs no tolerance, because a simulated leader decides on a claim and stamps it within one event.
 */
import type { Rate } from '../../../../src/layers/queue.ts';
import { type Violation, Violations } from '../events/observations.ts';
import type { CommittedClaim } from './group_check.ts';

export interface RateVerdict {
  readonly violations: readonly Violation[];
  /** How many windows have reached their limit. Only those test a rate. */
  readonly fullWindows: number;
}

export function checkRates(
  claims: readonly CommittedClaim[],
  rules: { readonly rate?: Rate | undefined; readonly groupRate?: Rate | undefined },
): RateVerdict {
  const found = new Violations('rates');
  let fullWindows = 0;
  const check = (subject: string, own: readonly CommittedClaim[], { limit, windowMs }: Rate): void => {
    let [sinceMs, used] = [Number.NEGATIVE_INFINITY, 0];
    for (const { atMs, revision } of own) {
      if (atMs >= sinceMs + windowMs) [sinceMs, used] = [atMs, 0];
      if (++used === limit) fullWindows++;
      if (used > limit)
        found.add(
          `${subject} has ${used} claims in ${atMs - sinceMs} ms, and allows ${limit} in ${windowMs} ms`,
          {
            revision,
          },
        );
    }
  };
  if (rules.rate !== undefined) check('the queue', claims, rules.rate);
  if (rules.groupRate !== undefined)
    for (const [name, own] of Map.groupBy(claims, ({ group }) => group))
      if (name !== undefined) check(`group ${name}`, own, rules.groupRate);
  return { violations: found.list, fullWindows };
}

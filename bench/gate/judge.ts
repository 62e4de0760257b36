/** Decides whether a version costs more than its reference. */
import { z } from 'zod';
import { CACHE, COUNTS, type Count, type Counts, WRITTEN } from './protocol.ts';

/** Repeated runs differ by up to half of this. */
const TOLERANCE = 1.05;
/** So that a count near zero, such as the syncs of a get, does not fail by one stray call. */
const SLACK: Counts = { instructions: 0, heapBytes: 8, writes: 0.02, reads: 0.02, syncs: 0.01, clocks: 0.05 };
/** Leaves room for the different splits and merges of extents, but not for a search among them. */
const FRAGMENTED_TOLERANCE = 1.25;

/** The content of reference.json. */
export const referenceSchema = z.strictObject({
  /** A hash, or the last release in test/releases/kept. */
  commit: z.string().regex(/^([0-9a-f]{8,40}|\d+\.\d+\.\d+)$/),
  /** Costs beyond the commit's: `ratio` times its count is allowed. */
  accepted: z.array(
    z.strictObject({
      case: z.string(),
      count: z.enum([...COUNTS, WRITTEN.count]),
      ratio: z.number().gt(1),
      reason: z.string().min(1),
    }),
  ),
});
export type AcceptedCost = z.infer<typeof referenceSchema>['accepted'][number];

export type Cases = ReadonlyMap<string, Counts>;

export interface Loss {
  readonly case: string;
  readonly count: Count | typeof WRITTEN.count;
  readonly ratio: number;
}

function allowedRatio(name: string, count: Loss['count'], accepted: readonly AcceptedCost[]): number {
  return TOLERANCE * (accepted.findLast((cost) => cost.case === name && cost.count === count)?.ratio ?? 1);
}

/** Compares the bytes that two versions write for each byte put. */
export function findWrittenLosses(
  before: number,
  now: number,
  accepted: readonly AcceptedCost[] = [],
): Loss[] {
  if (now <= before * allowedRatio(WRITTEN.case, WRITTEN.count, accepted)) return [];
  return [{ case: WRITTEN.case, count: WRITTEN.count, ratio: now / before }];
}

/**
 * Compares a fragmented cache with a whole one of the same version, so that a reference with the same fault
 * cannot excuse it. Fails if a case is missing.
 */
export function judgeFragmentation(cases: Cases): { instructions: number; ratio: number; passes: boolean } {
  const instructionsOf = (name: string): number => cases.get(name)?.instructions ?? Number.NaN;
  const instructions = instructionsOf(CACHE.fragmented);
  const ratio = instructions / instructionsOf(CACHE.whole);
  return { instructions, ratio, passes: ratio <= FRAGMENTED_TOLERANCE };
}

/** @throws Error if `now` lacks a case */
export function findLosses(before: Cases, now: Cases, accepted: readonly AcceptedCost[] = []): Loss[] {
  return [...before].flatMap(([name, old]) => {
    const counts = now.get(name);
    if (counts === undefined) throw new Error(`the case "${name}" was not counted`);
    return COUNTS.flatMap((count): Loss[] => {
      if (counts[count] <= old[count] * allowedRatio(name, count, accepted) + SLACK[count]) return [];
      return [{ case: name, count, ratio: counts[count] / old[count] }];
    });
  });
}

/** Takes each count from the run in which it is lower. */
export function lowerOf(a: Counts, b: Counts | undefined): Counts {
  const lower = { ...a };
  for (const count of COUNTS) lower[count] = Math.min(a[count], b?.[count] ?? a[count]);
  return lower;
}

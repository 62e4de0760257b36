/**
 * Settings for membership: bootstrapping, replacing dead members, and leader priority. For a replacement,
 * the leader's settings apply.
 */
import * as z from 'zod';

const MINUTE = 60_000;
const DAY = 24 * 60 * MINUTE;
/** The minimum is long enough for a restarting node to come back. */
const MIN_REPLACE_AFTER_MS = 10_000;

export const membership = z.strictObject({
  bootstrapWithMajority: z
    .boolean()
    .default(false)
    .describe(
      'Bootstrap a new cluster with a majority of its founders, as 0.1.0 did. Unset it afterwards: founders that lost their disks would bootstrap again.',
    ),
  replaceAfterMs: z
    .number()
    .int()
    .min(0)
    .max(30 * DAY)
    .refine((value) => value === 0 || value >= MIN_REPLACE_AFTER_MS, 'must be 0, or 10s or more')
    .default(0)
    .describe(
      'A voter that has not answered the leader for so long is replaced by a learner that has caught up. 0: never.',
    ),
  newLeaderWaitMs: z
    .number()
    .int()
    .min(0)
    .max(DAY)
    .default(2 * MINUTE)
    .describe('For so long after an election the leader replaces nobody.'),
  priority: z
    .number()
    .int()
    .min(0)
    .max(1_000)
    .default(1)
    .describe(
      'The leader hands over to a healthy voter with a higher priority. 0: leads only while nobody else can.',
    ),
});

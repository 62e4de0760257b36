/** Settings of a node that a continuous backup reads from (docs/backup.md). */
import * as z from 'zod';

const GIB = 1024 * 1024 * 1024;

export const backup = z.strictObject({
  retainLogBytes: z
    .number()
    .int()
    .min(0)
    .max(1024 * GIB)
    .default(4 * GIB)
    .describe(
      'Log that is kept for `kvorum backup` until it is archived, while its store is slow or away. A longer log is cut all the same, as it is on a disk that is nearly full: the archive has a gap then.',
    ),
});

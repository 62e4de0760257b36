/** Settings of upgrades from one release to the next (docs/upgrading.md). */
import * as z from 'zod';

export const upgrade = z.strictObject({
  finish: z
    .enum(['automatic', 'manual'])
    .default('automatic')
    .describe(
      'When a node that is alone, or a cluster that began with this release, uses what earlier releases cannot handle: `automatic` as soon as somebody does, `manual` after `kvorum upgrade finish`. Clusters that were upgraded always wait for that.',
    ),
});

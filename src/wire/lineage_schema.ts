/** Validates the JSON form of a lineage, which data directories, archives and peers use. */
import * as z from 'zod';
import { lazy } from '../foundation/lazy.ts';
import { areValidTerms, type Lineage } from './messages/lineage.ts';

const count = lazy(() => z.number().int().min(0));
const mark = lazy(() => z.string().regex(/^([0-9a-f]{16})?$/));

export const lineageSchema = lazy(
  (): z.ZodType<Lineage> =>
    z.object({
      parent: z
        .object({
          clusterId: z.string().regex(/^\d{0,20}$/),
          index: count(),
          term: count(),
          mark: mark(),
          revision: count(),
        })
        .optional(),
      terms: z
        .array(z.object({ term: count(), mark: mark(), first: count(), last: count() }))
        .refine(areValidTerms, 'too many terms, or terms out of order'),
    }),
);

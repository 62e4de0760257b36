/** Validates the JSON form of a lineage, which data directories, archives and peers use. */
import * as z from 'zod';
import { areValidTerms, type Lineage } from './messages/lineage.ts';

const count = z.number().int().min(0);
const mark = z.string().regex(/^([0-9a-f]{16})?$/);

export const lineageSchema: z.ZodType<Lineage> = z.object({
  parent: z
    .object({ clusterId: z.string().regex(/^\d{0,20}$/), index: count, term: count, mark, revision: count })
    .optional(),
  terms: z
    .array(z.object({ term: count, mark, first: count, last: count }))
    .refine(areValidTerms, 'too many terms, or terms out of order'),
});

/**
 * The record of a generation: which history it holds, when it began and where it ended.
 *
 * Invariant: a record is stored twice, and the first copy is written first. An archive works without
 * records, but then nothing shows that two generations are related.
 */
import * as z from 'zod';
import { areValidTerms, type Lineage } from '../../wire/messages/lineage.ts';
import { recordNames } from './archive_format.ts';
import type { ArchiveTarget } from './archive_target.ts';
import { encodeChecked, readChecked } from './archive_target.ts';

/** How far a generation was archived. */
export interface GenerationEnd {
  readonly index: number;
  readonly revision: number;
  /** The cluster had no later entry up to this time on the store's clock. */
  readonly confirmedMs: number;
}

export interface GenerationRecord {
  /** The store's time when an archiver first saw this history. */
  readonly beganMs: number;
  /** Rewritten when a term begins, so the last span may end too early. */
  readonly lineage: Lineage;
  /** Set when the next generation begins. Until then the lease has it. */
  readonly end?: GenerationEnd | undefined;
}

const count = z.number().int().min(0).max(Number.MAX_SAFE_INTEGER);
const mark = z.string();
const schema: z.ZodType<GenerationRecord> = z.object({
  beganMs: count,
  lineage: z.object({
    parent: z.object({ clusterId: z.string(), index: count, term: count, mark, revision: count }).optional(),
    terms: z.array(z.object({ term: count, mark, first: count, last: count })).refine(areValidTerms),
  }),
  end: z.object({ index: count, revision: count, confirmedMs: count }).optional(),
});

/** Returns the readable copies, the newest first. */
export async function readRecords(target: ArchiveTarget, generation: string): Promise<GenerationRecord[]> {
  const copies = await Promise.all(recordNames(generation).map((name) => readChecked(target, name, schema)));
  return copies.filter((copy) => typeof copy !== 'string');
}

export async function writeRecord(
  target: ArchiveTarget,
  generation: string,
  record: GenerationRecord,
): Promise<void> {
  for (const name of recordNames(generation)) await target.put(name, encodeChecked(record));
}

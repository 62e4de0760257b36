/**
 * Compares the indexes of a collection with its records, and repairs them.
 *
 * Invariant: each finding and its repair belong to one transaction, so writers beside it cause no false one.
 */

import { storedValueOf } from '../../client/rich_codec.ts';
import type { CallOptions } from '../../client/types/store_types.ts';
import { nameOf } from '../../foundation/encoding/byte_views.ts';
import { below } from '../../foundation/encoding/tuple_layout.ts';
import { KvError } from '../../foundation/errors.ts';
import type { StoredRecord } from '../../foundation/record.ts';
import type { CollectionContext } from './context.ts';
import { entriesOf } from './indexes.ts';
import { idAfter, type RecordId } from './keys.ts';
import type { LiveIndex } from './registry.ts';
import { ownerOf, Plan, type Reads } from './rules.ts';
import type { CheckResult, IndexProblem } from './types.ts';

const MAX_LISTED_PROBLEMS = 1_000;

type Finding = Omit<IndexProblem, 'repaired'>;
type Report = (findings: readonly Finding[]) => void;

/** @param problemOf Compares a record with the schema. */
export async function check(
  context: CollectionContext,
  repair: boolean,
  options: CallOptions,
  problemOf?: (record: StoredRecord) => Promise<string | undefined>,
): Promise<CheckResult> {
  const { keys } = context;
  const { live } = await context.transaction((tx) => context.indexes(tx), options);
  const checked = live.filter(({ isReady, computable }) => isReady && computable !== undefined);
  const problems: IndexProblem[] = [];
  const counts = { records: 0, found: 0, repaired: 0 };
  const report: Report = (findings) => {
    for (const finding of findings) {
      const repaired = repair && (finding.kind === 'missing' || finding.kind === 'extra');
      counts.found++;
      if (repaired) counts.repaired++;
      if (problems.length < MAX_LISTED_PROBLEMS) problems.push({ ...finding, repaired });
    }
  };
  for (const { name } of checked) await findExtraEntries(context, name, repair, report, options);
  await context.walk(
    below(keys.records),
    async (tx, records) => {
      const findings = await context.plan(tx, (real, reads) => {
        const plan = repair
          ? real
          : new Plan(keys, { read: (key) => reads.read(key), ttlOf: () => 0 }, context.limits);
        const ready = context
          .indexesIn(reads)
          .live.filter(({ isReady, computable }) => isReady && computable);
        return records.flatMap(({ key }) => {
          const [id, record] = [idAfter(keys.records, key), reads.read(nameOf(key))];
          return record === undefined ? [] : checkRecord(plan, reads, ready, id, record);
        });
      });
      for (const record of problemOf ? await Promise.all(records.map(({ key }) => tx.read(key))) : []) {
        const id = record && idAfter(keys.records, record.key);
        const problem = id && storedValueOf(record) !== undefined ? await problemOf!(record!) : undefined;
        if (problem !== undefined)
          findings.push({
            kind: 'invalid',
            index: undefined,
            id: id!.id,
            message: `the record ${id!.json}: ${problem}`,
          });
      }
      return () => {
        counts.records += records.length;
        report(findings);
      };
    },
    options,
  );
  const unchecked = live.filter((one) => !checked.includes(one)).map(({ name }) => name);
  return { ...counts, problems, unchecked };
}

function checkRecord(
  plan: Plan,
  reads: Reads,
  indexes: readonly LiveIndex[],
  id: RecordId | undefined,
  record: StoredRecord,
): Finding[] {
  const value = storedValueOf(record);
  if (id === undefined || value === undefined) {
    const message =
      id === undefined ? 'a key among the records has no valid id' : `the record ${id.json} is not JSON`;
    return [{ kind: 'invalid', index: undefined, id: id?.id, message }];
  }
  const isRight = (entry: StoredRecord | undefined): boolean =>
    ownerOf(entry)?.encoded === id.encoded &&
    (entry!.expiresAtMs === 0 || (record.expiresAtMs !== 0 && entry!.expiresAtMs >= record.expiresAtMs));
  return indexes.flatMap((index): Finding[] => {
    const about = { index: index.name, id: id.id };
    try {
      const entries = [...entriesOf(index.computable!, id, value).keys()].map((key) => reads.read(key));
      if (entries.every(isRight) || reads.read(index.pending + id.encoded) !== undefined) return [];
      plan.reindex(index, id);
      return [{ kind: 'missing', ...about, message: `the index ${index.name} lacks the record ${id.json}` }];
    } catch (error) {
      if (!(error instanceof KvError)) throw error;
      return [
        {
          kind: error.code === 'UNIQUE_VIOLATION' ? 'duplicate' : 'invalid',
          ...about,
          message: error.message,
        },
      ];
    }
  });
}

export const removeExtraEntries = (context: CollectionContext, name: string): Promise<void> =>
  findExtraEntries(context, name, true, () => undefined, {});

function findExtraEntries(
  context: CollectionContext,
  name: string,
  repair: boolean,
  report: Report,
  options: CallOptions,
): Promise<void> {
  return context.walk(
    below(context.keys.key('index', name)),
    async (tx, listed) => {
      const findings = await context.plan(tx, (plan, reads) => {
        const index = context.indexesIn(reads).live.find((one) => one.name === name);
        return listed.flatMap((one): Finding[] => {
          const key = nameOf(one.key);
          const entry = reads.read(key);
          const id = ownerOf(entry);
          if (index?.computable === undefined || entry === undefined || (id && plan.counts(index, key, id)))
            return [];
          if (repair) plan.delete(key);
          // The repair of a mark removes such an entry, and one with an expiry may outlive its record
          // briefly.
          const isGone = id !== undefined && entry.expiresAtMs !== 0 && !reads.read(context.keys.record(id));
          if (isGone || (id && reads.read(index.pending + id.encoded))) return [];
          const message = `the index ${name} has an entry that ${id ? `the record ${id.json} does not imply` : 'names no record'}`;
          return [{ kind: 'extra', index: name, id: id?.id, message }];
        });
      });
      return () => report(findings);
    },
    options,
  );
}

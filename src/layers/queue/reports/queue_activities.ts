/** Collects the leader's reports on queues by their names, for REST's lists and the command line's. */
import { encodeTuple } from '../../../client/requests/tuples.ts';
import { compareKeys, earlierKey, laterKey } from '../../../foundation/record.ts';
import { prefixEnd, storedKey } from '../../../kv/model/keyspace.ts';
import type { QueueReport } from '../../../layer_rules/queue/activity_codec.ts';
import type { Range } from '../../../layer_rules/queue/job_keys.ts';
import { queueOfPrefix } from './queue_names.ts';

export type Activities = Map<string, Omit<QueueReport, 'prefix'>>;

/** Returns the activity of the queues in ranges of stored keys, or undefined if no leader answers. */
export async function activitiesIn(
  ranges: readonly Range[],
  ask: (range: Range) => Promise<readonly QueueReport[] | undefined> | undefined,
): Promise<Activities | undefined> {
  const activities: Activities = new Map();
  for (const range of ranges) {
    const reports = await ask(range);
    if (reports === undefined) return undefined;
    for (const { prefix, ...activity } of reports.toSorted((a, b) => compareKeys(a.prefix, b.prefix))) {
      const name = queueOfPrefix(prefix);
      if (name !== undefined) activities.set(name, activity);
    }
  }
  return activities;
}

/** Cuts ranges of stored keys to the queues between two cursors. */
export function queuesBetween(ranges: readonly Range[], after?: string, next?: string): Range[] {
  const all = storedKey(encodeTuple(['queue']));
  const keyOf = (cursor: string): Uint8Array => storedKey(Buffer.from(cursor, 'base64url'));
  const [from, to] = [laterKey(all, keyOf(after ?? '')), next === undefined ? prefixEnd(all)! : keyOf(next)];
  return ranges
    .map(({ start, end }) => ({ start: laterKey(start, from), end: earlierKey(end, to) }))
    .filter(({ start, end }) => compareKeys(start, end) < 0);
}

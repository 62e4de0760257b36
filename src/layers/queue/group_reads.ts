/**
 * Ranks the groups of a queue by their jobs, and lists the jobs of one group.
 *
 * Invariants:
 * - A ranking holds a page of keys and two pages of groups, however many groups and jobs there are.
 * - These reads span several revisions, so a job that moves meanwhile may be counted twice or not at all.
 */
import type { Page } from '../../client/types/store_types.ts';
import { invalidArgument } from '../../foundation/errors.ts';
import { nextTurn } from '../../foundation/pacing/turns.ts';
import { groupAfter, partsOfText } from '../../layer_rules/queue/job_keys.ts';
import { seatsOf } from '../../layer_rules/queue/job_notes.ts';
import type { QueueContext } from './context.ts';
import { boundsOf, type Entry, get, idOf, KEYS } from './reads.ts';
import type { Group, JobInfo } from './types.ts';

const PAGE_KEYS = 250;

interface Paging {
  readonly limit: number;
  readonly cursor?: string | undefined;
}
type Rank = readonly [jobs: number, name: string];

const groupOf = ({ key }: Entry): string => partsOfText(key)[1] ?? '';
const compareNames = (a: string, b: string): number => Buffer.compare(Buffer.from(a), Buffer.from(b));
const rankOf = ({ name, seated, waiting }: Group): Rank => [seated.length + waiting, name];
const compareRanks = (a: Rank, b: Rank): number => b[0] - a[0] || (a[1] < b[1] ? -1 : Number(a[1] > b[1]));

/** Returns the groups from the name `from` on, as far as a page of each section covers them. */
async function groupsFrom({ view }: QueueContext, from: string): Promise<{ groups: Group[]; next?: string }> {
  const pageOf = (section: 'group' | 'line', to?: string) =>
    view.range({
      ...boundsOf(KEYS.range(section, from, to)),
      limit: PAGE_KEYS,
      keysOnly: section === 'line',
    });
  const seats = await pageOf('group');
  const afterSeats = seats.more ? groupAfter(groupOf(seats.entries.at(-1)!)) : undefined;
  const lines = await pageOf('line', afterSeats);
  const waiting = new Map(
    Array.from(Map.groupBy(lines.entries, groupOf), ([name, all]) => [name, all.length]),
  );
  const cut = lines.more ? groupOf(lines.entries.at(-1)!) : undefined;
  // The node counts a long line faster than it returns its keys.
  if (cut !== undefined) waiting.set(cut, await view.count(boundsOf(KEYS.line(cut))));
  const seated = new Map(
    seats.entries
      .map((entry) => [groupOf(entry), seatsOf(entry.value)] as const)
      .filter(([name]) => cut === undefined || compareNames(name, cut) <= 0),
  );
  const groups = Array.from(new Set([...seated.keys(), ...waiting.keys()]), (name) => ({
    name,
    seated: seated.get(name) ?? [],
    waiting: waiting.get(name) ?? 0,
  }));
  const next = cut === undefined ? afterSeats : groupAfter(cut);
  return next === undefined ? { groups } : { groups, next };
}

/**
 * Lists the groups with the most jobs first, for which it reads all. A cursor is the last rank of its page.
 * @param onPage Is told when the records read so far are no longer needed.
 */
export async function largestGroups(
  queue: QueueContext,
  { limit, cursor }: Paging,
  onPage?: () => void,
): Promise<Page<Group> & { readonly total: number }> {
  const [, jobs, name] = /^(\d+):(.*)$/s.exec(cursor ?? '') ?? [];
  if (cursor !== undefined && name === undefined)
    throw invalidArgument('the cursor is not one of a list of the largest groups');
  const after: Rank = [Number(jobs ?? Number.POSITIVE_INFINITY), name ?? ''];
  let [largest, total]: [Group[], number] = [[], 0];
  for (let from: string | undefined = ''; from !== undefined;) {
    const { groups, next } = await groupsFrom(queue, from);
    total += groups.length;
    largest = [...largest, ...groups.filter((group) => compareRanks(rankOf(group), after) > 0)]
      .sort((a, b) => compareRanks(rankOf(a), rankOf(b)))
      .slice(0, limit + 1);
    from = next;
    onPage?.();
    await nextTurn(queue.core.ports.timers);
  }
  const last = largest.length > limit ? largest[limit - 1] : undefined;
  return { entries: largest.slice(0, limit), cursor: last && rankOf(last).join(':'), total };
}

/** Lists a page of a group's line. The first page begins with the jobs that have the group's seats. */
export async function jobsOfGroup(
  queue: QueueContext,
  group: string,
  paging: Paging,
): Promise<Page<JobInfo<unknown>>> {
  const [seats, line] = await queue.view.transaction((tx) =>
    Promise.all([
      paging.cursor === undefined ? tx.get(['group', group]) : undefined,
      tx.page({ prefix: ['line', group], ...paging }),
    ]),
  );
  const ids = new Set([...seatsOf(seats), ...line.entries.map(idOf)]);
  const jobs = await Promise.all(Array.from(ids, (id) => get(queue, id)));
  // A seat still names its last job after that has ended, and another group may have got the id since.
  return { entries: jobs.flatMap((job) => (job?.group === group ? job : [])), cursor: line.cursor };
}

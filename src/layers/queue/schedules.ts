/**
 * Creates, changes, removes and lists the schedules of a queue.
 *
 * Invariant: a change reads the leader's clocks after the schedule, so it neither drops a run that is due nor
 * repeats one that has just fired.
 */

import { transactionInternalsOf } from '../../client/internals.ts';
import { isPlain, revived } from '../../client/rich_codec.ts';
import type { Page, Transaction } from '../../client/types/store_types.ts';
import { parseExact } from '../../foundation/encoding/json_numbers.ts';
import { tryParseJson } from '../../foundation/encoding/stored_json.ts';
import { invalidArgument, KvError } from '../../foundation/errors.ts';
import { type Clocks, isValidId, partsOfText } from '../../layer_rules/queue/job_keys.ts';
import {
  clockOf,
  duePartsOf,
  isSameRule,
  MAX_SCHEDULE_BYTES,
  nextRunUnder,
  positionUnder,
  runEndOf,
  runIdOf,
  type ScheduleRecord,
  scheduleOf,
} from '../../layer_rules/queue/schedule_rule.ts';
import { cancelIn } from './admin.ts';
import type { QueueContext } from './context.ts';
import { checkArgument } from './options.ts';
import type { Schedule, ScheduleOptions } from './types.ts';

/** Leaves room for the time in the id of a run. */
const SCHEDULE_NAME = {
  allowed: 'a string of 1 to 200 characters, without control characters',
  accepts: (name: unknown) => isValidId(name) && name.length <= 200,
};

function change<T>(
  queue: QueueContext,
  name: string,
  work: (tx: Transaction<unknown, unknown, string>) => Promise<T>,
): Promise<T> {
  return queue.inOrder(name, () => queue.transaction(work), 'schedule');
}

/** Lets an entry of `schedules` serve as options. */
export function withoutStatus(given: ScheduleOptions): ScheduleOptions {
  if (!isPlain(given)) return given;
  const { name, payload, nextRunMs, lastRunMs, lastEnd, overdueMs, ...options } = given;
  return options;
}

/** REQUIRES: each option is valid. */
export async function schedule(
  queue: QueueContext,
  name: string,
  given: unknown,
  { everyMs, cron, timeZone, priority }: ScheduleOptions,
): Promise<void> {
  checkArgument('the name of a schedule', SCHEDULE_NAME, name);
  if (timeZone !== undefined && cron === undefined) throw invalidArgument('timeZone needs cron');
  if ((everyMs === undefined) === (cron === undefined))
    throw invalidArgument('a schedule takes either everyMs or cron, in the options after its payload');
  const payload = tryParseJson(queue.encode(given), parseExact);
  const rule = { everyMs, cron, timeZone };
  await change(queue, name, async (tx) => {
    const old = scheduleOf(await tx.get(['schedule', name]));
    const isKept = old?.nextRunMs !== undefined && isSameRule(old, rule);
    const now = isKept ? undefined : await queue.time.read();
    const nextRunMs = now === undefined ? old!.nextRunMs : nextRunUnder(rule, old, now);
    const { lastRunMs, reachedMs, gaps } = now === undefined ? old! : positionUnder(rule, old, now);
    const record: ScheduleRecord = { ...rule, nextRunMs, priority, payload, lastRunMs, reachedMs, gaps };
    const text = JSON.stringify(record);
    if (Buffer.byteLength(JSON.stringify({ ...rule, nextRunMs, priority, payload })) > MAX_SCHEDULE_BYTES)
      throw new KvError(
        'VALUE_TOO_LARGE',
        `a schedule with its payload may have ${MAX_SCHEDULE_BYTES} bytes`,
      );
    const isOrdered = text === JSON.stringify(old) && (await tx.get(duePartsOf(name, record)!)) !== undefined;
    if (!isOrdered) transactionInternalsOf(tx).write(queue.moves.schedule(name, old, record));
  });
}

/** Also deletes the last run, unless it has begun. */
export function unschedule(queue: QueueContext, name: string): Promise<boolean> {
  return change(queue, name, async (tx) => {
    const entry = await tx.getEntry(['schedule', name]);
    if (entry === undefined) return false;
    const old = scheduleOf(entry.value);
    transactionInternalsOf(tx).write(queue.moves.schedule(name, old, undefined));
    if (old?.lastRunMs !== undefined)
      await cancelIn(queue, tx, runIdOf(name, old.lastRunMs), { mayCancel: ({ value }) => value === 0 });
    return true;
  });
}

export async function schedules({ view, time }: QueueContext): Promise<Schedule<unknown>[]> {
  const now = await time.sync();
  const ends = new Map<string, unknown>();
  for await (const { key, value } of view.scan({ prefix: ['ran'] }))
    ends.set(partsOfText(key).at(-1)!, value);
  const all: Schedule<unknown>[] = [];
  for await (const { key, value } of view.scan({ prefix: ['schedule'] })) {
    const name = partsOfText(key).at(-1)!;
    all.push(shownSchedule(name, value, ends.get(name), now));
  }
  return all;
}

export async function schedulePage(
  { view, time }: QueueContext,
  paging: { readonly limit: number; readonly cursor: string | undefined },
): Promise<Page<Schedule<unknown>>> {
  const now = await time.sync();
  return view.transaction(async (tx) => {
    const { entries, cursor } = await tx.page({ prefix: ['schedule'], ...paging });
    const names = entries.map(({ key }) => partsOfText(key).at(-1)!);
    const ends = await tx.getMany(names.map((name) => ['ran', name]));
    return {
      entries: names.map((name, at) => shownSchedule(name, entries[at]!.value, ends[at], now)),
      cursor,
    };
  });
}

/** A value that no queue has written has no payload. */
function shownSchedule(name: string, value: unknown, end: unknown, now: Clocks): Schedule<unknown> {
  const { reachedMs: _, gaps: __, ...record } = scheduleOf(value) ?? { payload: undefined };
  const overdueMs = now[clockOf(record)] - (record.nextRunMs ?? Number.POSITIVE_INFINITY);
  const fields = {
    name,
    ...record,
    lastEnd: runEndOf(end),
    overdueMs: overdueMs > 0 ? overdueMs : undefined,
  };
  const known = Object.fromEntries(Object.entries(fields).filter(([, field]) => field !== undefined));
  return { ...known, name, payload: revived(record.payload) };
}

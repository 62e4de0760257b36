/**
 * Cancels, clears and retries jobs, and keeps a queue's schedules.
 *
 * Invariant: a job is moved only if its key is as it was read, so no running job is touched.
 */
import { revived } from '../../client/rich_codec.ts';
import { hasCode, invalidArgument, KvError } from '../../foundation/errors.ts';
import type { Operation, TxnOp } from '../../kv/model/command.ts';
import { activeRecordOf, isValidId, partsOfText, type Range } from '../../wire/queue/job_keys.ts';
import { when } from '../../wire/queue/job_moves.ts';
import { MAX_SCHEDULE_BYTES, nextRunMs, type ScheduleRecord } from '../../wire/queue/schedule_rule.ts';
import type { QueueLink } from './link.ts';
import { checkArgument } from './options.ts';
import { boundsOf, type Entry, locate, rangesOf } from './reads.ts';
import type { ClearOptions, Schedule, ScheduleOptions } from './types.ts';

const BATCH_JOBS = 200;
/** Leaves room for the time in the id of a run. */
const SCHEDULE_NAME = {
  allowed: 'a string of 1 to 200 characters, without control characters',
  accepts: (name: unknown) => isValidId(name) && name.length <= 200,
};

function ifUnchanged({ moves }: QueueLink, { key, modRevision }: Entry, writes: readonly Operation[]): TxnOp {
  return when([moves.unchanged(partsOfText(key), modRevision)], writes);
}

function deletion(queue: QueueLink, entry: Entry): TxnOp {
  const parts = partsOfText(entry.key);
  const rest = ['value', 'seen'].map((section) => queue.moves.remove([section, parts.at(-1)!]));
  return ifUnchanged(queue, entry, [...queue.moves.leave(parts), ...rest]);
}

function revival(queue: QueueLink, entry: Entry, withPlace = true): TxnOp {
  const [parts, atMs] = [partsOfText(entry.key), queue.time.nowMs()];
  const { priority = 0 } = activeRecordOf(entry.value);
  const place = { id: parts.at(-1)!, section: 'ready', atMs, priority, isSuspect: false } as const;
  const writes = queue.moves.wait(place, 0, atMs).slice(0, withPlace ? undefined : 1);
  return ifUnchanged(queue, entry, [queue.moves.remove(parts), ...writes]);
}

export async function cancel(queue: QueueLink, id: string): Promise<boolean> {
  for (;;) {
    const entry = await queue.view.transaction((tx) => locate(tx, id));
    if (entry === undefined || partsOfText(entry.key)[0] === 'active') return false;
    if (await queue.commitOne(deletion(queue, entry))) return true;
  }
}

export function deleteDead(queue: QueueLink, id: string): Promise<boolean> {
  const { moves } = queue;
  const isDead = { ...moves.unchanged(['dead', id], 0), result: '>' } as const;
  return queue.commitOne(
    when(
      [isDead],
      ['dead', 'value', 'seen'].map((section) => moves.remove([section, id])),
    ),
  );
}

export async function retryDead(queue: QueueLink, id: string): Promise<boolean> {
  const [entry] = await Promise.all([queue.view.getEntry(['dead', id]), queue.time.sync()]);
  return entry !== undefined && (await revive(queue, [entry]))[0] === true;
}

/** A queue at its quota has no room for places, which are only hints. */
function revive(queue: QueueLink, entries: readonly Entry[]): Promise<boolean[]> {
  const commit = async (withPlace: boolean): Promise<boolean[]> => {
    const moves = entries.map((entry) => revival(queue, entry, withPlace));
    // `limits.maxTxnDepth` may forbid nesting.
    return moves.length === 1 ? [await queue.commitOne(moves[0]!)] : queue.commit(moves);
  };
  return commit(true).catch((error: unknown) => {
    if (!hasCode(error, 'QUOTA_EXCEEDED')) throw error;
    return commit(false);
  });
}

export async function retryAllDead(queue: QueueLink): Promise<number> {
  return moveAll(queue, rangesOf('dead', await queue.time.sync()), (entries) => revive(queue, entries));
}

export async function clear(queue: QueueLink, { state }: ClearOptions): Promise<number> {
  const nowMs = await queue.time.sync();
  // The delayed jobs go first, because they may become ready meanwhile.
  const ranges = state
    ? rangesOf(state, nowMs)
    : [...rangesOf('delayed', nowMs), ...rangesOf('ready', nowMs)];
  return moveAll(queue, ranges, (entries) => queue.commit(entries.map((entry) => deletion(queue, entry))));
}

/** Goes up to the key that is last when it reaches a range, so that producers cannot keep it running. */
async function moveAll(
  { view }: QueueLink,
  ranges: readonly Range[],
  move: (entries: readonly Entry[]) => Promise<boolean[]>,
): Promise<number> {
  let count = 0;
  let limit = BATCH_JOBS;
  for (const range of ranges) {
    const [last] = (await view.range({ ...boundsOf(range), reverse: true, limit: 1, keysOnly: true }))
      .entries;
    for (let from: object = { gte: range.start }; last !== undefined; ) {
      const { entries } = await view.range({ ...from, lte: last.key, limit });
      if (entries.length === 0) break;
      try {
        count += (await move(entries)).filter(Boolean).length;
        // A user with rights on the queue alone may not read an empty range.
        if (entries.at(-1)!.key === last.key) break;
        from = { gt: entries.at(-1)!.key };
      } catch (error) {
        if (entries.length === 1 || !hasCode(error, 'REQUEST_TOO_LARGE', 'TOO_MANY_OPERATIONS')) throw error;
        limit = Math.ceil(entries.length / 2);
      }
    }
  }
  return count;
}

/** A schedule whose rule is unchanged keeps its next run. REQUIRES: each option is valid. */
export async function schedule(
  queue: QueueLink,
  name: string,
  given: unknown,
  { everyMs, cron, timeZone, priority }: ScheduleOptions,
): Promise<void> {
  checkArgument('the name of a schedule', SCHEDULE_NAME, name);
  if (timeZone !== undefined && cron === undefined) throw invalidArgument('timeZone needs cron');
  const payload: unknown = JSON.parse(Buffer.from(queue.encode(given)).toString());
  const rule = { everyMs, cron, timeZone };
  const nowMs = await queue.time.sync();
  const firstMs = nextRunMs(rule, nowMs, nowMs);
  if (firstMs === undefined) throw invalidArgument(`cron ${JSON.stringify(cron)} never fires`);
  await queue.view.transaction(async (tx) => {
    const old: Partial<ScheduleRecord> = Object(await tx.get(['schedule', name]));
    const isSame = old.everyMs === everyMs && old.cron === cron && old.timeZone === timeZone;
    const record: ScheduleRecord = {
      ...rule,
      nextRunMs: (isSame && old.nextRunMs) || firstMs,
      priority,
      payload,
      lastRunMs: old.lastRunMs,
    };
    const text = JSON.stringify(record);
    if (Buffer.byteLength(text) > MAX_SCHEDULE_BYTES)
      throw new KvError(
        'VALUE_TOO_LARGE',
        `a schedule with its payload may have ${MAX_SCHEDULE_BYTES} bytes`,
      );
    if (text !== JSON.stringify(old)) tx.put(['schedule', name], record);
  });
}

export async function schedules({ view }: QueueLink): Promise<Schedule<unknown>[]> {
  const all: Schedule<unknown>[] = [];
  for await (const { key, value } of view.scan({ prefix: ['schedule'] })) {
    const record = value as ScheduleRecord;
    const payload = revived(record?.payload);
    all.push({ name: partsOfText(key).at(-1)!, ...record, payload });
  }
  return all;
}

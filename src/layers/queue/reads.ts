/**
 * Counts, finds and lists the jobs of a queue.
 *
 * Invariants:
 * - Each call reads one revision.
 * - A delayed job that is due counts as ready, whether or not the leader has moved it.
 */
import { decodeTuple, encodeTuple } from '../../client/requests/tuples.ts';
import type { KeyEntry, Page, Store, Transaction } from '../../client/types/store_types.ts';
import { invalidArgument } from '../../foundation/errors.ts';
import { earlierKey, keyAfter, laterKey } from '../../foundation/record.ts';
import {
  activeRecordOf,
  attemptsOf,
  type DeadRecord,
  isValidId,
  orderAfterBand,
  type Parts,
  partsOfPlace,
  partsOfText,
  placeOfParts,
  QueueKeys,
  type Range,
  timeOfId,
  timeText,
} from '../../wire/queue/job_keys.ts';
import type { QueueLink } from './link.ts';
import type {
  DeadLetter,
  DeadLetterOptions,
  JobInfo,
  JobState,
  ListOptions,
  QueueLength,
  WaitingJob,
} from './types.ts';

export type Entry = KeyEntry<unknown, string>;
type Reader = Transaction<unknown, unknown, string>;

/** The keys of a queue as its view sees them. */
const KEYS = new QueueKeys(new Uint8Array(0));

export const boundsOf = ({ start, end }: Range) => ({ gte: start, lt: end });
const idOf = ({ key }: Entry): string => partsOfText(key).at(-1)!;

/** In key order. */
export function rangesOf(state: JobState, nowMs: number): Range[] {
  const later = timeText(nowMs + 1);
  if (state === 'ready') return [KEYS.range('delayed', '', later), KEYS.range('ready')];
  return [KEYS.range(state, state === 'delayed' ? later : '')];
}

export async function lengthOf(queue: QueueLink): Promise<QueueLength> {
  const { view, core } = queue;
  const nowMs = await queue.time.sync();
  // The store of a reader thread has no `range`, so it scans the keys. Otherwise the node counts them.
  if (core.channel.call === undefined)
    return view.transaction((tx) => countStates(nowMs, (range) => tx.count(boundsOf(range))));
  const { revision } = await view.range({ prefix: ['paused'] });
  return countStates(nowMs, (range) => view.count({ ...boundsOf(range), revision }));
}

async function countStates(nowMs: number, countOf: (range: Range) => Promise<number>): Promise<QueueLength> {
  const count = async (state: JobState): Promise<number> =>
    (await Promise.all(rangesOf(state, nowMs).map(countOf))).reduce((sum, one) => sum + one);
  const [ready, delayed, active, dead] = await Promise.all([
    count('ready'),
    count('delayed'),
    count('active'),
    count('dead'),
  ]);
  return { ready, delayed, active, dead };
}

/** No part of a tuple begins with 0xff. */
const afterAll = (...parts: string[]): Buffer => Buffer.concat([encodeTuple(parts), Buffer.of(0xff)]);

/**
 * Skips from queue to queue, so the number of jobs does not matter. A cursor is a key.
 * @param within Sorted ranges of keys to search. An empty end is beyond all keys.
 */
export async function queueNames(
  store: Store,
  limit: number,
  cursor = '',
  within: readonly Range[] = [{ start: Buffer.of(), end: Buffer.of() }],
): Promise<{ names: string[]; cursor?: string }> {
  const names: string[] = [];
  const afterQueues = afterAll('queue');
  let [from, steps] = [laterKey(afterAll('queue', ''), Buffer.from(cursor, 'base64url')), 0];
  for (const { start, end } of within) {
    const lt = end.length > 0 ? earlierKey(end, afterQueues) : afterQueues;
    from = laterKey(from, start);
    while (Buffer.compare(from, lt) < 0) {
      const [entry] = (await store.range({ gte: from, lt, limit: 1, keysOnly: true })).entries;
      if (entry === undefined) break;
      if (steps++ === limit) return { names, cursor: Buffer.from(from).toString('base64url') };
      const name = decodeTuple(entry.key)?.[1];
      if (typeof name === 'string') names.push(name);
      from = typeof name === 'string' ? afterAll('queue', name) : keyAfter(entry.key);
    }
  }
  return { names };
}

/** Reads the first job of each priority, so the number of jobs does not matter. */
export async function lagOf(queue: QueueLink): Promise<number> {
  const nowMs = await queue.time.sync();
  return queue.view.transaction(async (tx) => {
    const first = async (range: Range): Promise<Parts | undefined> => {
      const [entry] = (await tx.range({ ...boundsOf(range), limit: 1, keysOnly: true })).entries;
      return entry && partsOfText(entry.key);
    };
    let oldestMs = nowMs;
    const note = (parts: Parts | undefined): void => {
      oldestMs = Math.min(oldestMs, (parts && placeOfParts(parts).atMs) || nowMs);
    };
    note(await first(KEYS.range('delayed')));
    for (let from = ''; ; ) {
      const parts = await first(KEYS.range('ready', from));
      note(parts);
      const order = parts?.[1];
      if (order === undefined) return nowMs - oldestMs;
      from = orderAfterBand(order) > order ? orderAfterBand(order) : `${order}\x01`;
    }
  });
}

export async function peek(queue: QueueLink, limit: number): Promise<WaitingJob<unknown>[]> {
  const nowMs = await queue.time.sync();
  const orderOf = ({ key }: Entry): string =>
    partsOfPlace({ ...placeOfParts(partsOfText(key)), section: 'ready' }).join();
  return queue.view.transaction(async (tx) => {
    const heads = await Promise.all(
      rangesOf('ready', nowMs).map((one) => tx.range({ ...boundsOf(one), limit })),
    );
    const next = heads.flatMap(({ entries }) => entries).sort((a, b) => (orderOf(a) < orderOf(b) ? -1 : 1));
    const jobs = await infosOf(tx, next.slice(0, limit), nowMs);
    return jobs.map(({ id, payload, attempts }) => ({ id, payload, attempts }));
  });
}

export function deadLetters(queue: QueueLink, paging: DeadLetterOptions): Promise<Page<DeadLetter<unknown>>> {
  return queue.view.transaction(async (tx) => {
    const { entries, cursor } = await tx.page({ prefix: ['dead'], ...paging });
    const payloads = await payloadsOf(tx, entries);
    return { entries: entries.map((entry, at) => deadLetterOf(entry, payloads[at])), cursor };
  });
}

/** A cursor is the last key of its page. */
export async function list(queue: QueueLink, options: ListOptions): Promise<Page<JobInfo<unknown>>> {
  const { state, limit = 100, cursor } = options;
  if (!state) throw invalidArgument('list needs a state: ready, delayed, active or dead');
  const after = Buffer.from(cursor ?? '', 'base64url');
  const [section] = partsOfText(after.toString());
  if (cursor !== undefined && section !== state && !(state === 'ready' && section === 'delayed'))
    throw invalidArgument(`the cursor is not one of a list of ${state} jobs`);
  const nowMs = await queue.time.sync();
  return queue.view.transaction(async (tx) => {
    const entries: Entry[] = [];
    for (const { start, end } of rangesOf(state, nowMs)) {
      const from = Buffer.compare(after, start) < 0 ? { gte: start } : { gt: after };
      if (entries.length <= limit && Buffer.compare(after, end) < 0)
        entries.push(...(await tx.range({ ...from, lt: end, limit: limit + 1 - entries.length })).entries);
    }
    const last = entries.length > limit ? entries[limit - 1] : undefined;
    const next = last && Buffer.from(last.key).toString('base64url');
    return { entries: await infosOf(tx, entries.slice(0, limit), nowMs), cursor: next };
  });
}

export async function get(queue: QueueLink, id: string): Promise<JobInfo<unknown> | undefined> {
  const nowMs = await queue.time.sync();
  return queue.view.transaction(async (tx) => {
    const entry = await locate(tx, id);
    return entry && (await infosOf(tx, [entry], nowMs))[0];
  });
}

/** Returns the key that holds a job's state. */
export async function locate(tx: Reader, id: string): Promise<Entry | undefined> {
  if (!isValidId(id)) return undefined;
  const place = await tx.get(['place', id]);
  const candidates: Parts[] = [
    ['active', id],
    ['dead', id],
    ['ready', timeText(timeOfId(id) ?? 0), id],
  ];
  if (Array.isArray(place) && place.every(isValidId) && place.at(-1) === id)
    candidates.push(place, partsOfPlace({ ...placeOfParts(place), section: 'ready' }));
  const found = (await Promise.all(candidates.map((parts) => tx.getEntry(parts)))).find(Boolean);
  if (found !== undefined || (await tx.count({ gte: ['value', id], lte: ['value', id] })) === 0) return found;
  // A worker of release 0.3.0 has moved the job, and left no place.
  for (const section of ['delayed', 'ready'])
    for await (const entry of tx.scan(boundsOf(KEYS.range(section)))) if (idOf(entry) === id) return entry;
  return undefined;
}

const payloadsOf = (tx: Reader, entries: readonly Entry[]): Promise<unknown[]> =>
  tx.getMany(entries.map((entry) => ['value', idOf(entry)]));

async function infosOf(tx: Reader, entries: readonly Entry[], nowMs: number): Promise<JobInfo<unknown>[]> {
  const payloads = await payloadsOf(tx, entries);
  return entries.map((entry, at): JobInfo<unknown> => {
    const [parts, id, payload] = [partsOfText(entry.key), idOf(entry), payloads[at]];
    const { attempt: attempts, priority = 0, until } = activeRecordOf(entry.value);
    if (parts[0] === 'dead') return { ...deadLetterOf(entry, payload), state: 'dead', priority };
    if (parts[0] === 'active')
      return { id, payload, attempts, state: 'active', priority, claimedUntilMs: Number(until) };
    const place = placeOfParts(parts);
    const state = place.section === 'delayed' && place.atMs > nowMs ? 'delayed' : 'ready';
    return {
      id,
      payload,
      attempts: attemptsOf(entry.value),
      state,
      priority: place.priority,
      runAtMs: place.atMs,
    };
  });
}

function deadLetterOf(entry: Entry, payload: unknown): DeadLetter<unknown> {
  const { attempts, error, stack, cause, failedAtMs }: DeadRecord = Object(entry.value);
  return {
    id: idOf(entry),
    payload,
    attempts,
    error,
    failedAtMs,
    ...(stack && { stack }),
    ...(cause && { cause }),
  };
}

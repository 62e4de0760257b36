/**
 * Tells which jobs the leader would hand out next, and how long the oldest of them has waited.
 *
 * Invariant: a due job, a claim that has run out and a due run count as ready, whether or not the leader has
 * moved them, and stand where it would put them.
 */
import { revived } from '../../client/rich_codec.ts';
import {
  activeRecordOf,
  attemptsOf,
  type Clocks,
  isReady,
  orderAfterBand,
  type Place,
  partsOfPlace,
  partsOfText,
  placeOfParts,
  type Range,
  readyPlaceOf,
  storeMsOf,
  timeText,
} from '../../wire/queue/job_keys.ts';
import { placeAfterTimeout } from '../../wire/queue/job_moves.ts';
import { notesOf, rulesOf } from '../../wire/queue/job_notes.ts';
import { clockOf, runIdOf, scheduleOf } from '../../wire/queue/schedule_rule.ts';
import type { QueueLink } from './link.ts';
import { boundsOf, KEYS, type Reader, rangesOf } from './reads.ts';
import type { WaitingJob } from './types.ts';

/** The leader orders about as many jobs that fall due together before it hands out the first. */
const MAX_ORDERED_JOBS = 50_000;
const MAX_READ_CLAIMS = 10_000;
const MAX_READ_RUNS = 1_000;
/** An earlier release leaves a stale `due` key when it changes a schedule. */
const MAX_STALE_RUNS = 16;
/** It writes no `due` key either, and the leader adds them only once a worker calls. */
const MAX_UNORDERED_SCHEDULES = 64;
/** So many schedules are parsed at once. */
const SCHEDULES_PER_READ = 64;
/** More than there are priorities, so only keys that no queue wrote reach it. */
const MAX_BANDS = 5_000;

interface Candidate {
  readonly place: Place;
  readonly attempts: number;
  /** Holds the payload of a run, which is no job yet. */
  readonly schedule?: string;
}

async function* delayedJobs(tx: Reader, now: Clocks): AsyncGenerator<Candidate> {
  const [due] = rangesOf('ready', now);
  for await (const { key, value } of tx.scan({ ...boundsOf(due!), limit: MAX_ORDERED_JOBS })) {
    const place = placeOfParts(partsOfText(key));
    if (isReady(place, now)) yield { place: readyPlaceOf(place, now), attempts: attemptsOf(value) };
  }
}

async function lapsedClaims(tx: Reader, now: Clocks) {
  const { entries } = await tx.range({ ...boundsOf(KEYS.range('active')), limit: MAX_READ_CLAIMS });
  return entries
    .map(({ key, value }) => ({ id: partsOfText(key).at(-1)!, record: activeRecordOf(value) }))
    .filter(({ record }) => Number(record.until) <= now.storeMs);
}

/** The `due` keys that each clock has reached. */
const dueRanges = (now: Clocks): Range[] =>
  (['storeMs', 'wallMs'] as const).map((clock) => ({
    start: KEYS.due(clock).start,
    end: KEYS.due(clock, timeText(now[clock] + 1)).start,
  }));

/** Returns the names of the schedules that may be due, the earliest of each clock first. */
async function dueNames(tx: Reader, now: Clocks, limit: number): Promise<Set<string>> {
  const namesIn = async (range: Range, limit: number): Promise<string[]> =>
    (await tx.range({ ...boundsOf(range), limit, keysOnly: true })).entries.map(
      ({ key }) => partsOfText(key).at(-1)!,
    );
  if ((await namesIn(KEYS.range('due'), 1)).length === 0)
    return new Set(await namesIn(KEYS.range('schedule'), MAX_UNORDERED_SCHEDULES));
  const names: string[] = [];
  for (const range of dueRanges(now)) names.push(...(await namesIn(range, limit)));
  return new Set(names);
}

/** Returns the runs that are due, of up to `limit` schedules of each clock. */
async function dueRuns(tx: Reader, now: Clocks, limit: number): Promise<Candidate[]> {
  const names = [...(await dueNames(tx, now, limit))];
  const runs: Candidate[] = [];
  while (names.length > 0) {
    const some = names.splice(0, SCHEDULES_PER_READ);
    const records = await tx.getMany(some.map((name) => ['schedule', name]));
    for (const [at, schedule] of some.entries()) {
      const record = scheduleOf(records[at]);
      if (record?.nextRunMs === undefined || record.nextRunMs > now[clockOf(record)]) continue;
      const { nextRunMs: dueMs, priority = 0 } = record;
      const atMs = storeMsOf(dueMs, clockOf(record), now);
      runs.push({
        place: { id: runIdOf(schedule, dueMs), section: 'ready', atMs, priority },
        attempts: 0,
        schedule,
      });
    }
  }
  return runs;
}

/** Checks the first `due` keys of each clock and trusts the rest, so idle schedules cost nothing. */
export async function countOverdueSchedules({ view, time }: QueueLink): Promise<number> {
  const now = await time.sync();
  const counts = await Promise.all(dueRanges(now).map((range) => view.count(boundsOf(range))));
  const checked = await view.transaction((tx) => dueRuns(tx, now, MAX_STALE_RUNS));
  return counts.reduce((sum, count) => sum + Math.max(0, count - MAX_STALE_RUNS), checked.length);
}

/** Reads the first job of each priority, so the number of waiting jobs does not matter. */
export async function lagOf(queue: QueueLink): Promise<number> {
  const now = await queue.time.sync();
  return queue.view.transaction(async (tx) => {
    let oldestMs = now.storeMs;
    const note = (ms: number): void => {
      oldestMs = Math.min(oldestMs, ms || now.storeMs);
    };
    const [due] = rangesOf('ready', now);
    const limit = now.storeMs === now.wallMs ? 1 : MAX_READ_RUNS;
    for (const { key } of (await tx.range({ ...boundsOf(due!), limit, keysOnly: true })).entries)
      note(readyPlaceOf(placeOfParts(partsOfText(key)), now).atMs);
    for (const { record } of await lapsedClaims(tx, now)) note(Number(record.until));
    for (const { place } of await dueRuns(tx, now, MAX_STALE_RUNS)) note(place.atMs);
    for (let from = '', bands = 0; ; bands++) {
      const [entry] = (await tx.range({ ...boundsOf(KEYS.range('ready', from)), limit: 1, keysOnly: true }))
        .entries;
      const parts = entry && partsOfText(entry.key);
      const order = parts?.[1];
      if (order === undefined || bands === MAX_BANDS) return now.storeMs - oldestMs;
      note(placeOfParts(parts!).atMs);
      from = orderAfterBand(order) > order ? orderAfterBand(order) : `${order}\x01`;
    }
  });
}

export async function peek(queue: QueueLink, limit: number): Promise<WaitingJob<unknown>[]> {
  const now = await queue.time.sync();
  return queue.view.transaction(async (tx) => {
    const candidates: Candidate[] = await dueRuns(tx, now, MAX_READ_RUNS);
    for (const { key, value } of (await tx.range({ ...boundsOf(KEYS.range('ready')), limit })).entries)
      candidates.push({ place: placeOfParts(partsOfText(key)), attempts: attemptsOf(value) });
    for await (const job of delayedJobs(tx, now)) candidates.push(job);
    const lapsed = await lapsedClaims(tx, now);
    const [stored, ...notes] = await tx.getMany([['rules'], ...lapsed.map(({ id }) => ['notes', id])]);
    for (const [at, { id, record }] of lapsed.entries()) {
      const place = placeAfterTimeout(id, record, {
        ...queue.rules,
        ...rulesOf(stored),
        ...notesOf(notes[at]).rules,
      });
      if (place !== undefined) candidates.push({ place, attempts: record.attempt });
    }
    const next = candidates
      .map((job) => ({ job, key: KEYS.key(partsOfPlace(job.place)) }))
      .sort((a, b) => Buffer.compare(a.key, b.key))
      .slice(0, limit);
    const values = await tx.getMany(
      next.map(({ job: { place, schedule } }) =>
        schedule === undefined ? ['value', place.id] : ['schedule', schedule],
      ),
    );
    return next.map(({ job: { place, attempts, schedule } }, at) => ({
      id: place.id,
      payload: schedule === undefined ? values[at] : revived(scheduleOf(values[at])?.payload),
      attempts,
    }));
  });
}

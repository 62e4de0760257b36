/**
 * Checks schedules against every revision of their queue, the calls that wrote them, and the runs that began.
 *
 * - A due run is added, unless the last one still waits. A change keeps it, and only a removal deletes it.
 *   A time that a later run stands for may go back into its gap.
 * - No time runs twice in a schedule's life, which ends with its removal.
 * - Once all clocks are right, each run begins at its time, from the schedule's creation on.
 */
import { type Violation, Violations } from '../events/observations.ts';

/** The least interval of the workload. */
export const MIN_EVERY_MS = 700;
/** The longest period of its patterns. */
const MAX_PERIOD_MS = 3_000;
/** How late a run may begin in a healthy cluster. */
const LATE_MS = 400;
/** The client takes clocks that differ by less for equal. */
const TOLERANCE_MS = 100;

interface Clocks {
  readonly storeMs: number;
  readonly wallMs: number;
}

interface ScheduleRecord {
  readonly everyMs?: number;
  readonly cron?: string;
  readonly nextRunMs?: number;
  readonly lastRunMs?: number;
  readonly gaps?: readonly (readonly [fromMs: number, toMs: number, isWhole?: boolean])[];
  readonly payload: unknown;
}

/** Only the workload and the leader write schedules. */
const scheduleOf = (value: unknown) => value as ScheduleRecord | undefined;
const clockOf = ({ cron }: ScheduleRecord): keyof Clocks => (cron === undefined ? 'storeMs' : 'wallMs');

/** The writes of one revision, or all keys if the watch begins or has missed revisions. */
export interface QueueUpdate {
  readonly isState: boolean;
  /** By the parts of the key, joined with `/`. A deleted key has the value undefined. */
  readonly writes: ReadonlyMap<string, unknown>;
}

export interface ScheduleWrite {
  /** The latest time that both clocks of any node had reached at the start or the end of the call. */
  setMs?: number;
  /** The leader's clocks before and after the call, if it succeeded and neither leader nor clock changed. */
  clocks?: readonly [before: Clocks, after: Clocks] | undefined;
}

export interface RunBegun {
  readonly id: string;
  readonly atMs: number;
}

/** A period at the end of the simulation, with right clocks and without faults or changes. */
export interface QuietPeriod {
  readonly fromMs: number;
  readonly toMs: number;
  /** The times that some wall clock has shown while it was ahead. A run may have stood for them then. */
  readonly shown: readonly (readonly [fromMs: number, toMs: number])[];
}

interface ScheduleHistory {
  readonly updates: readonly QueueUpdate[];
  /** By the payload, which is unique. */
  readonly writes: ReadonlyMap<unknown, ScheduleWrite>;
  readonly begun: readonly RunBegun[];
  readonly quiet: QuietPeriod | undefined;
}

/** REQUIRES: a pattern fires every N seconds, and N divides 60. */
const periodOf = ({ everyMs, cron = '' }: ScheduleRecord): number =>
  everyMs ?? 1_000 * Number.parseInt(cron.slice(2), 10);

export function checkSchedules(history: ScheduleHistory): readonly Violation[] {
  const replay = new Replay(history);
  for (const update of history.updates) replay.apply(update);
  if (history.quiet !== undefined) replay.checkEnd(history.quiet);
  return replay.found.list;
}

/** A schedule since its creation. */
interface Life {
  readonly runs: Set<number>;
  /** When its first pattern was set, by clocks that may have been ahead. */
  sinceMs?: number | undefined;
  /** The time of the last run, if the schedule has been an interval ever since. */
  lastIntervalMs?: number | undefined;
}

class Replay {
  readonly found = new Violations('schedule');
  readonly #history: ScheduleHistory;
  readonly #keys = new Map<string, unknown>();
  readonly #lives = new Map<string, Life>();
  /** The runs that were added, and not deleted with their schedule. */
  readonly #owed = new Set<string>();

  constructor(history: ScheduleHistory) {
    this.#history = history;
  }

  apply({ isState, writes }: QueueUpdate): void {
    if (isState) for (const known of [this.#keys, this.#lives, this.#owed]) known.clear();
    for (const [key, value] of writes) {
      const [section, name = ''] = key.split('/');
      if (section === 'schedule' && !isState) this.#check(name, scheduleOf(value), writes);
      else if (section === 'value' && value !== undefined && !isState) {
        this.#owed.add(name);
        if (writes.get(`schedule/${name.split('@')[0]}`) === undefined)
          this.found.add(`run ${name} was added without advancing its schedule`);
      }
    }
    for (const [key, value] of writes)
      if (value === undefined) this.#keys.delete(key);
      else this.#keys.set(key, value);
  }

  /** Returns the key of a run that has never been begun or has been given back. */
  #waitingKey(id: string): string | undefined {
    for (const [key, attempts] of this.#keys)
      if (attempts === 0 && key.startsWith('ready/') && key.endsWith(`/${id}`)) return key;
    return undefined;
  }

  #check(name: string, next: ScheduleRecord | undefined, writes: QueueUpdate['writes']): void {
    const old = scheduleOf(this.#keys.get(`schedule/${name}`));
    const report = (what: string): void =>
      this.found.add(`schedule ${name} ${what}`, { records: JSON.stringify([old, next]) });
    const lastId = `${name}@${old?.lastRunMs}`;
    if (next === undefined) {
      this.#lives.delete(name);
      const waiting = this.#waitingKey(lastId);
      if (waiting === undefined) return;
      if (writes.has(waiting)) this.#owed.delete(lastId);
      else report(`was removed, but its run ${lastId} still waits`);
      return;
    }
    const life = this.#lives.get(name) ?? { runs: new Set() };
    this.#lives.set(name, life);
    if (next.cron !== undefined) life.lastIntervalMs = undefined;
    if (old === undefined || old.payload !== next.payload) {
      const write = this.#history.writes.get(next.payload);
      if (next.cron !== undefined) life.sinceMs ??= write?.setMs;
      const fault = write && faultOfChange(old, next, write);
      if (fault) report(fault);
      return;
    }
    const isCovered = isCoveredByLaterRun(old);
    if (isCovered && writes.get(`value/${name}@${next.lastRunMs}`) === undefined) return;
    const [dueMs = 0, nextMs = 0] = [isCovered ? next.lastRunMs : old.nextRunMs, next.nextRunMs];
    if (writes.get(`value/${name}@${dueMs}`) !== undefined) {
      if (life.runs.has(dueMs)) report(`has fired twice for ${dueMs}`);
      const sinceMs = dueMs - (life.lastIntervalMs ?? Number.NEGATIVE_INFINITY);
      if (sinceMs < MIN_EVERY_MS) report(`has fired twice within ${sinceMs} ms`);
      life.runs.add(dueMs);
      life.lastIntervalMs = next.cron === undefined ? dueMs : undefined;
    } else if (nextMs > dueMs && !this.#waitingKey(lastId) && !this.#keys.has(`value/${name}@${dueMs}`))
      report(`has lost its run for ${dueMs}`);
  }

  checkEnd({ fromMs, toMs, shown }: QuietPeriod): void {
    const { begun } = this.#history;
    const ids = new Set(begun.map(({ id }) => id));
    for (const id of this.#owed) if (!ids.has(id)) this.found.add(`run ${id} was added, but never began`);
    for (const [key, value] of this.#keys) {
      const [section, name = ''] = key.split('/');
      const record = section === 'schedule' ? scheduleOf(value) : undefined;
      if (record === undefined) continue;
      const report = (what: string): void =>
        this.found.add(`schedule ${name} ${what}`, {
          record: JSON.stringify(record),
          shown: JSON.stringify(shown),
        });
      const periodMs = periodOf(record);
      const own = begun.filter(({ id, atMs }) => id.startsWith(`${name}@`) && atMs >= fromMs && atMs < toMs);
      if (record.cron === undefined) {
        const times = [fromMs, ...own.map(({ atMs }) => atMs), toMs];
        for (let at = 1; at < times.length; at++) {
          const [pauseMs, isWhole] = [times[at]! - times[at - 1]!, at > 1 && at < times.length - 1];
          if (pauseMs > periodMs + LATE_MS || (isWhole && pauseMs < periodMs - LATE_MS))
            report(`pauses for ${Math.round(pauseMs)} ms, but its interval is ${periodMs}`);
        }
        continue;
      }
      for (const { id, atMs } of own) {
        const lateMs = Math.round(atMs - Number(id.split('@')[1]));
        if (lateMs < -1 || lateMs > LATE_MS) report(`began ${id} ${lateMs} ms after its time`);
      }
      for (let ms = Math.ceil(fromMs / periodMs) * periodMs; ms < toMs - LATE_MS; ms += periodMs) {
        if (ms <= (this.#lives.get(name)?.sinceMs ?? 0)) continue;
        // A late run also stands for the last time before it.
        const wasShown = shown.some(([startMs, endMs]) => startMs - MAX_PERIOD_MS <= ms && ms <= endMs);
        if (!wasShown && !ids.has(`${name}@${ms}`)) report(`has no run for ${ms}, with right clocks`);
      }
    }
  }
}

const isCoveredByLaterRun = ({ cron, gaps = [], nextRunMs = 0, lastRunMs = 0 }: ScheduleRecord): boolean =>
  cron !== undefined &&
  gaps.some(
    ([fromMs, toMs, isWhole]) =>
      fromMs < nextRunMs && nextRunMs < toMs && (!isWhole || nextRunMs < lastRunMs),
  );

function faultOfChange(
  old: ScheduleRecord | undefined,
  next: ScheduleRecord,
  { clocks }: ScheduleWrite,
): string | undefined {
  const [oldMs, nextMs = Number.POSITIVE_INFINITY] = [old?.nextRunMs, next.nextRunMs];
  if (old === undefined || oldMs === undefined) return undefined;
  if (old.everyMs === next.everyMs && old.cron === next.cron)
    return nextMs === oldMs ? undefined : 'has moved its run, although its rule is the same';
  if (clocks === undefined) return undefined;
  const [beforeMs, afterMs] = [clocks[0][clockOf(old)], clocks[1][clockOf(next)]];
  if (oldMs + TOLERANCE_MS <= beforeMs)
    return nextMs > afterMs + TOLERANCE_MS ? `has lost its due run for ${oldMs} in a change` : undefined;
  if (old.everyMs === undefined || next.everyMs === undefined) return undefined;
  const latestMs = Math.max(afterMs + TOLERANCE_MS, oldMs - old.everyMs + next.everyMs);
  return nextMs > latestMs ? 'has begun its interval anew in a change' : undefined;
}

/**
 * Fires a queue's schedules, which add a job at recurring times, and repairs their index.
 *
 * Each schedule has a `due` key that sorts by the time of its next run, so finding the due schedules takes
 * one short scan. For example, at 12:00 `fire` finds the `due` key of an hourly schedule. One move adds a
 * ready job and replaces that key with one for 13:00.
 *
 * Invariant: a `due` key is only a hint, because an old or imported schedule may have none. So
 * `check` examines every schedule when a dispatcher starts, when the schedule is written, and when the wall
 * clock goes back.
 */
import { keyAfter } from '../../foundation/record.ts';
import {
  type ClockName,
  type Clocks,
  isValidId,
  type Parts,
  placesOf,
  type Range,
  storeMsOf,
  timeText,
} from '../../layer_rules/queue/job_keys.ts';
import { type NewJob, when } from '../../layer_rules/queue/job_moves.ts';
import {
  afterRun,
  correctedRunMs,
  duePartsOf,
  rewoundRunMs,
  runIdOf,
  type ScheduleRecord,
  scheduleOf,
  waitsForClock,
} from '../../layer_rules/queue/schedule_rule.ts';
import type { Batch, Entry, QueueStore } from './queue_store.ts';

const MAX_CHANGED_NAMES = 10_000;
/**
 * When the wall clock jumps back by more than this, all schedules are checked. A smaller jump cannot make a
 * cron schedule miss a run.
 */
const MIN_STEP_BACK_MS = 1_000;
const NOT_VALID = 'a queue has a schedule that is not valid, and skips it';
const WAITS =
  'a schedule waits because the clock has gone back; if the clock is right, remove the schedule and add it again';

export class ScheduleRuns {
  /** The number of schedules that this dispatcher has read in its scans of all schedules. */
  checked = 0;
  readonly #store: QueueStore;
  readonly #warn: (message: string, error: unknown) => void;
  #unchecked: Range | undefined;
  readonly #changed = new Set<string>();
  /**
   * The largest value of `wallMs - storeMs` since the last scan of all schedules began. The store clock never
   * goes back, so a difference well below this shows that the wall clock has been set back.
   */
  #aheadMs = Number.POSITIVE_INFINITY;

  constructor(store: QueueStore, warn: (message: string, error: unknown) => void) {
    this.#store = store;
    this.#warn = warn;
  }

  get hasUnchecked(): boolean {
    return this.#unchecked !== undefined;
  }

  needsCheck({ storeMs, wallMs }: Clocks): boolean {
    if (wallMs - storeMs < this.#aheadMs - MIN_STEP_BACK_MS) this.checkAll();
    this.#aheadMs = Math.max(this.#aheadMs, wallMs - storeMs);
    return this.#unchecked !== undefined || this.#changed.size > 0;
  }

  checkAll(): void {
    this.#unchecked = this.#store.keys.range('schedule');
    this.#aheadMs = Number.NEGATIVE_INFINITY;
    this.#changed.clear();
  }

  noteChange(name: string): void {
    if (this.#changed.add(name).size > MAX_CHANGED_NAMES) this.checkAll();
  }

  /**
   * Checks schedules, and adds their repairs to the batch until it is full. There are two repairs:
   * - It restores a missing `due` key, the schedule's entry in the index of next runs.
   * - It corrects a next run that was computed while a clock was ahead.
   *
   * A checked schedule is not checked again. So if the batch is not committed, the caller must call
   * `checkAll`.
   */
  async check(batch: Batch, now: Clocks): Promise<void> {
    const store = this.#store;
    for (const name of this.#changed) {
      if (batch.isFull) return;
      this.#changed.delete(name);
      const entry = await store.get(['schedule', name]);
      if (entry !== undefined) await this.#check(batch, entry, now);
    }
    let range = this.#unchecked;
    if (range === undefined) return;
    for await (const entry of store.entries(range)) {
      // Stop if the batch is full. Also stop if `checkAll` has replaced `#unchecked` during an await: the
      // scan of all schedules must then start over, and this loop must not overwrite its position.
      if (batch.isFull || range !== this.#unchecked) return;
      range = { start: keyAfter(store.keys.key(entry.parts)), end: range.end };
      this.#unchecked = range;
      this.checked++;
      await this.#check(batch, entry, now);
    }
    if (range === this.#unchecked) this.#unchecked = undefined;
  }

  async #check(batch: Batch, { parts, value, modRevision }: Entry, now: Clocks): Promise<void> {
    const { moves } = this.#store;
    const [name, record] = [parts.at(-1)!, scheduleOf(value)];
    if (record === undefined || parts.length !== 2 || batch.has(name)) return;
    const nextRunMs = this.#tried(() => rewoundRunMs(record, now));
    if (nextRunMs === undefined && this.#tried(() => waitsForClock(record, now.wallMs)))
      this.#warn(WAITS, new Error(`the next run of ${name} is at ${new Date(record.nextRunMs!).toJSON()}`));
    const due = duePartsOf(name, record);
    const isMissing = due !== undefined && (await this.#store.get(due)) === undefined;
    if (nextRunMs === undefined && !isMissing) return;
    const writes =
      nextRunMs === undefined
        ? [moves.put(due!, true)]
        : this.#tried(() => moves.schedule(name, record, { ...record, nextRunMs }));
    if (writes !== undefined) batch.add(name, when([moves.unchanged(parts, modRevision)], writes));
  }

  /**
   * Adds to the batch a job for each schedule that is due by `clock`, and returns when the next one is due.
   * @param onMissed Called with the time of a run whose transaction failed because of a concurrent write.
   * That run may still be due.
   */
  async fire(
    batch: Batch,
    clock: ClockName,
    fromMs: number,
    now: Clocks,
    onMissed: (dueMs: number) => void,
  ): Promise<number> {
    const store = this.#store;
    const { moves } = store;
    for await (const { parts } of store.entries(store.keys.due(clock, timeText(fromMs)))) {
      const [dueMs, name] = [Number(parts[2]) || 0, parts.at(-1)!];
      if (dueMs > now[clock] || batch.isFull || batch.has(name)) return dueMs;
      const entry = await store.get(['schedule', name]);
      const record = scheduleOf(entry?.value);
      const isCurrent = duePartsOf(name, record)?.join('\0') === parts.join('\0');
      // If the job from this schedule's previous run is still waiting for a worker, add no job for this run.
      // Otherwise a schedule that fires faster than its jobs are handled would build up a backlog.
      const waiting = isCurrent ? await this.#unclaimedRun(name, record!) : undefined;
      const guards = [moves.unchanged(['schedule', name], entry?.modRevision ?? 0)];
      if (waiting !== undefined) guards.push(moves.unchanged(waiting.parts, waiting.modRevision));
      const writes = isCurrent && this.#run(name, record!, clock, now, waiting !== undefined);
      batch.add(name, when(guards, writes || [moves.remove(parts)]), (isDone) => {
        if (!isDone) onMissed(dueMs);
      });
    }
    return Number.POSITIVE_INFINITY;
  }

  #run(name: string, record: ScheduleRecord, clock: ClockName, now: Clocks, isLeftOut: boolean) {
    const { moves } = this.#store;
    // Build the writes inside `#tried`, which logs an exception and skips the schedule. Even `JSON.stringify`
    // can throw, on a payload that is nested too deeply for the stack.
    return this.#tried(() => {
      const dueMs = correctedRunMs(record, record.nextRunMs!, now);
      if (dueMs === undefined || dueMs > now[clock])
        return moves.schedule(name, record, { ...record, nextRunMs: dueMs });
      const id = runIdOf(name, dueMs);
      if (!isValidId(id)) throw new Error('its name is too long');
      const position = afterRun(record, dueMs, now);
      if (isLeftOut) return moves.schedule(name, record, { ...record, ...position });
      const job: NewJob = {
        id,
        payload: Buffer.from(JSON.stringify(record.payload)),
        place: { section: 'ready', atMs: storeMsOf(dueMs, clock, now), priority: record.priority ?? 0 },
        rememberMs: 0,
      };
      const next = moves.schedule(name, record, { ...record, ...position, lastRunMs: dueMs });
      return [...next, when(moves.isFree(id), moves.add(job, now.storeMs))];
    });
  }

  /** Returns the `ready` entry of the schedule's previous run, if no worker has claimed that job yet. */
  async #unclaimedRun(name: string, { lastRunMs }: ScheduleRecord): Promise<Entry | undefined> {
    if (lastRunMs === undefined) return undefined;
    const id = runIdOf(name, lastRunMs);
    const isReady = ([section]: Parts): boolean => section === 'ready';
    for (const parts of placesOf(id, (await this.#store.get(['place', id]))?.value).filter(isReady)) {
      const entry = await this.#store.get(parts);
      if (entry?.value === 0) return entry;
    }
    return undefined;
  }

  #tried<T>(compute: () => T): T | undefined {
    try {
      return compute();
    } catch (error) {
      this.#warn(NOT_VALID, error);
      return undefined;
    }
  }
}

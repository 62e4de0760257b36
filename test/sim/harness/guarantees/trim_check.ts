/**
 * Replays the commits of a log that is trimmed and dropped. An entry's value is its index among all appends.
 * - Entries end in order, and the head records the last one, unless a drop deletes it.
 * - No entry ends before the stored retention allows it, or else the one that it has asked for.
 * - A reader skips no entry. It gets a certain COMPACTED only if it has missed one, and an uncertain one only
 *   after a drop.
 * - A consumer handles entries once and in order, and counts those that it has missed.
 */
import type { LogOptions } from '../../../../src/layers/log.ts';
import { type Commit, changesIn } from '../events/commits.ts';
import { Violations } from '../events/observations.ts';

export const BRIEF = 'brief';
/** The consumer adds 1 to `[HANDLED, value]` for each entry. */
export const HANDLED = 'handled';

export interface TrimRecord {
  /** What each append has asked for, and a time of the store before it. */
  readonly appends: (LogOptions & { readonly afterMs: number; position?: string })[];
  /** The values that one reader has seen in a row, beginning with that of its position. */
  readonly runs: number[][];
  /** `byRevision` is that of a write after the error. */
  readonly refusals: { readonly after: number; readonly isCertain: boolean; readonly byRevision: number }[];
}

interface Entry {
  readonly value: number;
  readonly position: string;
  readonly revision: number;
  endedAt?: number;
}

export class TrimReplay {
  readonly found = new Violations('trimming');
  readonly entries: Entry[] = [];
  readonly counts = { trimmed: 0, drops: 0, missed: 0 };
  /** How many entries have ended. */
  ended = 0;
  /** A drop has deleted a part of the log, which then asks for no end, and has no exact counts. */
  isHalfDropped = false;
  readonly #record: TrimRecord;
  readonly #dropRevisions: number[] = [];
  #stored: LogOptions | undefined;
  /** The number of entries before the last drop. */
  #dropped = 0;
  #lastHandled = -1;

  constructor(record: TrimRecord) {
    this.#record = record;
  }

  apply(commit: Commit): void {
    const { revision, byMs = 0 } = commit;
    const keys = (section: string) => changesIn(commit, 'log', BRIEF, section);
    const changed = keys('entry').map(({ parts, value }) => ({ position: parts.join('-'), value }));
    for (const { position, value } of changed)
      if (value !== undefined) this.entries.push({ position, value: Number(value), revision });
    const ended = changed.filter(({ value }) => value === undefined).map(({ position }) => position);
    const due = this.entries.slice(this.ended, this.ended + ended.length);
    if (ended.sort().join() !== due.map(({ position }) => position).join())
      this.found.add(`the entries [${ended.join()}] have ended before older ones`, { revision });
    for (const entry of due) entry.endedAt = revision;
    const head = keys('head')[0]?.value as { gone: string } | undefined;
    if (head !== undefined && due.length > 0) this.#checkTrim(due, head.gone, revision, byMs);
    this.ended += due.length;
    const isDropped = keys('count').some(({ value }) => value === undefined);
    if (isDropped || (head === undefined && due.length > 0)) {
      this.#dropRevisions.push(revision);
      this.counts.drops++;
      this.isHalfDropped = !isDropped;
      if (isDropped) this.#dropped = this.entries.length;
    }
    for (const { value } of keys('rules')) this.#stored = value as LogOptions | undefined;
    this.#checkConsumer(commit);
  }

  #checkTrim(due: readonly Entry[], gone: string, revision: number, byMs: number): void {
    this.counts.trimmed += due.length;
    if (gone !== due.at(-1)!.position)
      this.found.add(`the head has ${gone}, but ${due.at(-1)!.position} has ended`, { revision });
    for (const [at, { value }] of due.entries()) {
      const asked = this.#record.appends[value]!;
      const { keepMs, maxEntries = Number.POSITIVE_INFINITY } = this.#stored ?? asked;
      const isExcess = this.entries.length - (this.ended + at) > maxEntries;
      if (!isExcess && byMs < asked.afterMs + keepMs && !this.isHalfDropped)
        this.found.add(`entry ${value} has ended after ${byMs - asked.afterMs} of ${keepMs} ms`, {
          revision,
        });
    }
  }

  #checkConsumer(commit: Commit): void {
    const { revision } = commit;
    const effects = changesIn(commit, HANDLED);
    const handled = effects.map(({ parts }) => this.#indexOf(Number(parts[0]))).sort((a, b) => a - b);
    const [first, last] = [handled[0], handled.at(-1)];
    if (first === undefined || last === undefined) return;
    const isSkipping = first > this.#lastHandled + 1 && this.entries[first - 1]!.endedAt === undefined;
    if (first <= this.#lastHandled || last - first >= handled.length || isSkipping)
      this.found.add(`the consumer has handled [${handled.join()}] after ${this.#lastHandled}`, { revision });
    const { count } = changesIn(commit, 'log', BRIEF, 'consumer')[0]!.value as { count: number };
    if (first >= this.#dropped && !this.isHalfDropped && count !== last + 1 - this.#dropped)
      this.found.add(`the consumer counts ${count} entries, not ${last + 1 - this.#dropped}`, { revision });
    this.counts.missed += first - this.#lastHandled - 1;
    this.#lastHandled = last;
  }

  /** REQUIRES: all commits that the clients have seen are applied. */
  checkReads(): void {
    const { entries, found } = this;
    for (const [value, { position }] of this.#record.appends.entries())
      if (position !== undefined && entries[this.#indexOf(value)]?.position !== position)
        found.add(`the append of ${value} has returned ${position}, which is not its position`);
    for (const run of this.#record.runs) {
      const from = this.#indexOf(run[0]!);
      if (run.some((value, at) => entries[from + at]?.value !== value))
        found.add(`a reader has seen [${run.join()}], and so has skipped or repeated an entry`);
    }
    for (const { after, isCertain, byRevision } of this.#record.refusals) {
      const at = this.#indexOf(after);
      const isFounded = isCertain
        ? (entries[at + 1]?.endedAt ?? byRevision) < byRevision
        : this.#dropRevisions.some((drop) => entries[at]!.revision < drop && drop < byRevision);
      if (!isFounded)
        found.add(`a reader after ${after} has got COMPACTED with isCertain ${isCertain} for no reason`);
    }
  }

  #indexOf(value: number): number {
    return this.entries.findIndex((entry) => entry.value === value);
  }
}

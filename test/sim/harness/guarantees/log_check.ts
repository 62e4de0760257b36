/**
 * Replays the commits of a log and of its consumer. An entry's value is its index among all appends, which is
 * the order of the calls.
 * - An entry is committed once, if it may have been appended, and always if its append has succeeded.
 * - `read` and `follow` return the entries in the order of their commits and calls, and omit none.
 * - The consumer's effects commit once for each entry, in that order, and its additions sum up.
 */
import { type Commit, changesIn } from '../events/commits.ts';
import { type Outcome, Violations } from '../events/observations.ts';

export const LOG = 'events';
/** The consumer adds 1 to `[HANDLED, value]` and to `[TOTAL]` for each entry. */
export const HANDLED = 'handled';
export const TOTAL = 'total';

export interface PageSeen {
  /** The value of the entry after which the page begins. */
  readonly after: number | undefined;
  readonly limit: number;
  /** A revision that was committed before the call. */
  readonly afterRevision: number;
  readonly values: readonly number[];
}

export interface LogRecord {
  /** The outcome of each append. All come from one store. */
  readonly appends: Outcome[];
  readonly pages: PageSeen[];
  /** The values that `follow` has yielded. */
  readonly followed: number[];
}

const ascending = (a: number, b: number): number => a - b;

export class LogReplay {
  readonly entries: { readonly value: number; readonly revision: number }[] = [];
  readonly found = new Violations('log');
  /** How many entries the consumer has handled. */
  handled = 0;
  readonly #record: LogRecord;
  #total = 0;

  constructor(record: LogRecord) {
    this.#record = record;
  }

  get isCaughtUp(): boolean {
    return Math.min(this.handled, this.#record.followed.length) >= this.entries.length;
  }

  apply(commit: Commit): void {
    const { revision } = commit;
    const { entries, found } = this;
    const appended = changesIn(commit, 'log', LOG, 'entry').map(({ value }) => Number(value));
    for (const value of appended.sort(ascending)) {
      if ((this.#record.appends[value] ?? 'fail') === 'fail' || entries.some((one) => one.value === value))
        found.add(`entry ${value} is committed twice, or although its append has failed`, { revision });
      entries.push({ value, revision });
    }
    const effects = changesIn(commit, HANDLED);
    const handled = effects.map(({ parts }) => Number(parts[0])).sort(ascending);
    const due = this.#values(this.handled, effects.length).sort(ascending);
    if (handled.join() !== due.join() || effects.some(({ value }) => value !== 1))
      found.add(`the consumer has handled [${handled.join()}], but [${due.join()}] were next`, { revision });
    this.handled += effects.length;
    this.#total = Number(changesIn(commit, TOTAL)[0]?.value ?? this.#total);
    if (this.#total !== this.handled)
      found.add(`the consumer's total is ${this.#total} after ${this.handled} entries`, { revision });
  }

  /** REQUIRES: all commits that the clients have seen are applied. */
  checkReads(): void {
    const { entries, found } = this;
    const { appends, pages, followed } = this.#record;
    const acknowledged = this.#values(0, entries.length).filter((value) => appends[value] === 'ok');
    const called = [...appends.keys()].filter((value) => appends[value] === 'ok');
    if (acknowledged.join() !== called.join())
      found.add(`the appends [${called.join()}] have succeeded, but the log has [${acknowledged.join()}]`);
    for (const { after, limit, afterRevision, values } of pages) {
      const from = entries.findIndex(({ value }) => value === after) + 1;
      const existed = entries.slice(from).filter(({ revision }) => revision <= afterRevision).length;
      const due = this.#values(from, Math.min(limit, Math.max(existed, values.length)));
      if (values.join() !== due.join())
        found.add(`read after ${after} returned [${values.join()}], expected [${due.join()}]`);
    }
    const at = followed.findIndex((value, index) => value !== entries[index]?.value);
    if (at >= 0) found.add(`follow yielded ${followed[at]} at index ${at}, expected ${entries[at]?.value}`);
  }

  /** REQUIRES: the cluster was healed, and the readers have had time to catch up. */
  checkEnd(): void {
    if (this.isCaughtUp) return;
    this.found.add(
      `of ${this.entries.length} entries, the consumer has handled ${this.handled} and follow has yielded ${this.#record.followed.length}`,
    );
  }

  #values(from: number, count: number): number[] {
    return this.entries.slice(from, from + count).map(({ value }) => value);
  }
}

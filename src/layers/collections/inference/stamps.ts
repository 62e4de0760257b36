/**
 * Recognizes "stamps": values that a schema takes from the clock or from a random generator.
 *
 * A transform that adds `createdAt: Date.now()` or `id: randomUUID()` returns a new value on every pass. An
 * update must keep the stored stamp, and must not mistake the difference for an effect of its own change. A
 * stamp is recognized by running the schema on the same input in different milliseconds. coarse_stamps.ts
 * handles the stamps that change more slowly.
 *
 * Invariant: no answer depends on whether the clock happens to tick between two passes.
 */
import { typeName } from '../../../client/codecs.ts';
import type { Ports } from '../../../foundation/ports.ts';
import { nextTurn } from '../../../foundation/turns.ts';
import { isSame, partAt, patternOf } from '../record_parts.ts';
import type { Cell } from './cells.ts';
import { timeOf } from './values.ts';

/**
 * The most event loop turns to wait for the wall clock to reach its next millisecond. Without a limit, the
 * wait would never end in an application's test that freezes the clock.
 */
const MAX_TURNS = 20_000;
const MAX_PASS_MS = 60_000;
const MAX_REMEMBERED = 1_000;

/**
 * Whether an update's change affects the schema's output for one part of the record, as a new `count` affects
 * a derived `total`. This compares the output for the new record with the two outputs for the stored record,
 * which were made before and after it.
 *
 * A value from the clock or a random generator differs in every run, so there a difference proves nothing.
 * Such a value counts as affected only if it is a time that does not lie between those of the two runs on the
 * stored record. A plain reading of the clock would lie between them.
 */
export function isAffected({ again, output, laterAgain, laterOutput }: Cell): boolean {
  if (isSame(output, again) || isSame(output, laterAgain)) return false;
  if (isSame(again, laterAgain) || isSame(output, laterOutput)) return true;
  const [firstMs, ownMs, lastMs] = [timeOf(again), timeOf(output), timeOf(laterAgain)];
  return firstMs < lastMs && lastMs - firstMs < MAX_PASS_MS && (ownMs < firstMs || ownMs > lastMs);
}

export class Stamps {
  readonly #ports: Pick<Ports, 'clock' | 'timers'>;
  /**
   * For each field, whether the schema fills it from the clock or a random generator. Finding that out means
   * waiting for the clock to tick, so the answer is cached, and a migration does not wait at every record.
   */
  readonly #known = new Map<string, boolean>();
  readonly #slow = new Map<string, Promise<boolean>>();

  constructor(ports: Pick<Ports, 'clock' | 'timers'>) {
    this.#ports = ports;
  }

  /**
   * Returns the parts of a record that the schema fills from the clock or a random generator. It compares
   * three runs of the schema, made in different milliseconds, and returns the parts that change both times.
   * One change is not enough: a time in whole seconds would then be returned only when the second happens to
   * roll over, and the answer would depend on luck.
   */
  async among(cells: readonly Cell[], pass: () => Promise<unknown>): Promise<Set<Cell>> {
    const nameOf = ({ path, output }: Cell): string =>
      `${patternOf(path)} ${typeName(output)} ${timeOf(output) > 0}`;
    const answers = new Map(cells.map((cell) => [cell, this.#known.get(nameOf(cell))]));
    const unknown = cells.filter((cell) => answers.get(cell) === undefined);
    if (unknown.length > 0) {
      const second = await this.#nextTick().then(pass);
      const third = await this.#nextTick().then(pass);
      if (this.#known.size > MAX_REMEMBERED) this.#known.clear();
      for (const cell of unknown) {
        const middle = partAt(second, cell.path);
        const isStamp = !isSame(cell.output, middle) && !isSame(middle, partAt(third, cell.path));
        answers.set(cell, isStamp);
        this.#known.set(nameOf(cell), isStamp);
      }
    }
    return new Set(cells.filter((cell) => answers.get(cell)));
  }

  /**
   * Whether the schema's output for a field changes within one second, which shows that it comes from the
   * clock. The first call for a field waits for that second, and later calls reuse the answer. If the clock
   * is frozen, nothing can be ruled out, so the answer is true.
   * @param pattern The field's path without list positions.
   * @param pass Runs the schema, and returns the field's values.
   */
  changesWithinSecond(pattern: string, pass: () => Promise<unknown>): Promise<boolean> {
    const find = async (): Promise<boolean> => {
      const [first, endMs] = [await pass(), this.nowMs() + 1_000];
      while (this.nowMs() <= endMs) if (!(await this.#nextTick())) return true;
      return !isSame(first, await pass());
    };
    if (this.#slow.size > MAX_REMEMBERED) this.#slow.clear();
    if (!this.#slow.has(pattern)) this.#slow.set(pattern, find());
    return this.#slow.get(pattern)!;
  }

  nowMs(): number {
    return this.#ports.clock.wallMs();
  }

  /**
   * Waits for the wall clock's next millisecond, and returns false if that does not come. It polls, because a
   * timer would never fire under the fake timers of an application's tests.
   */
  async #nextTick(): Promise<boolean> {
    const startMs = this.nowMs();
    for (let turns = 0; turns < MAX_TURNS && this.nowMs() === startMs; turns++)
      await nextTurn(this.#ports.timers);
    return this.nowMs() > startMs;
  }
}

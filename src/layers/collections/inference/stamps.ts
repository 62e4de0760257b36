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
 * The most event loop turns to wait for the wall clock's next millisecond. That never comes if an
 * application's test fakes the clock.
 */
const MAX_TURNS = 20_000;
const MAX_PASS_MS = 60_000;
const MAX_REMEMBERED = 1_000;

/**
 * Whether the schema's output for a part of the record differs because of what the update has changed, and
 * not because of the clock or chance. If the part differs in every run of the schema, this is true only for a
 * time outside the interval between the two runs on the stored record, where a clock reading would lie.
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
   * Caches whether the schema takes a field from the clock or from chance, so that a migration does not wait
   * for the clock at every record.
   */
  readonly #known = new Map<string, boolean>();
  readonly #slow = new Map<string, Promise<boolean>>();

  constructor(ports: Pick<Ports, 'clock' | 'timers'>) {
    this.#ports = ports;
  }

  /**
   * Returns the parts of a record that the schema takes from the clock or from chance: those that differ in
   * each of three runs, made in different milliseconds. Two runs would not do: a time in whole seconds
   * differs between them if the second happens to roll over.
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
   * Whether the schema's output for a field changes over one second, which this waits for once per field. If
   * the clock stands still, the answer is true, because the value may still come from the clock.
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

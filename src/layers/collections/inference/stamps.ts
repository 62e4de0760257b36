/**
 * Recognizes stamps: parts that a schema takes from the clock or from chance.
 *
 * Invariant: no answer depends on whether the clock ticks between two passes.
 */
import { typeName } from '../../../client/codecs.ts';
import type { Ports } from '../../../foundation/ports.ts';
import { nextTurn } from '../../../foundation/turns.ts';
import { isSame, partAt, patternOf } from '../record_parts.ts';
import type { Cell } from './cells.ts';
import { timeOf } from './values.ts';

/** A test may have stopped the clock. */
const MAX_TURNS = 20_000;
const MAX_PASS_MS = 60_000;
const MAX_REMEMBERED = 1_000;

/** Whether the function's change, and not the clock or chance, makes the schema return another part. */
export function isAffected({ again, output, laterAgain, laterOutput }: Cell): boolean {
  if (isSame(output, again) || isSame(output, laterAgain)) return false;
  if (isSame(again, laterAgain) || isSame(output, laterOutput)) return true;
  const [firstMs, ownMs, lastMs] = [timeOf(again), timeOf(output), timeOf(laterAgain)];
  return firstMs < lastMs && lastMs - firstMs < MAX_PASS_MS && (ownMs < firstMs || ownMs > lastMs);
}

export class Stamps {
  readonly #ports: Pick<Ports, 'clock' | 'timers'>;
  /** Spares a migration the wait at each record. */
  readonly #known = new Map<string, boolean>();
  readonly #slow = new Map<string, Promise<boolean>>();

  constructor(ports: Pick<Ports, 'clock' | 'timers'>) {
    this.#ports = ports;
  }

  /** Returns the cells that differ in every millisecond. Two waits tell those from a second that turns. */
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
   * Whether a place may have another value a second later. That holds too if the clock stands still.
   * @param pass Returns the values of the place.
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
   * Returns whether the clock has advanced.
   * Sets no timer, which would never fire under the fake timers of an application's tests.
   */
  async #nextTick(): Promise<boolean> {
    const startMs = this.nowMs();
    for (let turns = 0; turns < MAX_TURNS && this.nowMs() === startMs; turns++)
      await nextTurn(this.#ports.timers);
    return this.nowMs() > startMs;
  }
}

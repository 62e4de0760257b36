/**
 * Tells a stamp in seconds, hours or days from a derived value that only looks like a time, such as 2 GB in
 * bytes or a due date. Two passes in a row give the same value for both.
 *
 * A value is derived if it moves years into the past when the record's numbers shrink and its times move
 * back, which nothing that is added to the clock does. Any other is derived only if it is far from the
 * present, not rounded as a time is, and still the same a second later.
 */
import { typeName } from '../../../client/codecs.ts';
import { isAlike, keyOf, type Path, partOf, partsOf, patternOf, withParts } from '../record_parts.ts';
import { outputOf, refusedIn, tryRun } from '../schema_runs.ts';
import { type Case, passOver } from './case.ts';
import type { Cell } from './cells.ts';
import { columnsOf, leavesIn, timeOf } from './values.ts';

const MINUTE_MS = 60_000;
const DAY_MS = 86_400_000;
const YEAR_MS = 365.25 * DAY_MS;
/** Covers a date without its hour, in any time zone. */
const NEAR_MS = 2 * DAY_MS;
/** A multiple of four, so that a leap day stays one. */
const YEARS_BACK = 12;
/** Takes any number that looks like a time out of that range. */
const DIVISOR = 16;

/** @param round Some schemas refuse a fraction or 0, and a 1 that is rounded up does not shrink. */
function shrunk(value: unknown, round: (number: number) => number): unknown {
  if (typeof value === 'number') return round(value / DIVISOR);
  if (typeof value === 'bigint') return value / BigInt(DIVISOR);
  if (typeName(value) === 'Date') return new Date(Number(value) - YEARS_BACK * YEAR_MS);
  if (typeof value !== 'string') return value;
  return value.replace(/^2\d{3}(?=-\d\d)/, (year) => String(Number(year) - YEARS_BACK));
}

/** Reads `value` as a time in the form and unit of `like`. */
function timeLike(value: unknown, like: unknown): number {
  if (typeName(value) !== typeName(like)) return Number.NaN;
  return Number.isNaN(Number(like))
    ? Date.parse(String(value))
    : (Number(value) * timeOf(like)) / Number(like);
}

/** Whether a time is the start or the end of a minute in the years around now, or of any day. */
function isRounded(atMs: number, nowMs: number): boolean {
  const unitMs = Math.abs(atMs - nowMs) < 2 * YEAR_MS ? MINUTE_MS : DAY_MS;
  const localMs = atMs - new Date(atMs).getTimezoneOffset() * MINUTE_MS;
  return [atMs, localMs].some((ms) => [0, 1, 1_000].some((restMs) => (ms + restMs) % unitMs === 0));
}

/** The coarse stamps of one changed record. */
export class CoarseStamps {
  readonly #given: Case;
  readonly #derived = new Map<string, boolean>();
  #columns: ReturnType<typeof columnsOf> | undefined;

  constructor(given: Case) {
    this.#given = given;
  }

  /**
   * Whether the schema moves a time forward in a cell that may be a stamp.
   * @param isChanged The function may have moved the time, so only one near the present counts.
   */
  async isRenewed(cell: Pick<Cell, 'stored' | 'output' | 'path'>, isChanged: boolean): Promise<boolean> {
    const { stored, output, path } = cell;
    if (!isAlike(stored, output)) {
      const counts = !isChanged || Math.abs(timeOf(output) - this.#given.stamps.nowMs()) < NEAR_MS;
      return timeOf(output) > timeOf(stored) && counts && this.mayBeAt(path, output);
    }
    for (const [name, part] of partsOf(stored))
      if (
        await this.isRenewed({ stored: part, output: partOf(output, name), path: [...path, name] }, isChanged)
      )
        return true;
    return false;
  }

  /** Whether a value of the schema's output that looks like a time may be a stamp. */
  async mayBeAt(path: Path, value: unknown): Promise<boolean> {
    const { stamps, root } = this.#given;
    const [pattern, atMs, nowMs] = [patternOf(path), timeOf(value), stamps.nowMs()];
    if (!this.#derived.has(pattern)) this.#derived.set(pattern, await this.#isDerived(pattern));
    if (this.#derived.get(pattern)) return false;
    if (Math.abs(atMs - nowMs) < NEAR_MS || isRounded(atMs, nowMs)) return true;
    return stamps.changesWithinSecond(pattern, async () =>
      columnsOf(await passOver(this.#given, root.input)).get(pattern),
    );
  }

  /** The values of a list are compared in their order of size, because the schema may sort its items. */
  async #isDerived(pattern: string): Promise<boolean> {
    const { root, run, stamps } = this.#given;
    const sorted = (column: readonly { value: unknown }[] = []): unknown[] =>
      column.map(({ value }) => value).sort((a, b) => Number(a) - Number(b) || timeOf(a) - timeOf(b));
    this.#columns ??= columnsOf(root.output);
    const values = sorted(this.#columns.get(pattern));
    const inputs = leavesIn(root.input).filter(({ path }) => patternOf(path) !== pattern);
    for (const round of [Math.ceil, Math.floor, Number]) {
      const changes = inputs.map(({ path, value }) => [path, shrunk(value, round)] as const);
      const result = await tryRun(run, withParts(root.input, changes));
      // A field with few valid values, such as a version, stays as it is.
      const refused = refusedIn(result);
      const allowed = changes.filter(([path]) => !refused.has(keyOf(path)));
      const output = outputOf(result) ?? (await passOver(this.#given, withParts(root.input, allowed)));
      const found = sorted(columnsOf(output).get(pattern));
      const hasMovedBack = (value: unknown, at: number): boolean =>
        !(timeOf(value) > 0) ||
        timeLike(found[at], value) < Math.min(timeOf(value), stamps.nowMs()) - (YEARS_BACK / 2) * YEAR_MS;
      if (values.length > 0 && found.length === values.length && values.every(hasMovedBack)) return true;
    }
    return false;
  }
}

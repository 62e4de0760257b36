/**
 * Distinguishes a "coarse stamp", a reading of the clock in seconds, hours or days, from a derived value that
 * only looks like a time.
 *
 * `createdAt: Math.floor(Date.now() / 1000)` and `bytes: gigabytes * 1e9` both give a number near 2e9, and
 * both give the same number in two passes in a row, so stamps.ts cannot tell them apart. But a migration may
 * recompute `bytes`, and must not renew `createdAt`.
 *
 * The test is to run the schema on a record whose numbers are shrunk and whose dates are moved years back. A
 * value that then moves years into the past is derived, because the clock plus an offset would not. Any other
 * value may be a stamp, unless it is far from the present, is not rounded as a time would be, and is still
 * the same a second later.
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
/** A time this close to now counts as the present. Two days cover today's date in any time zone. */
const NEAR_MS = 2 * DAY_MS;
/**
 * To test whether a schema computes a time from the record or reads it from the clock, the record's dates are
 * moved back by this many years. Only a computed time moves with them. The number is a multiple of four, so
 * that February 29 stays a valid date.
 */
const YEARS_BACK = 12;
/**
 * To test whether a schema computes a time from the record or reads it from the clock, the record's numbers
 * are divided by this. Only a computed time changes with them. The divisor exceeds 10, so that a number that
 * looks like a Unix time (1e9 to 1e10 seconds) leaves that range.
 */
const DIVISOR = 16;

/**
 * Divides a number by `DIVISOR`, moves a date back by `YEARS_BACK`, and returns any other value unchanged.
 * @param round Rounds the divided number. The caller tries up, down and not at all, because no one way suits
 *   every schema: some reject a fraction or 0, and rounding up does not shrink a 1.
 */
function shrunk(value: unknown, round: (number: number) => number): unknown {
  if (typeof value === 'number') return round(value / DIVISOR);
  if (typeof value === 'bigint') return value / BigInt(DIVISOR);
  if (typeName(value) === 'Date') return new Date(Number(value) - YEARS_BACK * YEAR_MS);
  if (typeof value !== 'string') return value;
  return value.replace(/^2\d{3}(?=-\d\d)/, (year) => String(Number(year) - YEARS_BACK));
}

/**
 * Converts `value` to a Unix time in milliseconds, assuming that it has the same form and unit as the time
 * `like`. For example, if `like` is in seconds, `value` is multiplied by 1,000.
 */
function timeLike(value: unknown, like: unknown): number {
  if (typeName(value) !== typeName(like)) return Number.NaN;
  return Number.isNaN(Number(like))
    ? Date.parse(String(value))
    : (Number(value) * timeOf(like)) / Number(like);
}

/**
 * Whether a time looks rounded, like 12:30:00.000, or like the end of a period, 23:59:59 or 23:59:59.999.
 * Within two years of now, any boundary of a minute counts. Further away, only a boundary of a day does, in
 * UTC or local time.
 */
function isRounded(atMs: number, nowMs: number): boolean {
  const unitMs = Math.abs(atMs - nowMs) < 2 * YEAR_MS ? MINUTE_MS : DAY_MS;
  const localMs = atMs - new Date(atMs).getTimezoneOffset() * MINUTE_MS;
  return [atMs, localMs].some((ms) => [0, 1, 1_000].some((restMs) => (ms + restMs) % unitMs === 0));
}

/**
 * Guesses which times in one record the schema reads from the clock in coarse units, such as
 * `Math.floor(Date.now() / 1000)`. An update must not overwrite such a `createdAt`. But it is hard to tell
 * from a value that is computed from other fields, because both are the same in two runs in a row.
 */
export class CoarseStamps {
  readonly #given: Case;
  readonly #derived = new Map<string, boolean>();
  #columns: ReturnType<typeof columnsOf> | undefined;

  constructor(given: Case) {
    this.#given = given;
  }

  /**
   * Whether the schema would replace a stored time in this part of the record by a later one that may come
   * from the clock, as when it sets `createdAt` anew.
   * @param isChanged True if the later time may instead result from what the update has changed. Then only a
   *   time near the present counts as coming from the clock.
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

  /** Whether the schema may have taken `value`, which looks like a time, from the clock. */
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

  /**
   * Whether the schema computes the times in a field from the rest of the record, and not from the clock. The
   * test runs the schema on a copy of the record with smaller numbers and earlier dates. A computed time then
   * moves years back, and a reading of the clock does not. If the field is in the items of a list, its values
   * are sorted before they are compared, because the schema may reorder the items.
   */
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
      // If the schema rejects some shrunk values, such as a version number, retry with those unchanged.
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

/**
 * Remembers how many keys large ranges hold. etcd's protocol counts the whole range for every page of a list,
 * which would otherwise read all of its blocks each time.
 *
 * Invariants:
 * - A followed range hears of every key that is created or deleted, so its count holds from its last change
 *   up to the newest revision. Any other count holds at one revision.
 * - The counts are a cache for reads. Commands never use them.
 */
import { compareKeys } from '../../foundation/record.ts';

/** A smaller range is cheap to count. */
const MIN_KEYS = 1_000;
/** Every new key and every delete is compared with the followed ranges. */
const MAX_FOLLOWED = 32;
const MAX_FIXED = 64;

export interface Bounds {
  readonly start: Uint8Array;
  readonly end: Uint8Array;
}

interface Counted extends Bounds {
  /** The first revision at which the count holds. */
  revision: number;
  /** Until `isKnown`, only the change since the following began. */
  count: number;
  isKnown: boolean;
}

export class RangeCounts {
  /** Both lists are ordered from the least recently used. */
  #followed: Counted[] = [];
  readonly #fixed: Counted[] = [];

  /** Call when a key is created (1) or deleted (-1). */
  changed(key: Uint8Array, by: 1 | -1, revision: number): void {
    for (const range of this.#followed) {
      if (compareKeys(key, range.start) < 0 || compareKeys(key, range.end) >= 0) continue;
      range.count += by;
      range.revision = revision;
    }
  }

  /** Whether `find` may succeed at some revision. */
  mayKnow(bounds: Bounds): boolean {
    const isSame = (range: Counted): boolean => range.isKnown && hasBounds(range, bounds);
    return this.#followed.some(isSame) || this.#fixed.some(isSame);
  }

  /** REQUIRES: `revision` is not above the newest. */
  find(bounds: Bounds, revision: number): number | undefined {
    return (
      use(
        this.#followed,
        (range) => range.isKnown && range.revision <= revision && hasBounds(range, bounds),
      ) ?? use(this.#fixed, (range) => range.revision === revision && hasBounds(range, bounds))
    );
  }

  /**
   * Starts to follow a range that is being counted. Call the result with the count, or with undefined if the
   * counting failed.
   * REQUIRES: `revision` is the newest.
   */
  follow(bounds: Bounds, revision: number): (count: number | undefined) => void {
    const followed = this.#followed;
    if (followed.length >= 2 * MAX_FOLLOWED || followed.some((range) => hasBounds(range, bounds)))
      return () => undefined;
    const range = counted(bounds, revision, 0, false);
    followed.push(range);
    return (count) => {
      range.count += count ?? 0;
      range.isKnown = true;
      if (count === undefined || count < MIN_KEYS)
        this.#followed = this.#followed.filter((one) => one !== range);
      else if (this.#followed.length > MAX_FOLLOWED) this.#followed.shift();
    };
  }

  /** Remembers a count at one revision: that of the rest of a list, for its next page. */
  remember(bounds: Bounds, revision: number, count: number): void {
    if (count < MIN_KEYS) return;
    if (this.#fixed.push(counted(bounds, revision, count, true)) > MAX_FIXED) this.#fixed.shift();
  }
}

function counted({ start, end }: Bounds, revision: number, count: number, isKnown: boolean): Counted {
  return { start: new Uint8Array(start), end: new Uint8Array(end), revision, count, isKnown };
}

function hasBounds(range: Bounds, { start, end }: Bounds): boolean {
  return compareKeys(range.start, start) === 0 && compareKeys(range.end, end) === 0;
}

/** Returns the count of the first match, and moves it to the end of the list. */
function use(ranges: Counted[], matches: (range: Counted) => boolean): number | undefined {
  const at = ranges.findIndex(matches);
  if (at < 0) return undefined;
  ranges.push(...ranges.splice(at, 1));
  return ranges.at(-1)!.count;
}

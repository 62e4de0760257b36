/**
 * Remembers key ranges in which a scan found only deleted keys, so that later scans jump over them. Without
 * this, the first key of a queue would cost a walk over every job that history still holds.
 *
 * Invariants:
 * - No key of a range is live at the range's revision or at any later one. A put into a range splits it.
 * - Only a scan of the newest revision adds ranges, and only where no put has landed since the scan began.
 * - The ranges are sorted and disjoint. They are a cache: forgetting one changes no result.
 */
import { compareKeys, keyAfter, type ScanRequest } from '../../foundation/record.ts';

/** A shorter gap is cheaper to walk than to remember. */
const MIN_TOMBSTONES = 16;
const MAX_BYTES = 2 * 1024 * 1024;
/** Estimated memory of a range without its keys. */
const RANGE_OVERHEAD_BYTES = 512;
/** Every put checks the waiting scans that may still add ranges. Further ones add none. */
const MAX_WAITING_SCANS = 16;

interface DeadRange {
  readonly start: Uint8Array;
  readonly end: Uint8Array;
  readonly revision: number;
  /** An estimate of the walk that the range saves. */
  readonly tombstones: number;
  /** The lowest are evicted first (GreedyDual: Young, Algorithmica 1994). */
  priority: number;
}

/** The part of a scan's range that no put has touched since the scan began. */
interface UntouchedRange {
  start: Uint8Array;
  end: Uint8Array | undefined;
  readonly reverse: boolean;
}

export class DeadRanges {
  /** At or above the revision of every record. */
  newestRevision: number;
  /** The sum of the ranges' estimates. */
  tombstones = 0;
  readonly #maxBytes: number;
  #ranges: DeadRange[] = [];
  #bytes = 0;
  /** The priority of the last evicted range. It lets ranges in use overtake long ones that nobody reads. */
  #basePriority = 0;
  readonly #waiting = new Set<UntouchedRange>();

  constructor(newestRevision: number, maxBytes = MAX_BYTES) {
    this.newestRevision = newestRevision;
    this.#maxBytes = maxBytes;
  }

  get size(): number {
    return this.#ranges.length;
  }

  /** Call for every version that is written. */
  written(key: Uint8Array, revision: number, isLive: boolean): void {
    if (revision > this.newestRevision) this.newestRevision = revision;
    if (!isLive) return;
    if (this.#ranges.length > 0) this.#split(key);
    if (this.#waiting.size > 0) for (const untouched of this.#waiting) shrink(untouched, key);
  }

  /**
   * Returns where a scan continues if its position is in a range that is dead at `revision`. A position lies
   * between keys: it is the start of a forward scan, or the end of a reverse one.
   */
  skip(position: Uint8Array, reverse: boolean, revision: number): Uint8Array | undefined {
    const range = this.#ranges[this.#firstEndingAfter(position, reverse)];
    if (range === undefined || range.revision > revision) return undefined;
    const order = compareKeys(range.start, position);
    if (reverse ? order >= 0 : order > 0) return undefined;
    range.priority = this.#basePriority + range.tombstones;
    return reverse ? range.start : range.end;
  }

  /**
   * Merges a range with those that it overlaps or touches. Keeps the arrays.
   * REQUIRES: no key in it is live at the newest revision.
   */
  add(start: Uint8Array, end: Uint8Array, tombstones: number): void {
    const ranges = this.#ranges;
    const from = this.#firstEndingAfter(start, true);
    let to = from;
    let merged = { start, end, tombstones };
    for (; to < ranges.length && compareKeys(ranges[to]!.start, end) <= 0; to++) {
      const other = ranges[to]!;
      merged = {
        start: compareKeys(other.start, merged.start) < 0 ? other.start : merged.start,
        end: compareKeys(other.end, merged.end) > 0 ? other.end : merged.end,
        tombstones: merged.tombstones + other.tombstones,
      };
    }
    const priority = this.#basePriority + merged.tombstones;
    this.#replace(from, to, [
      rangeOf(merged.start, merged.end, this.newestRevision, merged.tombstones, priority),
    ]);
  }

  /** Keeps `untouched` clear of later puts until `unwatch`. Returns false if too many are watched. */
  watch(untouched: UntouchedRange): boolean {
    if (this.#waiting.size >= MAX_WAITING_SCANS) return false;
    this.#waiting.add(untouched);
    return true;
  }

  unwatch(untouched: UntouchedRange): void {
    this.#waiting.delete(untouched);
  }

  #split(key: Uint8Array): void {
    const at = this.#firstEndingAfter(key, false);
    const range = this.#ranges[at];
    if (range === undefined || compareKeys(range.start, key) > 0) return;
    // Which part has the tombstones is unknown. Halving makes the fragments of many puts the first to go.
    const tombstones = range.tombstones / 2;
    const priority = range.priority - tombstones;
    const parts = [
      rangeOf(range.start, new Uint8Array(key), range.revision, tombstones, priority),
      rangeOf(keyAfter(key), range.end, range.revision, tombstones, priority),
    ];
    this.#replace(at, at + 1, parts);
  }

  #replace(from: number, to: number, parts: readonly DeadRange[]): void {
    const added = parts.filter(({ start, end }) => compareKeys(start, end) < 0);
    const removed = this.#ranges.splice(from, to - from, ...added);
    this.#bytes += bytesOf(added) - bytesOf(removed);
    this.tombstones += tombstonesOf(added) - tombstonesOf(removed);
    while (this.#bytes > this.#maxBytes) this.#evict();
  }

  /** Evicts a quarter of the ranges, so that sorting them is rare. */
  #evict(): void {
    const byPriority = this.#ranges.toSorted((a, b) => a.priority - b.priority);
    const victims = byPriority.slice(0, Math.ceil(byPriority.length / 4));
    const evicted = new Set(victims);
    this.#basePriority = Math.max(this.#basePriority, victims.at(-1)!.priority);
    this.#ranges = this.#ranges.filter((range) => !evicted.has(range));
    this.#bytes -= bytesOf(victims);
    this.tombstones -= tombstonesOf(victims);
  }

  /** Returns the index of the first range whose end is above `key`, or with `orAt` at least `key`. */
  #firstEndingAfter(key: Uint8Array, orAt: boolean): number {
    const ranges = this.#ranges;
    let low = 0;
    let high = ranges.length;
    while (low < high) {
      const middle = (low + high) >>> 1;
      const order = compareKeys(ranges[middle]!.end, key);
      if (order > 0 || (orAt && order === 0)) high = middle;
      else low = middle + 1;
    }
    return low;
  }
}

function rangeOf(
  start: Uint8Array,
  end: Uint8Array,
  revision: number,
  tombstones: number,
  priority: number,
): DeadRange {
  return { start, end, revision, tombstones, priority };
}

function bytesOf(ranges: readonly DeadRange[]): number {
  return ranges.reduce((sum, { start, end }) => sum + start.length + end.length + RANGE_OVERHEAD_BYTES, 0);
}

function tombstonesOf(ranges: readonly DeadRange[]): number {
  return ranges.reduce((sum, { tombstones }) => sum + tombstones, 0);
}

/** Ends the range before `key`, in the direction of its scan. */
function shrink(untouched: UntouchedRange, key: Uint8Array): void {
  const { start, end, reverse } = untouched;
  if (compareKeys(key, start) < 0 || (end !== undefined && compareKeys(key, end) >= 0)) return;
  if (reverse) untouched.start = keyAfter(key);
  else untouched.end = new Uint8Array(key);
}

/** One scan's use of the dead ranges. A gap is a stretch of deleted keys between two live ones. */
export class GapTracker {
  readonly #dead: DeadRanges;
  readonly #request: ScanRequest;
  /** Undefined if the scan may add no range. */
  #untouched: UntouchedRange | undefined;
  /** Whether the current gap runs through a known range. */
  #isKnown = false;
  /** The tombstones of the current gap that no range covers yet. */
  #tombstones = 0;
  #lastTombstone: Uint8Array | undefined;

  constructor(dead: DeadRanges, request: ScanRequest) {
    this.#dead = dead;
    this.#request = request;
    const { start, end, reverse, revision } = request;
    if (revision >= dead.newestRevision) this.#untouched = { start, end, reverse };
  }

  get isInGap(): boolean {
    return this.#isKnown || this.#tombstones > 0;
  }

  /** Returns the first position at or after `position`, in the scan's direction, that is not known dead. */
  skip(position: Uint8Array): Uint8Array {
    const { reverse, revision } = this.#request;
    const next = this.#dead.skip(position, reverse, revision);
    if (next === undefined) return position;
    this.#isKnown = true;
    return next;
  }

  /** `key` must stay valid until `record` or `endGap`. */
  tombstone(key: Uint8Array): void {
    this.#tombstones++;
    this.#lastTombstone = key;
  }

  /** Call at a live key. `lastLive` is the one before it, if the scan has met one. */
  endGap(lastLive: Uint8Array | undefined): void {
    this.record(lastLive);
    this.#tombstones = 0;
    this.#isKnown = false;
  }

  /**
   * Adds the current gap to the dead ranges, if it is worth it. The range ends at the last tombstone, so that
   * puts at the tail of an empty queue do not split it.
   */
  record(lastLive: Uint8Array | undefined): void {
    const last = this.#lastTombstone;
    const untouched = this.#untouched;
    this.#lastTombstone = undefined;
    if (last === undefined || untouched === undefined) return;
    if (!this.#isKnown && this.#tombstones < MIN_TOMBSTONES) return;
    const { reverse } = this.#request;
    const start = reverse ? last : lastLive === undefined ? this.#request.start : keyAfter(lastLive);
    const end = reverse ? (lastLive ?? this.#request.end) : keyAfter(last);
    if (end === undefined || compareKeys(start, untouched.start) < 0) return;
    if (untouched.end !== undefined && compareKeys(end, untouched.end) > 0) return;
    this.#dead.add(new Uint8Array(start), new Uint8Array(end), this.#tombstones);
    this.#tombstones = 0;
    this.#isKnown = true;
  }

  /** Call before the scan first waits, and the result when it has ended. */
  watchPuts(): () => void {
    const untouched = this.#untouched;
    if (untouched === undefined || !this.#dead.watch(untouched)) this.#untouched = undefined;
    return () => untouched && this.#dead.unwatch(untouched);
  }
}

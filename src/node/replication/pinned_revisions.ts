/**
 * Temporarily protects revisions from automatic compaction while a paginated read, such as a scan, uses them.
 *
 * Invariants:
 * - A pin expires `PIN_MS` after its last use, so an abandoned scan cannot retain history forever.
 * - At most `MAX_PINS` revisions are pinned. Beyond that, the least recently used pin is evicted.
 */
const PIN_MS = 30_000;
const MAX_PINS = 10_000;

export class PinnedRevisions {
  /** Maps each pinned revision to its expiry time, least recently used first. */
  #lastTouched = 0;
  readonly #expiries = new Map<number, number>();
  readonly #nowMs: () => number;

  constructor(nowMs: () => number) {
    this.#nowMs = nowMs;
  }

  /** Marks a revision as in use from now for PIN_MS. */
  touch(revision: number): void {
    // A map leaves a deleted entry in its chain, so moving the same key again and again gets slow.
    if (revision !== this.#lastTouched) this.#expiries.delete(revision);
    this.#lastTouched = revision;
    this.#expiries.set(revision, this.#nowMs() + PIN_MS);
    if (this.#expiries.size > MAX_PINS) {
      for (const oldest of this.#expiries.keys()) {
        this.#expiries.delete(oldest);
        break;
      }
    }
  }

  /** The lowest pinned revision; Infinity when nothing is pinned. */
  lowest(): number {
    const nowMs = this.#nowMs();
    let lowest = Number.POSITIVE_INFINITY;
    for (const [revision, lapseMs] of this.#expiries) {
      if (lapseMs <= nowMs) this.#expiries.delete(revision);
      else if (revision < lowest) lowest = revision;
    }
    return lowest;
  }
}

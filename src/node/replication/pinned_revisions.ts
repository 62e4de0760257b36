/**
 * Temporarily protects revisions from automatic compaction while a paginated read, such as a scan, uses them.
 *
 * Invariant: a pin expires `PIN_MS` after its last use, or up to `PERIOD_MS` later, so an abandoned scan
 * cannot retain history forever.
 */
const PIN_MS = 30_000;
const PERIOD_MS = 1_000;

export class PinnedRevisions {
  /** The lowest revision that was used in each period, oldest period first. */
  readonly #periods: { readonly startMs: number; lastUseMs: number; revision: number }[] = [];
  readonly #nowMs: () => number;

  constructor(nowMs: () => number) {
    this.#nowMs = nowMs;
  }

  /** Marks a revision as in use from now for PIN_MS. */
  touch(revision: number): void {
    const nowMs = this.#nowMs();
    const period = this.#periods.at(-1);
    if (period === undefined || nowMs - period.startMs >= PERIOD_MS) {
      this.#dropExpired(nowMs);
      this.#periods.push({ startMs: nowMs, lastUseMs: nowMs, revision });
    } else {
      period.revision = Math.min(period.revision, revision);
      period.lastUseMs = nowMs;
    }
  }

  /** The lowest pinned revision; Infinity when nothing is pinned. */
  lowest(): number {
    this.#dropExpired(this.#nowMs());
    return Math.min(...this.#periods.map(({ revision }) => revision));
  }

  #dropExpired(nowMs: number): void {
    while ((this.#periods[0]?.lastUseMs ?? nowMs) + PIN_MS <= nowMs) this.#periods.shift();
  }
}

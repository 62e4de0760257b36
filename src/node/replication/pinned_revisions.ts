/**
 * Temporarily protects revisions from automatic compaction while a paginated read, such as a scan, uses them.
 * Clients renew the pin of a slow scan (scan_holds.ts), and followers report theirs (pin_reports.ts).
 *
 * For example, a scan at revision 100 calls `touch(100)` for each page. `lowest` then returns at most 100,
 * and the leader does not compact beyond it (leader_duties.ts), so the next page is still readable.
 *
 * Invariant: a pin expires a fixed time after its last use, or up to `PERIOD_MS` later, so an abandoned scan
 * cannot retain history forever.
 */
const PIN_MS = 30_000;
/**
 * A follower reports the lowest revision that its scans read, and repeats the report every second. The leader
 * protects that revision from history compaction for this long after each report.
 */
const REPORT_MS = 10_000;
const PERIOD_MS = 1_000;

export class PinnedRevisions {
  readonly #own: ExpiringMinimum;
  readonly #reported: ExpiringMinimum;

  constructor(nowMs: () => number) {
    this.#own = new ExpiringMinimum(nowMs, PIN_MS);
    this.#reported = new ExpiringMinimum(nowMs, REPORT_MS);
  }

  /** Marks a revision as in use on this node. */
  touch(revision: number): void {
    this.#own.add(revision);
  }

  /** Marks a revision as in use on a follower. */
  report(revision: number): void {
    this.#reported.add(revision);
  }

  /** The lowest pinned revision; Infinity when nothing is pinned. */
  lowest(): number {
    return Math.min(this.#own.lowest(), this.#reported.lowest());
  }

  /**
   * The lowest revision that this node's own readers use, which a follower reports to the leader. It excludes
   * the revisions that other nodes have reported, or two nodes could keep renewing each other's pin.
   */
  lowestOwn(): number {
    return this.#own.lowest();
  }
}

/** The lowest of the revisions that were added within the last `lifeMs`. */
class ExpiringMinimum {
  /** The lowest revision that was added in each span of `PERIOD_MS`, oldest first. */
  readonly #periods: { readonly startMs: number; lastUseMs: number; revision: number }[] = [];
  readonly #nowMs: () => number;
  readonly #lifeMs: number;

  constructor(nowMs: () => number, lifeMs: number) {
    this.#nowMs = nowMs;
    this.#lifeMs = lifeMs;
  }

  add(revision: number): void {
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

  lowest(): number {
    if (this.#periods.length === 0) return Number.POSITIVE_INFINITY;
    this.#dropExpired(this.#nowMs());
    return Math.min(...this.#periods.map(({ revision }) => revision));
  }

  #dropExpired(nowMs: number): void {
    while ((this.#periods[0]?.lastUseMs ?? nowMs) + this.#lifeMs <= nowMs) this.#periods.shift();
  }
}

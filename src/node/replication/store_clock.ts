/**
 * The store clock: the time that the leader stamps on log entries, and the basis of all TTLs.
 *
 * For example, a key that is put at store time T with a TTL of 10 s expires at store time T + 10 s, whichever
 * node leads by then.
 *
 * Store time must not follow the current leader's wall clock, because a wrong one would expire leases early
 * or never. Store time therefore runs on monotonic clocks. The leader broadcasts its time several times a
 * second. Each follower keeps the offset from its own monotonic clock and continues from it if elected. The
 * leader slews towards its wall clock by at most 1%, so store time stays close to the time of day. Only a
 * node that has received no time since startup begins from its wall clock, and never earlier than the applied
 * store time.
 *
 * Monotonic clocks stand still while a machine sleeps. A sole voter has no peer to disagree with, so it
 * follows its wall clock forward at once. In any other cluster, store time lags behind the wall clock
 * afterwards. TTLs are then granted in the lagging time, and would end early if store time jumped forward. So
 * a restart keeps the lag (clock_check.ts saves it). Store time jumps to remove the lag only while the store
 * has no lease and no key with a TTL.
 *
 * Invariants:
 * - `nowMs` is never earlier than the applied store time. On a leader it never decreases, with one exception.
 *   If a sole voter's wall clock jumps forward and is then set back, store time follows it back, unless an
 *   entry with the later time has been applied.
 * - Across a leader change, store time may step back by up to one message delay, which includes a pause of
 *   the receiver. A follower cannot tell whether a message was delayed or the leader's time is really
 *   earlier. It adopts the earlier time, so that no TTL ends early. The state machine hides the step by using
 *   the largest entry time so far.
 * - Between steps, its rate differs from the monotonic clock's by at most `SLEW`.
 */
import type { Clock } from '../../foundation/ports.ts';

/** How much faster or slower than its monotonic clock a leader's time may run. */
export const SLEW = 0.01;
/** Slewing corrects a small offset of the store clock from the wall clock in about this time. */
const SETTLE_MS = 1_000;
/**
 * A follower estimates the store time from the times that the leader broadcasts. A delayed message carries a
 * stale time, so the follower uses the least delayed message of the current and the previous window of this
 * length. The window is short, because the leader's clock may run slower than the follower's, and an estimate
 * from an old message would then be ahead.
 */
export const WINDOW_MS = 1_000;
/**
 * The store clock jumps only to correct an offset from the wall clock above this, and slews to correct a
 * smaller one. That holds for removing a lag and for undoing a forward jump. Two jumps are made at any size:
 * following a sole voter's wall clock forward, and removing the lag with which a node has restarted.
 */
const MIN_STEP_MS = 1_000;

export class StoreClock {
  readonly #clock: Clock;
  readonly #appliedMs: () => number;
  readonly #isSoleVoter: () => boolean;
  #known = false;
  /**
   * How far the store time is known to be behind the wall clock. When a sole voter's wall clock jumps
   * forward, the store time jumps by the same amount and keeps this lag. Removing the lag too would shorten
   * the TTLs that were granted in the lagging time.
   */
  #lagMs = 0;
  /**
   * Whether this node has restored the store clock's lag behind the wall clock from clock.json at startup,
   * and still has that lag. It loses the lag by slewing, or by receiving the time from a leader.
   */
  #hasResumed = false;
  /**
   * `#steppedMs` is the sum of the store clock's forward jumps that no applied entry has recorded yet. They
   * can be undone if the wall clock is set back. The sum is valid only while the time of the last applied
   * entry still equals `#steppedFromMs`.
   */
  #steppedMs = 0;
  #steppedFromMs = 0;
  /** Store time = monotonic clock + this offset + the slew accumulated since `#sinceMs`. */
  #offsetMs = 0;
  #sinceMs = 0;
  #rate = 1;
  /**
   * How far the store time was behind the wall clock at the last `adjust`. Slewing stops once it has
   * corrected this much. Otherwise it would overshoot if `adjust` is not called for a while, as in a
   * suspended process.
   */
  #errorMs = 0;
  #lastMs = 0;
  /**
   * A follower samples the offset (the leader's time minus the local monotonic clock) in windows of
   * `WINDOW_MS`, and the current window began at `#windowStartMs`. `#maxOffsetMs` and `#previousMaxOffsetMs`
   * are the largest offsets in this window and the previous one. The largest offset comes from the least
   * delayed message. Both values are lowered as they age, in case the leader has slowed its clock.
   */
  #windowStartMs = 0;
  #lastSampleMs = 0;
  #sampleTerm = 0;
  #maxOffsetMs = Number.NEGATIVE_INFINITY;
  #previousMaxOffsetMs = Number.NEGATIVE_INFINITY;

  /** @param appliedMs Returns the store time as of this node's applied index. */
  constructor(clock: Clock, appliedMs: () => number, isSoleVoter: () => boolean) {
    this.#clock = clock;
    this.#appliedMs = appliedMs;
    this.#isSoleVoter = isSoleVoter;
  }

  /**
   * Starts the store clock `lagMs` behind the wall clock, as it was before a restart. With Infinity, it
   * continues from the time of the last applied entry.
   * REQUIRES: the time is not `known` yet.
   */
  resume(lagMs: number): void {
    this.#lagMs = lagMs;
    this.#hasResumed = lagMs > 0;
  }

  /**
   * Whether the store clock lags behind the wall clock and may jump forward to it. A jump is allowed on a
   * sole voter, and on a node that has restarted with a saved lag and followed no leader since. A running
   * cluster only slews towards the wall clock, because its leader's wall clock may be wrong.
   */
  get canCatchUp(): boolean {
    return this.#hasResumed || (this.#lagMs > MIN_STEP_MS && this.#isSoleVoter());
  }

  /**
   * Steps the store time forward to the wall clock.
   * REQUIRES: this node leads, and the store has no lease and no key with a TTL, which the step would expire
   * early.
   */
  catchUp(): void {
    this.#set(Math.max(this.#clock.wallMs(), this.nowMs()), this.#clock.monotonicMs());
    this.#lagMs = 0;
    this.#hasResumed = false;
  }

  /** True once this node has received the store time from a peer, or has set it itself as leader. */
  get known(): boolean {
    return this.#known;
  }

  /** Returns the store time, in whole milliseconds, for the leader to stamp on entries. */
  nowMs(): number {
    const monotonicMs = this.#clock.monotonicMs();
    if (!this.#known) this.#set(Math.max(this.#clock.wallMs() - this.#lagMs, this.#appliedMs()), monotonicMs);
    const nowMs = Math.floor(this.#timeAt(monotonicMs));
    const appliedMs = this.#appliedMs();
    if (appliedMs > nowMs) {
      // The store time must never be earlier than an applied entry's time, so jump forward to that time. An
      // entry can be ahead if this node never received its leader's time, or if that leader's clock was far
      // ahead.
      this.#set(appliedMs, monotonicMs);
      this.#lastMs = appliedMs;
    } else if (nowMs > this.#lastMs) this.#lastMs = nowMs;
    return this.#lastMs;
  }

  /**
   * Estimates the store time without side effects. On a node that knows no store time yet, `nowMs` would
   * start the store clock from the local wall clock. This method does not, so the node can still adopt a
   * peer's time.
   */
  estimateMs(): number {
    const wallMs = this.#clock.wallMs();
    const nowMs = this.#known ? this.#timeAt(this.#clock.monotonicMs()) : wallMs - this.#lagMs;
    const stepMs = this.#known ? this.#stepMs(wallMs - nowMs) : 0;
    return Math.floor(Math.max(nowMs + stepMs, this.#appliedMs()));
  }

  /**
   * Returns the store time, and promises that no later entry gets an earlier time, even if the wall clock is
   * set back. A continuous backup relies on that to know that it has every entry up to the returned time
   * (log_pages.ts).
   */
  promiseMs(): number {
    if (this.#known && this.#isSoleVoter()) this.adjust();
    this.#steppedMs = 0;
    return this.estimateMs();
  }

  /**
   * Records the store time that the leader of `term` has sent. The times from earlier leaders are discarded,
   * because the new leader's time may be behind theirs, and it grants TTLs by its own time.
   */
  onLeaderTime(timeMs: number, term: number): void {
    const monotonicMs = this.#clock.monotonicMs();
    if (term !== this.#sampleTerm) this.#clearSamples();
    this.#sampleTerm = term;
    if (monotonicMs - this.#windowStartMs > WINDOW_MS) {
      this.#previousMaxOffsetMs = this.#maxOffsetMs;
      this.#maxOffsetMs = Number.NEGATIVE_INFINITY;
      this.#windowStartMs = monotonicMs;
    }
    // The leader may have slowed its clock by up to `SLEW` since its earlier messages, so lower the offsets
    // taken from those messages by that much. Otherwise this node's store time could be ahead when it becomes
    // leader, and it would expire leases early.
    const agedMs = SLEW * (monotonicMs - this.#lastSampleMs);
    this.#maxOffsetMs = Math.max(this.#maxOffsetMs - agedMs, timeMs - monotonicMs);
    this.#previousMaxOffsetMs -= agedMs;
    this.#offsetMs = Math.max(this.#maxOffsetMs, this.#previousMaxOffsetMs);
    this.#lastSampleMs = monotonicMs;
    this.#sinceMs = monotonicMs;
    this.#rate = 1;
    this.#lastMs = 0;
    this.#known = true;
    this.#lagMs = Math.max(0, this.#clock.wallMs() - this.#timeAt(monotonicMs));
    this.#hasResumed = false;
  }

  /**
   * Adopts the store time that a peer other than the leader has sent, if this node knows no store time yet.
   * The peer's time is more reliable than this node's wall clock, which is the only other starting point.
   */
  hint(timeMs: number): void {
    if (this.#known) return;
    this.#set(timeMs, this.#clock.monotonicMs());
    this.#lagMs = Math.max(0, this.#clock.wallMs() - timeMs);
  }

  /** Steps or slews the store time towards the wall clock. The leader calls this several times a second. */
  adjust(): void {
    // The wall clock is read first, so that a pause between the readings does not look like a jump.
    const wallMs = this.#clock.wallMs();
    const behindMs = wallMs - this.nowMs();
    const monotonicMs = this.#clock.monotonicMs();
    const stepMs = this.#stepMs(behindMs);
    const errorMs = behindMs - stepMs;
    this.#steppedMs = this.#unusedMs() + stepMs;
    this.#steppedFromMs = this.#appliedMs();
    this.#lastMs += stepMs;
    this.#lagMs = Math.max(0, errorMs);
    if (errorMs <= 0) this.#hasResumed = false;
    this.#offsetMs = this.#timeAt(monotonicMs) + stepMs - monotonicMs;
    this.#sinceMs = monotonicMs;
    this.#rate = 1 + Math.max(-SLEW, Math.min(SLEW, errorMs / SETTLE_MS));
    this.#errorMs = errorMs;
    this.#clearSamples();
  }

  /**
   * Returns how far the store time should jump, given that it is `behindMs` behind the wall clock. The result
   * is 0 except on a sole voter. If the wall clock has jumped forward, a sole voter jumps by the same amount.
   * If the wall clock was set back, it undoes only those forward jumps that no applied entry has recorded.
   */
  #stepMs(behindMs: number): number {
    const jumpMs = Math.floor(behindMs - this.#lagMs);
    const stepMs = jumpMs < -MIN_STEP_MS ? Math.max(jumpMs, -this.#unusedMs()) : Math.max(jumpMs, 0);
    return stepMs !== 0 && this.#isSoleVoter() ? stepMs : 0;
  }

  /** Returns how far the store clock has jumped forward without an applied entry recording it. */
  #unusedMs(): number {
    return this.#appliedMs() === this.#steppedFromMs ? this.#steppedMs : 0;
  }

  #timeAt(monotonicMs: number): number {
    const slewMs = (monotonicMs - this.#sinceMs) * (this.#rate - 1);
    const { abs, sign } = Math;
    return monotonicMs + this.#offsetMs + sign(slewMs) * Math.min(abs(slewMs), abs(this.#errorMs));
  }

  #set(timeMs: number, monotonicMs: number): void {
    this.#offsetMs = timeMs - monotonicMs;
    this.#sinceMs = monotonicMs;
    this.#known = true;
    this.#clearSamples();
  }

  #clearSamples(): void {
    this.#maxOffsetMs = Number.NEGATIVE_INFINITY;
    this.#previousMaxOffsetMs = Number.NEGATIVE_INFINITY;
  }
}

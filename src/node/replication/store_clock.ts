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
 * afterwards. TTLs are granted in the lagging time, so a restart keeps the lag (clock_check.ts saves it), and
 * the lag is dropped at once only while no key with a TTL and no lease exists.
 *
 * Invariants:
 * - `nowMs` is never earlier than the applied store time. While a node is leader it never decreases, except
 *   that a sole voter undoes a forward step that no applied entry has recorded when its wall clock is set
 *   back.
 * - Across a leader change it may step back by up to one message delay, which includes a pause of the
 *   receiver. A follower cannot distinguish a delayed message from a leader whose time is earlier, and must
 *   adopt that time so that no TTL ends early. The state machine hides the step by using the largest entry
 *   time so far.
 * - Between steps, its rate differs from the monotonic clock's by at most `SLEW`.
 */
import type { Clock } from '../../foundation/ports.ts';

/** How much faster or slower than its monotonic clock a leader's time may run. */
export const SLEW = 0.01;
/** Slewing corrects a small offset of the store clock from the wall clock in about this time. */
const SETTLE_MS = 1_000;
/**
 * A follower groups the times that the leader sends into windows of this length. A delayed message carries a
 * stale time, so it uses the least delayed one of the current and previous windows. The window is short
 * because old messages overestimate the time of a leader with a slow monotonic clock.
 */
export const WINDOW_MS = 1_000;
/**
 * The store clock jumps to catch up with the wall clock, or to undo a forward jump, only for an offset above
 * this. Slewing corrects smaller ones. A sole voter follows a forward jump of its wall clock of any size.
 */
const MIN_STEP_MS = 1_000;

export class StoreClock {
  readonly #clock: Clock;
  readonly #appliedMs: () => number;
  readonly #isSoleVoter: () => boolean;
  #known = false;
  /**
   * How far the store time is behind the wall clock. A sole voter steps forward only by the distance beyond
   * this lag, because existing TTLs were granted in the lagging time.
   */
  #lagMs = 0;
  /**
   * Whether this node has started with a saved lag behind the wall clock, and has followed no leader since.
   */
  #hasResumed = false;
  /**
   * How far the store clock has jumped forward since the last applied entry's time became `#steppedFromMs`.
   * No applied entry has recorded these jumps, so they can be undone if the wall clock is set back.
   */
  #steppedMs = 0;
  #steppedFromMs = 0;
  /** Store time = monotonic clock + this offset + the slew accumulated since `#sinceMs`. */
  #offsetMs = 0;
  #sinceMs = 0;
  #rate = 1;
  /**
   * How far the store time was behind the wall clock at the last `adjust`. Slewing corrects no more than
   * this, in case `adjust` is not called for a while, as in a suspended process.
   */
  #errorMs = 0;
  #lastMs = 0;
  /**
   * When the current window (`WINDOW_MS`) of times received from the leader began. `#maxOffsetMs` and
   * `#previousMaxOffsetMs` hold the largest offset of such a time from the local monotonic clock, in this
   * window and the previous one. Both shrink over time, as if the leader's clock ran at its slowest rate.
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
   * Whether the store clock lags behind the wall clock and may jump forward to it: on a sole voter, or on a
   * node that has restarted with a saved lag and followed no leader since. A running cluster only slews,
   * because its leader's wall clock may be wrong.
   */
  get canCatchUp(): boolean {
    return this.#lagMs > MIN_STEP_MS && (this.#hasResumed || this.#isSoleVoter());
  }

  /** Steps forward to the wall clock. REQUIRES: this node leads, and no key with a TTL or lease exists. */
  catchUp(): void {
    this.#set(Math.max(this.#clock.wallMs(), this.nowMs()), this.#clock.monotonicMs());
    this.#lagMs = 0;
    this.#hasResumed = false;
  }

  /** True once this node has received the time from a peer or has been leader. */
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
      // Jump forward. The applied entries came from a leader whose time this node never received, or from a
      // clock that was far ahead.
      this.#set(appliedMs, monotonicMs);
      this.#lastMs = appliedMs;
    } else if (nowMs > this.#lastMs) this.#lastMs = nowMs;
    return this.#lastMs;
  }

  /** Estimates the store time without side effects. Unlike `nowMs`, it does not mark the time as known. */
  estimateMs(): number {
    const wallMs = this.#clock.wallMs();
    const nowMs = this.#known ? this.#timeAt(this.#clock.monotonicMs()) : wallMs - this.#lagMs;
    const stepMs = this.#known ? this.#stepMs(wallMs - nowMs) : 0;
    return Math.floor(Math.max(nowMs + stepMs, this.#appliedMs()));
  }

  /**
   * Like `estimateMs`, but also promises that no later entry gets an earlier time, even if the wall clock is
   * set back. A continuous backup relies on that (log_pages.ts).
   */
  promiseMs(): number {
    if (this.#known && this.#isSoleVoter()) this.adjust();
    this.#steppedMs = 0;
    return this.estimateMs();
  }

  /**
   * Records a time sample from the leader of `term`. Samples from earlier terms are discarded: the new leader
   * may be behind them, and it grants TTLs by its own time.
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
    // Lower the offsets taken from the leader's earlier messages, because it may have been slowing its clock
    // since. Otherwise this node could take over with a time that is ahead and expire leases early.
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
   * Adopts the store time that a non-leader has sent, if this node knows none yet. That is more reliable than
   * starting from the local wall clock.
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
    this.#offsetMs = this.#timeAt(monotonicMs) + stepMs - monotonicMs;
    this.#sinceMs = monotonicMs;
    this.#rate = 1 + Math.max(-SLEW, Math.min(SLEW, errorMs / SETTLE_MS));
    this.#errorMs = errorMs;
    this.#clearSamples();
  }

  /**
   * Returns how far the store time should jump when it is `behindMs` behind the wall clock. Only a sole
   * voter's time jumps: forward by the distance beyond its known lag, or back to undo forward jumps that no
   * applied entry has recorded.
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

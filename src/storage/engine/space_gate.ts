/**
 * Passes disk space pressure to the engine: how much to slow writes, and how long to stall them.
 *
 * Invariant: a stall ends when the promise of the most recent `hold` resolves.
 */
export class SpaceGate {
  /**
   * From 0 (enough free space) to 1 (writes are about to be rejected). Higher values slow writes so that
   * compaction can catch up.
   */
  pressure = 0;
  /** True if space has run out and only writes that free space are accepted. */
  isShort = false;
  #held: Promise<void> | undefined;

  /** True if there is enough free space to defer reclaiming it. */
  get hasAmpleSpace(): boolean {
    return !this.isShort && this.pressure === 0;
  }

  /** Resolves when the current write stall ends. Undefined if writes are not stalled. */
  get held(): Promise<void> | undefined {
    return this.#held;
  }

  /**
   * Stalls writes until `until` resolves.
   * REQUIRES: `until` never rejects.
   */
  hold(until: Promise<void>): void {
    const held = until.then(() => {
      if (this.#held === held) this.#held = undefined;
    });
    this.#held = held;
  }
}

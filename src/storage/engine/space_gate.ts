/**
 * What the engine is told of the room on its disk by whoever measures it: how much writes should be slowed, and until when they should wait.
 *
 * Invariant: a wait ends with its promise, or with that of a later one.
 */
export class SpaceGate {
  /** 0: there is room; 1: there is hardly any before writes are refused. Writes are slowed in between, so that compaction can catch up. */
  pressure = 0;
  /** There is none: only what makes room is taken. */
  isShort = false;
  #held: Promise<void> | undefined;

  /** What may be removed may as well stay for a while. */
  get isPlenty(): boolean {
    return !this.isShort && this.pressure === 0;
  }

  /** Resolves when writes need not wait any more; undefined: they need not. */
  get held(): Promise<void> | undefined {
    return this.#held;
  }

  /** Writes wait until `over` resolves. REQUIRES: it does not reject. */
  hold(over: Promise<void>): void {
    const held = over.then(() => {
      if (this.#held === held) this.#held = undefined;
    });
    this.#held = held;
  }
}

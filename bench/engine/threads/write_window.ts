/** Pipelines a thread's writes, with at most `size` in flight. `drain` resolves when all are acknowledged. */
export class WriteWindow {
  readonly #size: number;
  #waiting: Promise<unknown>[] = [];

  constructor(size: number) {
    this.#size = size;
  }

  /** Adds a write. If the window is now full, returns a promise for all its writes. */
  add(write: Promise<unknown>): Promise<void> | undefined {
    this.#waiting.push(write);
    return this.#waiting.length < this.#size ? undefined : this.drain();
  }

  async drain(): Promise<void> {
    const waiting = this.#waiting;
    this.#waiting = [];
    await Promise.all(waiting);
  }
}

/** Maximum number of unacknowledged writes per thread. */
export const WINDOW = 64;

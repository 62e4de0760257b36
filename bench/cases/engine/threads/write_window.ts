/** Pipelines a thread's writes, with at most `size` in flight. `drain` resolves when all are acknowledged. */
export class WriteWindow {
  readonly #size: number;
  #inFlight: Promise<unknown>[] = [];

  constructor(size: number) {
    this.#size = size;
  }

  /** Adds a write. If the window is now full, returns a promise for all its writes. */
  add(write: Promise<unknown>): Promise<void> | undefined {
    this.#inFlight.push(write);
    return this.#inFlight.length < this.#size ? undefined : this.drain();
  }

  async drain(): Promise<void> {
    const waiting = this.#inFlight;
    this.#inFlight = [];
    await Promise.all(waiting);
  }
}

/** Maximum number of unacknowledged writes per thread. */
export const WRITE_WINDOW_SIZE = 64;

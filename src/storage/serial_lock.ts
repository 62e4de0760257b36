/** A FIFO mutex for asynchronous tasks. A failed task does not block later ones. */
export class SerialLock {
  #last: Promise<void> = Promise.resolve();

  /** Runs `work` after all earlier tasks have settled. */
  async run<T>(work: () => Promise<T>): Promise<T> {
    const before = this.#last;
    let release = (): void => {};
    this.#last = new Promise((resolve) => {
      release = resolve;
    });
    await before;
    try {
      return await work();
    } finally {
      release();
    }
  }
}

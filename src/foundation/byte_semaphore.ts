/**
 * Limits the total size of the tasks that run at once.
 *
 * Invariant: tasks start in order. One of any size starts if no other runs.
 */
export class ByteSemaphore {
  readonly #limitBytes: number;
  readonly #waiting: { readonly bytes: number; readonly start: () => void }[] = [];
  #heldBytes = 0;

  constructor(limitBytes: number) {
    this.#limitBytes = limitBytes;
  }

  async run<T>(bytes: number, task: () => Promise<T>): Promise<T> {
    if (this.#waiting.length > 0 || !this.#tryHold(bytes))
      await new Promise<void>((start) => this.#waiting.push({ bytes, start }));
    try {
      return await task();
    } finally {
      this.#heldBytes -= bytes;
      while (this.#waiting[0] !== undefined && this.#tryHold(this.#waiting[0].bytes))
        this.#waiting.shift()?.start();
    }
  }

  #tryHold(bytes: number): boolean {
    if (this.#heldBytes > 0 && this.#heldBytes + bytes > this.#limitBytes) return false;
    this.#heldBytes += bytes;
    return true;
  }
}

/** Backpressure for a streamed response: suspends the sender until the client has read the buffered data. */
export class BackpressureGate {
  #wake: (() => void) | undefined;

  /** Wakes the sender. Call this when the buffer has drained or the response is cancelled. */
  open(): void {
    this.#wake?.();
  }

  async until(isOpen: () => boolean): Promise<void> {
    while (!isOpen()) {
      await new Promise<void>((resolve) => {
        this.#wake = resolve;
      });
    }
  }
}

/**
 * Limits the total size of the tasks that run at once.
 *
 * Invariant: tasks start in order. One of any size starts if no other runs.
 */

export interface Claim {
  sizeBytes: number;
  /** Called when a claim that had to wait is granted. */
  granted(): void;
}

export class ByteSemaphore {
  readonly #limitBytes: number;
  readonly #waiting = new Set<Claim>();
  readonly #held = new Set<Claim>();
  #heldBytes = 0;

  constructor(limitBytes: number) {
    this.#limitBytes = limitBytes;
  }

  get heldBytes(): number {
    return this.#heldBytes;
  }

  get waitingCount(): number {
    return this.#waiting.size;
  }

  async run<T>(sizeBytes: number, task: () => Promise<T>): Promise<T> {
    const claim: Claim = { sizeBytes, granted: () => undefined };
    if (!this.acquire(claim)) await new Promise<void>((resolve) => (claim.granted = resolve));
    try {
      return await task();
    } finally {
      this.release(claim);
    }
  }

  /** Returns false if the claim has to wait. */
  acquire(claim: Claim): boolean {
    if (this.#waiting.size === 0 && this.#tryHold(claim)) return true;
    this.#waiting.add(claim);
    return false;
  }

  /** Corrects an estimate. A granted claim stays granted, even beyond the limit. */
  resize(claim: Claim, sizeBytes: number): void {
    if (this.#held.has(claim)) this.#heldBytes += sizeBytes - claim.sizeBytes;
    claim.sizeBytes = sizeBytes;
    this.#grant();
  }

  /** Ends a claim or its wait. May be called again. */
  release(claim: Claim): void {
    if (this.#held.delete(claim)) this.#heldBytes -= claim.sizeBytes;
    this.#waiting.delete(claim);
    this.#grant();
  }

  #grant(): void {
    for (const claim of this.#waiting) {
      if (!this.#tryHold(claim)) return;
      this.#waiting.delete(claim);
      claim.granted();
    }
  }

  #tryHold(claim: Claim): boolean {
    if (this.#heldBytes > 0 && this.#heldBytes + claim.sizeBytes > this.#limitBytes) return false;
    this.#heldBytes += claim.sizeBytes;
    this.#held.add(claim);
    return true;
  }
}

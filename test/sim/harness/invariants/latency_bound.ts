/**
 * Bounds the latency of each kind of call beside a slow minority, by what it was in the healthy cluster.
 *
 * Invariant: no latency passes without a reference, and no reference is so slow that it would hide a timeout.
 */

/** A bare majority waits for its slowest member, and other work goes on beside the call. */
const MAJORITY_FACTOR = 3;
/** Allows for one hedged read, or one round of expiry, but not for a timeout or an election. */
const FLOOR_MS = 250;
/** A healthy message or sync takes about this long. Each may meet a tolerated delay. */
const STEP_MS = 0.5;
/** A call may also wait for the sync or the round of reads that is under way. */
const STEPS_OF_OTHERS = 2;
const MAX_REFERENCE_MS = 1_000;

export class LatencyBound {
  readonly #healthyMs = new Map<string, number>();

  /** Records a latency of the healthy cluster. The least one of each kind is its reference. */
  healthy(kind: string, tookMs: number): void {
    this.#healthyMs.set(kind, Math.min(tookMs, this.#healthyMs.get(kind) ?? tookMs));
  }

  /**
   * Returns a message if the latency exceeds the bound.
   * @param toleratedDelayMs What a part that the cluster may go on using adds to a step, or else 0.
   */
  judge(kind: string, tookMs: number, toleratedDelayMs: number): string | undefined {
    const healthyMs = this.#healthyMs.get(kind);
    if (healthyMs === undefined) throw new Error(`${kind} was not measured in the healthy cluster`);
    const reference = `${healthyMs.toFixed(1)} ms in the healthy cluster`;
    if (healthyMs > MAX_REFERENCE_MS) return `${kind} took ${reference}`;
    const steps = healthyMs / STEP_MS + STEPS_OF_OTHERS;
    const boundMs = FLOOR_MS + MAJORITY_FACTOR * healthyMs + steps * toleratedDelayMs;
    if (tookMs <= boundMs) return undefined;
    return `${kind} takes ${Math.round(tookMs)} ms (${reference}, ${Math.round(boundMs)} ms allowed)`;
  }
}

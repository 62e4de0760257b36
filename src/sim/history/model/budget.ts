/**
 * Limits on a search: steps, which do not depend on the machine, and time, if a clock is given. The limit on
 * configurations bounds memory.
 */
export interface Limits {
  readonly maxSteps: number;
  /** Maximum number of configurations in memory at once. Each takes at least 12 bytes. */
  readonly maxConfigurations: number;
  /** A clock in milliseconds. `endMs` is the deadline on that clock. */
  readonly now?: (() => number) | undefined;
  readonly endMs?: number | undefined;
}

const CHECK_INTERVAL_STEPS = 4096;

export class Budget {
  steps = 0;
  /** The limit that ended the search, or undefined while the search may continue. */
  exhausted: 'steps' | 'time' | 'configurations' | undefined;
  readonly #limits: Limits;
  #nextCheckStep = CHECK_INTERVAL_STEPS;

  constructor(limits: Limits) {
    this.#limits = limits;
  }

  /** Consumes `count` steps. Returns false once the budget is exhausted. */
  take(count = 1): boolean {
    this.steps += count;
    if (this.steps < this.#nextCheckStep) return this.exhausted === undefined;
    this.#nextCheckStep = this.steps + CHECK_INTERVAL_STEPS;
    const { maxSteps, now, endMs } = this.#limits;
    if (this.steps > maxSteps) this.exhausted ??= 'steps';
    if (now !== undefined && endMs !== undefined && now() >= endMs) this.exhausted ??= 'time';
    return this.exhausted === undefined;
  }

  /** Returns false if `configurations` exceeds the limit or the budget is already exhausted. */
  canHold(configurations: number): boolean {
    if (configurations > this.#limits.maxConfigurations) this.exhausted ??= 'configurations';
    return this.exhausted === undefined;
  }
}

/**
 * Returns a human-readable reason why a search ended without a verdict.
 * @param limits the limits of the whole check
 */
export function reasonText(exhausted: Budget['exhausted'], limits: Limits): string {
  if (exhausted === 'time') return 'the time limit was reached';
  if (exhausted === 'configurations')
    return `the search exceeded ${limits.maxConfigurations} configurations in memory`;
  return `the limit of ${limits.maxSteps} steps was reached`;
}

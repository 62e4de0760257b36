/** Repeatable random numbers. */
import { SeededRandom } from './random.ts';

/** Returns a generator of numbers in [0, 1). The same seed yields the same numbers. */
export function seeded(seed: number): () => number {
  return new SeededRandom(seed).next;
}

/**
 * Makes the reads of a simulated store as long as those of a large one.
 *
 * A simulated range has a few dozen keys, which the engine would read within one event. With tiny rounds and
 * pages, and pauses between the rounds, a read spans flushes, merges, reclaims and snapshot installs.
 * Some ranges also count as scattered over many value tables, so that the tree gathers their values.
 *
 * Invariant: only reads of the workload's plain keys pause. Checkers hold expiry and queues to deadlines.
 */

import { sleep } from '../../../../src/foundation/pacing/sleep.ts';
import type { Timers } from '../../../../src/foundation/ports.ts';
import { compareKeys, type KeyRange } from '../../../../src/foundation/record.ts';
import { storedKey, USER_SPACE_END, USER_SPACE_START } from '../../../../src/kv/model/keyspace.ts';
import type { SeededRandom } from '../../../../src/sim/core/seeded_random.ts';
import type { ReadPacer } from '../../../../src/sim/machines/sim_node.ts';
import type { ReadPace } from '../../../../src/storage/engine/engine_pages.ts';
import { TablesTree } from '../../../../src/storage/tables/tables_tree.ts';
import type { Tree } from '../../../../src/storage/tree.ts';

const keyOf = (text: string): Uint8Array => storedKey(new TextEncoder().encode(text));
/** The prefixes k/, l/ and n/. */
const PLAIN_KEYS = { start: keyOf('k'), end: keyOf('o') };
const USER_KEYS = { start: USER_SPACE_START, end: USER_SPACE_END };
/** The share of the pages that pause before each round. */
const SLOW_PAGE_CHANCE = 0.2;
const SCATTERED_CHANCE = 0.3;
const SCATTERED_TABLES = 100;

export class SlowReads implements ReadPacer {
  /** Clear it to end the pauses. */
  pauses = true;
  readonly #random: SeededRandom;
  readonly #roundRecords: number;
  readonly #pageRecords: number;
  readonly #maxPauseMs: number;

  constructor(random: SeededRandom) {
    this.#random = random;
    this.#roundRecords = random.pick([2, 2, 3, 8]);
    this.#pageRecords = random.pick([3, 8, 1_000]);
    this.#maxPauseMs = random.pick([20, 100, 300]);
  }

  paceOn(timers: Timers): (range: KeyRange, tree: Tree) => ReadPace {
    const random = this.#random;
    const pause = (): Promise<void> => sleep({ timers }, random.int(1, this.#maxPauseMs));
    return (range, tree) => {
      if (tree instanceof TablesTree && startsIn(range, USER_KEYS) && random.chance(SCATTERED_CHANCE))
        tree.noteScattered(range.start, SCATTERED_TABLES);
      return {
        roundRecords: this.#roundRecords,
        pageRecords: startsIn(range, USER_KEYS) ? this.#pageRecords : Number.POSITIVE_INFINITY,
        pause:
          this.pauses && startsIn(range, PLAIN_KEYS) && random.chance(SLOW_PAGE_CHANCE) ? pause : undefined,
      };
    };
  }
}

function startsIn({ start }: KeyRange, area: { start: Uint8Array; end: Uint8Array }): boolean {
  return compareKeys(start, area.start) >= 0 && compareKeys(start, area.end) < 0;
}

/**
 * Simulates an operator who runs `kvorum reclaim` again and again while clients run. A reclaim compacts to
 * the newest revision and merges all tables at once, so it takes away the versions that running reads need.
 */
import { internalsOf } from '../../../../src/client/internals.ts';
import { ReclaimRun } from '../../../../src/client/reclaim_run.ts';
import type { Store } from '../../../../src/client/types/store_types.ts';
import type { SeededRandom } from '../../../../src/sim/core/seeded_random.ts';
import type { CompactionSeen } from '../guarantees/compaction_check.ts';
import { ignoreKvError } from './changes.ts';

interface ReclaimingOptions {
  readonly store: Store;
  readonly random: SeededRandom;
  readonly nowMs: () => number;
  readonly sleep: (delayMs: number) => Promise<void>;
  /** The mean pause between two reclaims. */
  readonly pauseMs: number;
  readonly isRunning: () => boolean;
}

/** Adds each reclaim that may drop history to `record`. */
export async function runReclaims(options: ReclaimingOptions, record: CompactionSeen[]): Promise<void> {
  const { store, random, nowMs, sleep, pauseMs, isRunning } = options;
  const { channel, ports } = internalsOf(store).core;
  for (;;) {
    await sleep(2 * pauseMs * random.next());
    if (!isRunning()) return;
    const keepHistory = random.chance(0.2);
    const seen: CompactionSeen = { invokedMs: nowMs(), revision: Infinity, completedMs: Infinity };
    if (!keepHistory) record.push(seen);
    await ignoreKvError(async () => {
      // `store.maintenance` would load this class on first use, which takes real time.
      const run = new ReclaimRun(channel.call!, ports, { keepHistory, timeoutMs: random.int(500, 5_000) });
      seen.revision = (await run.result()).compactRevision;
      seen.completedMs = nowMs();
    });
  }
}

/** Draws the settings of a run from its seed: mostly typical values, occasionally extreme ones. */
import type { ConfigInput } from '../foundation/settings/config.ts';
import type { SeededRandom } from './core/seeded_random.ts';
import { LOAD_PARTS, type LoadPart } from './load/model_call_generator.ts';
import type { BrokerLimits } from './machines/message_broker.ts';

const KIB = 1024;
const MIB = 1024 * KIB;

/** Fraction of runs with idle periods. */
const LONG_RUN_CHANCE = 0.3;
/** Fraction of runs with only plain calls. */
const PLAIN_RUN_CHANCE = 0.25;

/** Fraction of runs whose nodes communicate through a message broker. */
const BROKER_RUN_CHANCE = 0.15;

/** Overrides the default probability that a non-plain run exercises a feature. */
const PART_CHANCES: { readonly [part in LoadPart]?: number } = { rights: 0.35, locks: 0.35, quotas: 0.35 };

/** Usually picks one of the common values, otherwise a rare one. */
function pickWeighted<T>(random: SeededRandom, common: readonly T[], rare: readonly T[]): T {
  return random.chance(0.75) ? random.pick(common) : random.pick(rare);
}

/** Draws the initial cluster size for a run that does not specify one. */
export function drawNodes(random: SeededRandom): number {
  return random.pick([3, 3, 3, 3, 3, 3, 5, 5, 4, 2, 1]);
}

/**
 * Draws the busy and idle virtual time per call. Most runs are dense. Some span minutes, so that slow effects
 * can occur.
 */
export function drawPace(random: SeededRandom): { readonly busyMs: number; readonly lullMs: number } {
  const busyMs = random.pick([3, 5, 8]);
  return { busyMs, lullMs: random.chance(LONG_RUN_CHANCE) ? random.pick([40, 80, 120]) : 0 };
}

/** Draws the features that the workload exercises in addition to plain calls. Some runs get none. */
export function drawParts(random: SeededRandom): LoadPart[] {
  if (random.chance(PLAIN_RUN_CHANCE)) return [];
  return LOAD_PARTS.filter((part) => random.chance(PART_CHANCES[part] ?? 0.6));
}

/**
 * Draws the limits of the run's message broker. Returns undefined if the run uses no broker.
 * @param wanted Forces the broker on or off. If undefined, the seed decides.
 */
export function drawBroker(random: SeededRandom, wanted: boolean | undefined): BrokerLimits | undefined {
  if (!(random.chance(BROKER_RUN_CHANCE) ? wanted !== false : wanted === true)) return undefined;
  return {
    // Small limits force large frames to be split.
    maxPayloadBytes: pickWeighted(random, [MIB, 16 * KIB], [2 * KIB]),
    // More than healthy nodes have in flight, but low enough for a paused node to reach.
    maxPendingBytes: pickWeighted(random, [8 * MIB], [2 * MIB]),
  };
}

/** Occasionally draws a limit that a few large writes can reach. Otherwise keeps the default. */
function drawUncommitted(random: SeededRandom): { maxUncommittedBytes?: number } {
  return random.chance(0.15) ? { maxUncommittedBytes: random.pick([64 * KIB, 128 * KIB, 256 * KIB]) } : {};
}

export function drawConfig(random: SeededRandom): ConfigInput {
  return {
    storage: {
      segmentSizeBytes: pickWeighted(random, [128 * KIB], [64 * KIB, 512 * KIB]),
      preallocateBytes: pickWeighted(random, [16 * KIB], [4 * KIB, 64 * KIB]),
      blockSizeBytes: pickWeighted(random, [KIB, 4 * KIB], [2 * KIB]),
      blockCacheBytes: pickWeighted(random, [MIB], [0, 32 * KIB]),
      compression: pickWeighted(random, ['none'], ['lz4']),
      logRetainBytes: pickWeighted(random, [32 * KIB], [0, MIB]),
      maxFrozenMemtables: pickWeighted(random, [2, 3], [1]),
    },
    raft: {
      maxAppendBytes: pickWeighted(random, [64 * KIB], [4 * KIB, MIB]),
      maxInflightBytes: pickWeighted(random, [MIB], [64 * KIB]),
      snapshotChunkBytes: pickWeighted(random, [16 * KIB], [4 * KIB, 256 * KIB]),
      ...drawUncommitted(random.fork('uncommitted')),
    },
    // The low limits force the eviction of idle sessions.
    limits: { maxSessions: pickWeighted(random, [10_000], [16, 24]), sessionIdleMs: 1_000 },
    // Mostly short, so that compaction overtakes reads and watchers.
    node: { historyRevisions: pickWeighted(random, [100, 500], [20, 2_000, 0]) },
  };
}

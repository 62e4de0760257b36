/**
 * Generates random settings for a node's next start: limits low enough for the workload to hit, and different
 * storage sizes, message sizes, timings and history retention.
 *
 * Settings must never change applied state or make replicas diverge. A limit only rejects requests handled by
 * the node that has it.
 */

import type { Random } from '../../foundation/ports.ts';
import type { ConfigInput } from '../../foundation/settings/config.ts';

const KIB = 1024;

type SettingChoices = readonly [string, readonly number[]];

/** Candidate values. When a section is chosen, each of its settings is included with probability 0.5. */
const LIMITS: readonly SettingChoices[] = [
  ['maxKeyBytes', [64, 1 * KIB]],
  ['maxValueBytes', [256, 4 * KIB, 32 * KIB]],
  ['maxTxnOperations', [3, 10]],
  ['maxTxnDepth', [0, 1]],
  ['maxDeleteRangeKeys', [2, 20]],
  ['maxSessions', [16, 32]],
  ['maxSessionResults', [8]],
  ['maxLeases', [2, 8]],
  ['maxLeaseKeys', [1, 3]],
  ['minLeaseTtlMs', [50, 800]],
];
const STORAGE: readonly SettingChoices[] = [
  ['segmentSizeBytes', [64 * KIB, 256 * KIB]],
  ['preallocateBytes', [4 * KIB, 64 * KIB]],
  ['blockSizeBytes', [1 * KIB, 4 * KIB]],
  ['blockCacheBytes', [0, 1024 * KIB]],
  ['logRetainBytes', [0, 1024 * KIB]],
  ['maxFrozenMemtables', [1, 4]],
];
const RAFT: readonly SettingChoices[] = [
  ['tickMs', [15, 30]],
  ['electionTicks', [9, 16]],
  ['maxAppendBytes', [4 * KIB, 1024 * KIB]],
  ['maxInflightBytes', [64 * KIB]],
  ['snapshotChunkBytes', [4 * KIB]],
];
const NODE: readonly SettingChoices[] = [['historyRevisions', [0, 20, 200]]];

export function drawSettings(random: Random): ConfigInput {
  const roll = random.next();
  return {
    // Favour limits, because they are the settings that could make replicas diverge.
    ...(roll < 0.7 ? { limits: draw(LIMITS, random) } : {}),
    ...(roll > 0.5
      ? { storage: { ...draw(STORAGE, random), compression: roll > 0.75 ? 'lz4' : 'none' } }
      : {}),
    ...(roll > 0.7 ? { raft: draw(RAFT, random), node: draw(NODE, random) } : {}),
  };
}

function draw(settings: readonly SettingChoices[], random: Random): Record<string, number> {
  const drawn: Record<string, number> = {};
  for (const [name, values] of settings) {
    const value = values[Math.floor(random.next() * values.length)]!;
    if (random.next() < 0.5) drawn[name] = value;
  }
  return drawn;
}

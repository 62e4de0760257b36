/** Compares peers by running the same load against each in alternating time slices. */
import { MANY_CALLERS } from '../cases/cluster.ts';
import { loadRound, type Operation, type Round, summarize } from './load.ts';
import type { BenchOptions, Emit } from './result.ts';
import { warmUp } from './warm_up.ts';

/**
 * Reads use short slices, so that machine noise affects all peers equally. Writes use long slices, because a
 * flush outlasts a short one and would slow down the next peer.
 */
const SLICES_PER_ROUND = { reads: 6, writes: 1 };

/** Warms up each peer, then reports its mean rate over all its slices. The starting peer rotates. */
export async function compareInterleaved(
  emit: Emit,
  { rounds, seconds }: BenchOptions,
  kind: keyof typeof SLICES_PER_ROUND,
  name: string,
  note: string,
  peers: readonly (readonly [peer: string, operation: Operation])[],
): Promise<void> {
  const measured = peers.map((): Round[] => []);
  for (const [, operation] of peers)
    await warmUp('server', () => loadRound(MANY_CALLERS, seconds, operation));
  for (let turn = 0; turn < rounds * SLICES_PER_ROUND[kind] * peers.length; turn++) {
    const i = (turn + Math.floor(turn / peers.length)) % peers.length;
    measured[i]!.push(await loadRound(MANY_CALLERS, seconds / SLICES_PER_ROUND[kind], peers[i]![1]));
  }
  for (const [i, [peer]] of peers.entries()) {
    const turns = measured[i]!;
    const opsPerSecond = turns.reduce((sum, turn) => sum + turn.opsPerSecond, 0) / turns.length;
    emit({ ...summarize(peer, name, turns, { note }), opsPerSecond });
  }
}

/** Peers that take turns under the same load. */
import { MANY_CALLERS } from './cluster.ts';
import { loadRound, type Operation, type Round, summarize } from './load.ts';
import type { BenchOptions, Emit } from './result.ts';

/**
 * Reads take short turns, so that each peer meets the same changes in the machine's speed. Writes take long
 * ones: a flush outlasts a short turn, and one peer would pay for the flushes of the other.
 */
const TURNS_PER_ROUND = { reads: 6, writes: 1 };
/** Until the nodes have compiled their code, flushed a memtable and reached their full memory. */
const WARM_UP_ROUNDS = 2;

/** Warms each peer up, then reports its mean rate over all its turns. The peer that begins rotates. */
export async function compareInTurns(
  emit: Emit,
  { rounds, seconds }: BenchOptions,
  kind: keyof typeof TURNS_PER_ROUND,
  name: string,
  note: string,
  peers: readonly (readonly [peer: string, operation: Operation])[],
): Promise<void> {
  const measured = peers.map((): Round[] => []);
  for (const [, operation] of peers) await loadRound(MANY_CALLERS, WARM_UP_ROUNDS * seconds, operation);
  for (let turn = 0; turn < rounds * TURNS_PER_ROUND[kind] * peers.length; turn++) {
    const i = (turn + Math.floor(turn / peers.length)) % peers.length;
    measured[i]!.push(await loadRound(MANY_CALLERS, seconds / TURNS_PER_ROUND[kind], peers[i]![1]));
  }
  for (const [i, [peer]] of peers.entries()) {
    const turns = measured[i]!;
    const opsPerSecond = turns.reduce((sum, turn) => sum + turn.opsPerSecond, 0) / turns.length;
    emit({ ...summarize(peer, name, turns, { note }), opsPerSecond });
  }
}

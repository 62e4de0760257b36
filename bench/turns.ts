/** Peers that take turns under the same load. */
import { MANY_CALLERS } from './cluster.ts';
import { loadRound, type Operation, type Round, summarize } from './load.ts';
import type { BenchOptions, Emit } from './result.ts';

/** Short turns: the machine's speed changes from second to second, and each peer should meet all of it. */
const TURNS_PER_ROUND = 6;

/** Warms each peer up, then reports its mean rate over many short turns. The peer that begins rotates. */
export async function compareInTurns(
  emit: Emit,
  { rounds, seconds }: BenchOptions,
  name: string,
  note: string,
  peers: readonly (readonly [peer: string, operation: Operation])[],
): Promise<void> {
  const measured = peers.map((): Round[] => []);
  for (const [, operation] of peers) await loadRound(MANY_CALLERS, seconds, operation);
  for (let turn = 0; turn < rounds * TURNS_PER_ROUND * peers.length; turn++) {
    const i = (turn + Math.floor(turn / peers.length)) % peers.length;
    measured[i]!.push(await loadRound(MANY_CALLERS, seconds / TURNS_PER_ROUND, peers[i]![1]));
  }
  for (const [i, [peer]] of peers.entries()) {
    const turns = measured[i]!;
    const opsPerSecond = turns.reduce((sum, turn) => sum + turn.opsPerSecond, 0) / turns.length;
    emit({ ...summarize(peer, name, turns, { note }), opsPerSecond });
  }
}

/** Runs the peers of a case in turns, so that a slow spell of the machine hits all of them. */
import { type Round, summarize } from '../../harness/load.ts';
import type { Emit } from '../../harness/result.ts';

export type Turn = readonly [peer: string, round: () => Promise<Round>];

export async function takeTurns(
  emit: Emit,
  rounds: number,
  name: string,
  note: string,
  turns: readonly Turn[],
): Promise<void> {
  const measured = turns.map((): Round[] => []);
  for (let round = 0; round < rounds; round++)
    for (const [i, [, measure]] of turns.entries()) measured[i]!.push(await measure());
  for (const [i, [peer]] of turns.entries()) emit(summarize(peer, name, measured[i]!, { note }));
}

/**
 * The warm-up of every peer before a rate is measured: unreported rounds, until the rate is level.
 *
 * V8 compiles a server's code for several seconds, during which the rate can rest on a plateau. So a warm-up
 * also has a minimum length. One whose rate never levels ends at a multiple of that.
 */

/** Passes --warm-up, the minimum for a server in seconds, to this process and its children. */
export const WARM_UP_VARIABLE = 'KVORUM_BENCH_WARM_UP';
export const SERVER_WARM_UP_SECONDS = 8;

/** An embedded store has less code to compile, and calls it more often. */
const SHARE_OF_MINIMUM = { server: 1, embedded: 0.25 };
const CAP_IN_MINIMUMS = 3;
/** Two consecutive rounds are level if the faster has at most this multiple of the slower's rate. */
const LEVEL_RATIO = 1.1;

export type PeerKind = keyof typeof SHARE_OF_MINIMUM;
type RatedRound = () => Promise<{ readonly opsPerSecond: number }>;

/** With a minimum of zero, the first round is enough. */
export function isWarm(rates: readonly number[], elapsedSeconds: number, minSeconds: number): boolean {
  if (elapsedSeconds >= CAP_IN_MINIMUMS * minSeconds) return true;
  if (elapsedSeconds < minSeconds || rates.length < 2) return false;
  const lastTwo = rates.slice(-2);
  return Math.max(...lastTwo) <= LEVEL_RATIO * Math.min(...lastTwo);
}

/** The shortest warm-up of a server in this run. */
export const serverWarmUpSeconds = (): number => Number(process.env[WARM_UP_VARIABLE] ?? 0);

export async function warmUp(kind: PeerKind, round: RatedRound): Promise<void> {
  const minSeconds = serverWarmUpSeconds() * SHARE_OF_MINIMUM[kind];
  const startedMs = performance.now();
  const rates: number[] = [];
  do rates.push((await round()).opsPerSecond);
  while (!isWarm(rates, (performance.now() - startedMs) / 1_000, minSeconds));
}

/** Warms up the peers of a case, one after the other. */
export async function warmUpTurns(
  kind: PeerKind,
  turns: readonly (readonly [peer: string, round: RatedRound])[],
): Promise<void> {
  for (const [, round] of turns) await warmUp(kind, round);
}

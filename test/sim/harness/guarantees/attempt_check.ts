/**
 * Checks queues whose workers never die: no job uses an attempt without having begun, no run that was asked
 * for under an id is lost, and an id runs twice at once only after a claim has run out.
 */
import { type Outcome, type Violation, Violations } from '../events/observations.ts';

export interface HandlerRun {
  readonly id: string;
  readonly payload: string;
  readonly fence: number;
  readonly beganMs: number;
  endedMs: number;
}

export interface DeadJob {
  readonly payload: string;
  readonly attempts: number;
}

/**
 * REQUIRES: every worker has reached the leader since the last fault, and the queue has only dead letters.
 * @param enqueued The outcome of each payload's enqueue.
 */
export function checkAttempts(
  enqueued: ReadonlyMap<string, Outcome>,
  runs: readonly HandlerRun[],
  dead: readonly DeadJob[],
): readonly Violation[] {
  const found = new Violations('attempts');
  const begun = (payload: string): number => runs.filter((run) => run.payload === payload).length;
  for (const { payload, attempts } of dead)
    if (attempts > begun(payload))
      found.add(`job ${payload} has used ${attempts} attempts, but has begun ${begun(payload)} times`);
  for (const [payload, outcome] of enqueued)
    if (outcome === 'ok' && begun(payload) === 0) found.add(`job ${payload} has never begun`);
  return found.list;
}

/** A call of `add` with `replace` or `runAgain`. Its payload is unique. */
export interface RunRequest {
  readonly id: string;
  readonly payload: string;
  readonly invokedMs: number;
  /** Infinity if the outcome is unknown. */
  settledMs: number;
  /** Whether its payload, or that of a later call, must run. */
  isStored: boolean;
  /** Whether a run must begin after it. */
  isOwed: boolean;
}

/**
 * REQUIRES: the queue is empty.
 * @param mayHaveRunOut Whether the leader may have taken back the claim with this fence.
 */
export function checkNextRuns(
  requests: readonly RunRequest[],
  runs: readonly HandlerRun[],
  mayHaveRunOut: (fence: number) => boolean,
): readonly Violation[] {
  const found = new Violations('next runs');
  const settledMs = new Map(requests.map((request) => [request.payload, request.settledMs]));
  for (const { id, payload, invokedMs, isStored, isOwed } of requests) {
    const later = runs.filter((run) => run.id === id && run.beganMs >= invokedMs);
    if (isOwed && later.length === 0) found.add(`job ${id} has not run after the request ${payload}`);
    else if (isStored && !later.some((run) => (settledMs.get(run.payload) ?? 0) >= invokedMs))
      found.add(`job ${id} has run neither with ${payload} nor with a later payload`);
  }
  for (const first of runs)
    for (const { id, fence, beganMs, endedMs } of runs) {
      const overlaps = beganMs < first.endedMs && first.beganMs < endedMs;
      if (id === first.id && fence > first.fence && overlaps && !mayHaveRunOut(first.fence))
        found.add(`job ${id} runs twice at once, with the fences ${first.fence} and ${fence}`);
    }
  return found.list;
}

/**
 * The dispatcher's record of a worker's call (`PendingCall`), and the bookkeeping that detects late copies of
 * calls (`EndedCalls`, `WorkerCalls`).
 *
 * A call is named by its worker and sequence number. For example, call 7 is delayed on a follower, and the
 * worker retries it through another node. If the original then reached the leader and claimed jobs, no worker
 * would receive them.
 *
 * Invariant: a call that arrives late, after its retry or a later call of its worker, claims nothing.
 */
import type { QueueRules } from '../../wire/queue/job_notes.ts';
import type { ClaimedJob, WorkRequest } from '../../wire/queue/work_codec.ts';

const MAX_REMEMBERED = 20_000;
/** The limit on the total payload size of one response. A single larger job is still returned. */
export const MAX_CALL_BYTES = 1024 * 1024;

export const nameOf = (worker: string, sequence: number): string => `${sequence} ${worker}`;

export class PendingCall {
  readonly request: WorkRequest;
  readonly name: string;
  /**
   * For each change (a job result that the worker reports): true if it was applied, false if its claim had
   * ended, and undefined until it is committed.
   */
  readonly applied: (boolean | undefined)[];
  /** The indexes of the changes that were their job's last failure and made it a dead letter. */
  dead: number[] | undefined;
  readonly jobs: ClaimedJob[] = [];
  /** The rules in effect: those of the request, overridden by those stored with the queue. */
  rules: QueueRules;
  /** The number of changes that are written. */
  settled = 0;
  /** True until lost_claims.ts has compared the worker's stored claims with those that it reports holding. */
  mayHaveLostClaims = false;
  /** True if the call must not claim any more jobs. */
  isStopped = false;

  constructor(request: WorkRequest) {
    this.request = request;
    this.name = nameOf(request.worker, request.sequence);
    this.applied = request.changes.map(() => undefined);
    this.rules = request.rules;
  }

  get wantsJobs(): boolean {
    return this.request.limit > 0 && this.jobs.length === 0 && !this.isStopped;
  }

  settle(at: number, isApplied: boolean, isDead = false): void {
    if (isDead) this.dead = [...(this.dead ?? []), at];
    this.applied[at] = isApplied;
    this.settled++;
  }
}

/**
 * The names of recent calls, of all queues, that were retried or stopped. A late copy of such a call must not
 * claim jobs.
 */
export class EndedCalls {
  #names = new Set<string>();
  #earlier = new Set<string>();

  has(name: string): boolean {
    return this.#names.has(name) || this.#earlier.has(name);
  }

  add(name: string): void {
    if (this.#names.add(name).size > MAX_REMEMBERED) [this.#names, this.#earlier] = [new Set(), this.#names];
  }
}

/**
 * Tracks the newest call of each worker that lists its claims (`held`). Such a worker makes one call at a
 * time.
 */
export class WorkerCalls {
  readonly #newest = new Map<string, { readonly sequence: number; readonly isFirst: boolean }>();

  /**
   * Sets `isStopped` on a late call, and `mayHaveLostClaims` if an earlier response may have been lost.
   * Returns the name of the call that this one supersedes.
   */
  admit(call: PendingCall): string | undefined {
    const { worker, sequence, held, isRetry, limit } = call.request;
    call.mayHaveLostClaims = isRetry && limit > 0;
    if (held === undefined) return undefined;
    const newest = this.#newest.get(worker);
    if (newest !== undefined && sequence <= newest.sequence) {
      call.isStopped ||= sequence < newest.sequence || !isRetry;
      return undefined;
    }
    // Look for lost claims after a gap in the sequence, and on the worker's first two calls here, because the
    // first may itself be a late copy.
    call.mayHaveLostClaims ||= newest === undefined || newest.isFirst || sequence > newest.sequence + 1;
    if (this.#newest.size >= MAX_REMEMBERED) this.#newest.clear();
    this.#newest.set(worker, { sequence, isFirst: newest === undefined });
    return newest && nameOf(worker, newest.sequence);
  }
}

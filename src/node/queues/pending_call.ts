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
   * For each job result that the worker reports: true if it was applied, false if the worker no longer held
   * the job, and undefined until it is committed.
   */
  readonly applied: (boolean | undefined)[];
  /** The indexes in `request.changes` of the reported failures that made their job a dead letter. */
  dead: number[] | undefined;
  readonly jobs: ClaimedJob[] = [];
  /**
   * The queue's settings for this call, such as its concurrency limit: those of the request, overridden by
   * those stored with the queue.
   */
  rules: QueueRules;
  /** The number of the call's reported job results whose outcome is committed. */
  settled = 0;
  /**
   * True if an earlier response to this worker may have been lost, so that jobs may be assigned to it that it
   * never received. Cleared once `settleLostClaims` has looked for them.
   */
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
 * The recent calls, of all queues, that were retried or stopped, by worker and sequence number. A late copy
 * of such a call must get no jobs, because no worker would receive them.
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
 * Tracks the newest call of each worker whose requests list the jobs that it holds (`held`). Such a worker
 * makes one call at a time, so any earlier call of it is obsolete.
 */
export class WorkerCalls {
  readonly #newest = new Map<string, { readonly sequence: number; readonly isFirst: boolean }>();

  /**
   * Sets `isStopped` on a call that arrives after a newer one of its worker, and `mayHaveLostClaims` if an
   * earlier response may have been lost. Returns the `name` of the call that this one supersedes.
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
    // Look for jobs that the worker was assigned but never received: after a gap in its sequence numbers, and
    // on its first two calls to this dispatcher, because the first may be a delayed, obsolete one.
    call.mayHaveLostClaims ||= newest === undefined || newest.isFirst || sequence > newest.sequence + 1;
    if (this.#newest.size >= MAX_REMEMBERED) this.#newest.clear();
    this.#newest.set(worker, { sequence, isFirst: newest === undefined });
    return newest && nameOf(worker, newest.sequence);
  }
}

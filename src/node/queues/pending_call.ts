/**
 * A worker's call, what it has achieved so far, and how it relates to the worker's other calls.
 *
 * Invariant: a call that arrives late, after its repetition or a later call of its worker, claims nothing.
 */
import type { QueueRules } from '../../wire/queue/job_notes.ts';
import type { ClaimedJob, WorkRequest } from '../../wire/queue/work_codec.ts';

const MAX_REMEMBERED = 20_000;
/** The payloads of one response, unless its first job alone is larger. */
export const MAX_CALL_BYTES = 1024 * 1024;

export const nameOf = (worker: string, sequence: number): string => `${sequence} ${worker}`;

export class PendingCall {
  readonly request: WorkRequest;
  readonly name: string;
  /** For each change, undefined until it is written. */
  readonly applied: (boolean | undefined)[];
  /** See `WorkResponse`. */
  dead: number[] | undefined;
  readonly jobs: ClaimedJob[] = [];
  /** The request's rules, under the stored ones. */
  rules: QueueRules;
  /** The number of changes that are written. */
  settled = 0;
  /** Until the worker's claims have been compared with what it says (lost_claims.ts). */
  mayHaveLostClaims = false;
  /** The call is to claim nothing more. */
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

/** The calls of all queues that were repeated or stopped. A late copy of one must not claim again. */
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

/** The newest call of each worker that names its claims. */
export class WorkerCalls {
  readonly #newest = new Map<string, { readonly sequence: number; readonly isFirst: boolean }>();

  /** Marks a call as late or as unsure. Returns the name of the call that it supersedes. */
  admit(call: PendingCall): string | undefined {
    const { worker, sequence, held, isRetry, limit } = call.request;
    call.mayHaveLostClaims = isRetry && limit > 0;
    if (held === undefined) return undefined;
    const newest = this.#newest.get(worker);
    if (newest !== undefined && sequence <= newest.sequence) {
      call.isStopped ||= sequence < newest.sequence || !isRetry;
      return undefined;
    }
    // The first call that is seen here may itself be a late copy.
    call.mayHaveLostClaims ||= newest === undefined || newest.isFirst || sequence > newest.sequence + 1;
    if (this.#newest.size >= MAX_REMEMBERED) this.#newest.clear();
    this.#newest.set(worker, { sequence, isFirst: newest === undefined });
    return newest && nameOf(worker, newest.sequence);
  }
}

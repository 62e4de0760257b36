/**
 * Replays the commits of a queue, and checks its groups. It reads only the jobs' payloads, claims and dead
 * letters, and never the lines and seats that the queue keeps.
 * - A job is committed once, if it may have been enqueued, and always if its enqueue has succeeded.
 * - A job needs a seat from its first claim to its end. When it is claimed, so does every job of its group
 *   that was enqueued before it and has not ended, unless that was revived after this one joined the line.
 *   Together they fit in the group's seats.
 * - A job is deleted only by a cancellation, or by an ack that the holder of its claim has sent.
 * - A running job is cancelled only if that was asked for, and loses its claim in the same commit.
 */
import { fieldsOf } from '../../../../src/foundation/is_object.ts';
import { type Commit, changesIn } from '../events/commits.ts';
import { type Outcome, Violations } from '../events/observations.ts';

export const QUEUE = 'work';

/** What the load has asked for. A job's payload is its index among these, which is the order of the calls. */
export interface JobRequest {
  readonly group: string | undefined;
  outcome: Outcome;
  mayBeCancelled: boolean;
  mayBeStopped?: boolean;
  /** A handler has acknowledged the job before it returned its result, which a crash may lose. */
  hasLateResult?: boolean;
  /** The fences of the claims whose holders have sent an ack. */
  readonly acks: Set<number>;
}

export interface CommittedJob {
  readonly number: number;
  readonly request: JobRequest;
  state: 'waiting' | 'begun' | 'dead' | 'done' | 'cancelled';
  hasDied: boolean;
  /** The revision of its enqueue, or of its last revival. */
  joinedRevision: number;
  /** The fence of the claim that is held. */
  fence: number | undefined;
  end: { readonly revision: number; readonly fence: number | undefined } | undefined;
}

export interface CommittedClaim {
  readonly revision: number;
  readonly group: string | undefined;
  /** The store time at which the leader made the claim. */
  readonly atMs: number;
}

const isOpen = ({ state }: CommittedJob): boolean => state === 'waiting' || state === 'begun';

export class JobReplay {
  /** By id, in the order of their commits and then of their calls. */
  readonly jobs = new Map<string, CommittedJob>();
  readonly claims: CommittedClaim[] = [];
  readonly found = new Violations('groups');
  readonly #requests: readonly JobRequest[];
  readonly #rules: { readonly groupConcurrency: number; readonly visibilityMs: number };

  constructor(
    requests: readonly JobRequest[],
    rules: { readonly groupConcurrency: number; readonly visibilityMs: number },
  ) {
    this.#requests = requests;
    this.#rules = rules;
  }

  /** The jobs that are neither done, dead nor cancelled. */
  get open(): CommittedJob[] {
    return [...this.jobs.values()].filter(isOpen);
  }

  apply(commit: Commit): void {
    const { revision } = commit;
    const section = (name: string): [id: string, value: unknown][] =>
      changesIn(commit, 'queue', QUEUE, name).map(({ parts, value }) => [parts[0]!, value]);
    for (const [id, payload] of section('value').sort((a, b) => Number(a[1] ?? -1) - Number(b[1] ?? -1)))
      if (payload === undefined)
        this.#end(
          this.jobs.get(id)!,
          revision,
          section('done').some(([done, record]) => done === id && record !== undefined),
        );
      else this.#add(id, Number(payload), revision);
    for (const [id, letter] of section('dead')) {
      const job = this.jobs.get(id)!;
      job.hasDied = true;
      if (letter === undefined) job.joinedRevision = revision;
      if (job.end === undefined) job.state = letter === undefined ? 'waiting' : 'dead';
    }
    for (const [id, record] of section('active')) {
      const job = this.jobs.get(id)!;
      if (record === undefined) job.fence = undefined;
      else if (job.fence === undefined) this.#claim(job, Number(fieldsOf(record)['until']), revision);
    }
    for (const [id] of section('value')) {
      const { number, end, fence } = this.jobs.get(id)!;
      if (end !== undefined && fence !== undefined)
        this.found.add(`job ${number} has ended, but keeps its claim`, { revision });
    }
  }

  /** REQUIRES: the cluster was healed, and the workers have had time to drain the queue. */
  checkEnd(): void {
    const committed = new Set([...this.jobs.values()].map(({ request }) => request));
    for (const [number, request] of this.#requests.entries())
      if (request.outcome === 'ok' && !committed.has(request)) this.found.add(`job ${number} is lost`);
    for (const { number, request } of this.open)
      this.found.add(`job ${number} of group ${request.group} never ends`);
  }

  #add(id: string, number: number, revision: number): void {
    const request = this.#requests[number]!;
    if (request.outcome === 'fail' || this.jobs.values().some((job) => job.number === number))
      this.found.add(`job ${number} is committed twice, or although its enqueue has failed`, { revision });
    this.jobs.set(id, {
      number,
      request,
      state: 'waiting',
      hasDied: false,
      joinedRevision: revision,
      fence: undefined,
      end: undefined,
    });
  }

  #end(job: CommittedJob, revision: number, hasDoneRecord: boolean): void {
    const { number, request, fence } = job;
    const isCancelled = fence === undefined || (request.mayBeStopped === true && !hasDoneRecord);
    if (isCancelled ? !request.mayBeCancelled : !request.acks.has(fence))
      this.found.add(`job ${number} is deleted without an ack or a cancellation`, { revision });
    job.state = isCancelled ? 'cancelled' : 'done';
    job.end = { revision, fence };
  }

  #claim(job: CommittedJob, untilMs: number, revision: number): void {
    const { groupConcurrency, visibilityMs } = this.#rules;
    const { group } = job.request;
    if (!isOpen(job))
      this.found.add(`job ${job.number} is claimed although it is ${job.state}`, { revision });
    job.state = 'begun';
    job.fence = revision;
    this.claims.push({ revision, group, atMs: untilMs - visibilityMs });
    if (group === undefined) return;
    const line = this.open.filter(({ request }) => request.group === group);
    const seated = line.filter(
      ({ state, joinedRevision }, at) =>
        state === 'begun' || (at < line.indexOf(job) && joinedRevision <= job.joinedRevision),
    );
    if (seated.length <= groupConcurrency) return;
    const others = seated.filter((one) => one !== job).map(({ number, state }) => `${number} (${state})`);
    this.found.add(
      `job ${job.number} starts while the ${groupConcurrency} seats of group ${group} belong to ${others.join(', ')}`,
      { revision },
    );
  }
}

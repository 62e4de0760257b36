/**
 * Checks a queue that was drained at the end of the run. Payloads are unique.
 * - An enqueued job is acknowledged or dead, so none is lost.
 * - A job is delivered only if it may have been enqueued, and under one id, so none is enqueued twice.
 * - At most one acknowledgement of a job succeeds, and the job is neither claimed nor dead after it.
 * - Each claim of a job has its own fence, which is above those of the claims that ended earlier.
 */
import { type Outcome, type Violation, Violations } from '../events/observations.ts';

export interface ClaimSeen {
  readonly payload: string;
  readonly id: string;
  readonly fence: number;
  readonly calledMs: number;
  readonly answeredMs: number;
  /** The outcome of the acknowledgement, or `fail` if none was sent. */
  ack: Outcome;
}

interface JobRecord {
  /** The outcome of each payload's enqueue. */
  readonly enqueued: ReadonlyMap<string, Outcome>;
  readonly claims: readonly ClaimSeen[];
  /** The payloads of the final dead letters. */
  readonly dead: readonly string[];
}

export function checkJobs({ enqueued, claims, dead }: JobRecord): readonly Violation[] {
  const found = new Violations('queue');
  for (const payload of new Set([...enqueued.keys(), ...claims.map((one) => one.payload), ...dead])) {
    const report = (what: string): void => found.add(`job ${payload} ${what}`, { payload });
    const own = claims.filter((one) => one.payload === payload).sort((a, b) => a.fence - b.fence);
    const deaths = dead.filter((one) => one === payload).length;
    const outcome = enqueued.get(payload) ?? 'fail';
    const exists = own.length + deaths > 0;
    if (outcome === 'fail' && exists) report('was delivered, but never enqueued');
    // Only the last claim can have removed the job.
    if ((outcome === 'ok' || exists) && deaths === 0 && (own.at(-1)?.ack ?? 'fail') === 'fail')
      if (!own.some(({ ack }) => ack === 'ok')) report('is lost: neither acknowledged nor dead');
    if (deaths > 1 || new Set(own.map(({ id }) => id)).size > 1) report('was enqueued twice');
    const acked = own.filter(({ ack }) => ack === 'ok');
    if (acked.length > 1) report(`was acknowledged ${acked.length} times`);
    else if (acked.length === 1 && (acked[0] !== own.at(-1) || deaths > 0))
      report(`was acknowledged with fence ${acked[0]!.fence}, but is claimed later or dead`);
    for (const [at, claim] of own.entries()) {
      const before = own[at - 1];
      if (before !== undefined && (before.fence === claim.fence || claim.answeredMs < before.calledMs))
        report(`has the fence ${before.fence}, which is not above that of an earlier claim`);
    }
  }
  return found.list;
}

export const SCHEDULE = { name: 'tick', everyMs: 700 };

/** The final state of a queue whose jobs end only in a transaction that counts them. */
export interface CountedEnd {
  /** How often each job was counted, by id. */
  readonly runs: ReadonlyMap<string, number>;
  readonly total: number;
  /** The jobs that are still stored. */
  readonly left: readonly string[];
}

/**
 * Checks that each job is counted once, however often its id was added, and that a schedule fires once for
 * each of its times.
 * @param added The calls that added each own id.
 */
export function checkCounted(
  added: ReadonlyMap<string, readonly { readonly outcome: Outcome }[]>,
  { runs, total, left }: CountedEnd,
): readonly Violation[] {
  const found = new Violations('queue');
  for (const id of new Set([...added.keys(), ...runs.keys(), ...left])) {
    const outcomes = added.get(id)?.map(({ outcome }) => outcome) ?? [];
    const count = (runs.get(id) ?? 0) + Number(left.includes(id));
    const mayExist = id.startsWith(`${SCHEDULE.name}@`) || outcomes.some((one) => one !== 'fail');
    if (count > Number(mayExist) || count < Number(outcomes.includes('ok')))
      found.add(`job ${id} was counted ${count} times`, { id });
  }
  if (total !== runs.size) found.add(`the counter is ${total} after ${runs.size} jobs`, { total });
  return found.list;
}

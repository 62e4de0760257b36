/**
 * Checks the answers of `getDone` and `wait` against the commits. A result names its claim, so that of an ack
 * which did not commit is recognized.
 */
import { type Violation, Violations } from '../events/observations.ts';
import type { CommittedJob } from './group_check.ts';

export interface EndSeen {
  readonly call: 'getDone' | 'wait';
  /** The id of a job whose enqueue had succeeded before the call. */
  readonly id: string;
  /** A revision that was committed before the call. */
  readonly afterRevision: number;
  readonly answer:
    | { readonly state: 'done' | 'dead'; readonly result?: unknown; readonly resultError?: string }
    | undefined;
}

export const resultOf = (id: string, fence: number | undefined): string => `${id}@${fence}`;

/** @param mayLackSpace A full disk or an alarm may have made the leader drop a result. */
export function checkResults(
  seen: readonly EndSeen[],
  jobs: ReadonlyMap<string, CommittedJob>,
  mayLackSpace: boolean,
): readonly Violation[] {
  const found = new Violations('results');
  const isRight = ({ call, id, afterRevision, answer }: EndSeen, job: CommittedJob): boolean => {
    const { state, end, hasDied } = job;
    if (answer === undefined)
      return call === 'wait' ? state === 'cancelled' : state !== 'done' || end!.revision > afterRevision;
    if (answer.state === 'dead') return hasDied && (end === undefined || end.revision > afterRevision);
    if (state !== 'done') return false;
    if (answer.resultError !== undefined) return mayLackSpace || job.request.hasLateResult === true;
    return answer.result === resultOf(id, end!.fence);
  };
  for (const one of seen) {
    const job = jobs.get(one.id);
    if (job !== undefined && isRight(one, job)) continue;
    const truth = job === undefined ? 'missing' : `${job.state}, end ${JSON.stringify(job.end)}`;
    found.add(`${one.call} of ${one.id} returned ${JSON.stringify(one.answer)}, but the job is ${truth}`, {
      afterRevision: one.afterRevision,
    });
  }
  return found.list;
}

/**
 * Replays the commits of one producer's bursts, which it does not await one by one (load/bursts.ts).
 * - Its jobs, entries and puts that succeed are committed in the order of their calls.
 * - An append returns the position of its own entry, and the log's count is the number of its entries.
 * - No claim passes a job that was ready at the claim before it, and sorts first. Only a job that was never
 *   claimed counts, because a late result for a job keeps it out of a step.
 */
import { fieldsOf } from '../../../../src/foundation/is_object.ts';
import { type Commit, changesIn } from '../events/commits.ts';
import { Violations } from '../events/observations.ts';
import { QUEUE } from './group_check.ts';

export const BURST_LOG = 'bursts';
export const MARKS = 'marks';

/** A call that has succeeded. */
export interface BurstCall {
  readonly burst: number;
  readonly kind: 'job' | 'entry' | 'put';
  readonly value: number;
  readonly position?: string | undefined;
}

export class BurstReplay {
  readonly found = new Violations('bursts');
  readonly counts = {
    'joined calls': 0,
    'jobs claimed ahead': 0,
    'jobs given back': 0,
    'seats handed over': 0,
  };
  /** By kind and value. */
  readonly #revisions = new Map<string, number>();
  readonly #entries = new Map<string, number>();
  /** The keys of the ready jobs that were never claimed, with the revisions of their puts. */
  readonly #ready = new Map<string, number>();
  readonly #claimed = new Set<string>();
  #claimRevision = 0;

  apply(commit: Commit): void {
    const { revision } = commit;
    const jobs = changesIn(commit, 'queue', QUEUE, 'value').filter(({ value }) => value !== undefined);
    const entries = changesIn(commit, 'log', BURST_LOG, 'entry');
    const written = { job: jobs, entry: entries, put: changesIn(commit, MARKS) };
    for (const [kind, changes] of Object.entries(written))
      for (const { value } of changes) this.#revisions.set(`${kind} ${value}`, revision);
    if (jobs.length + entries.length > 1) this.counts['joined calls'] += jobs.length + entries.length;
    for (const { parts, value } of entries) this.#entries.set(parts.join('-'), Number(value));
    const [count] = changesIn(commit, 'log', BURST_LOG, 'count');
    if (entries.length > 0 && count?.value !== this.#entries.size)
      this.found.add(`a log of ${this.#entries.size} entries has the count ${count?.value}`, { revision });
    this.#applyClaims(commit);
  }

  #applyClaims(commit: Commit): void {
    const { revision } = commit;
    const section = (name: string) => changesIn(commit, 'queue', QUEUE, name);
    const left = new Map<string, string>();
    for (const { parts, value } of section('ready')) {
      const [key, id] = [parts.join('\0'), parts.at(-1)!];
      this.#ready.delete(key);
      if (value === undefined) left.set(id, key);
      else if (!this.#claimed.has(id)) this.#ready.set(key, revision);
      else if (value === 0) this.counts['jobs given back']++;
    }
    const seated = new Set(section('line').map(({ parts }) => parts.at(-1)));
    let hasClaims = false;
    for (const { parts, value } of section('active')) {
      const [id, key] = [parts[0]!, left.get(parts[0]!)];
      if (value === undefined || (key === undefined && !seated.has(id))) continue;
      hasClaims = true;
      this.#claimed.add(id);
      if (fieldsOf(value)['ahead'] === true) this.counts['jobs claimed ahead']++;
      if (key === undefined) this.counts['seats handed over']++;
      // A job that comes from its line sorts behind all others but those of a low priority.
      const passed = this.#ready
        .entries()
        .find(([other, since]) => since <= this.#claimRevision && other < (key ?? '~'));
      if (passed !== undefined)
        this.found.add(`job ${id} is claimed before job ${passed[0].split('\0').at(-1)}`, { revision });
    }
    if (hasClaims) this.#claimRevision = revision;
  }

  /** REQUIRES: the history has every commit that a client has seen. */
  checkCalls(calls: readonly BurstCall[]): void {
    let last: { burst: number; revision: number; position: string } | undefined;
    for (const { burst, kind, value, position } of calls) {
      const revision = this.#revisions.get(`${kind} ${value}`);
      if (last?.burst !== burst) last = { burst, revision: 0, position: '' };
      if (revision === undefined) this.found.add(`${kind} ${value} is lost`);
      else if (revision < last.revision || (position !== undefined && position <= last.position))
        this.found.add(`${kind} ${value} has overtaken an earlier call`, { revision });
      if (position !== undefined && this.#entries.get(position) !== value)
        this.found.add(`the append of ${value} has returned ${position}, which is not its entry`);
      last = { burst, revision: revision ?? last.revision, position: position ?? last.position };
    }
  }
}

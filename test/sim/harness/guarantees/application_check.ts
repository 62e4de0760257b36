/** Runs the checkers of the part `applications`, and counts the work that they have checked. */
import type { Outcome, Violation } from '../events/observations.ts';
import { checkIndexes, type IndexAudit } from './index_check.ts';
import { type ClaimSeen, type CountedEnd, checkCounted, checkJobs } from './job_check.ts';
import { type AttemptSeen, checkSerial, type MirrorLook, type SerialEnd } from './serial_check.ts';

export class ApplicationRecord {
  /** Every call of the workload, for the run's totals. */
  readonly calls: { readonly outcome: Outcome }[] = [];
  readonly attempts: AttemptSeen[] = [];
  readonly looks: MirrorLook[] = [];
  readonly audits: IndexAudit[] = [];
  /** The ids of records that a full store has refused to delete. The client then retries without marks. */
  readonly deletedWhenFull = new Set<string>();
  /** The keys of the index entries that an import has copied ahead of their records. */
  readonly copiedEntries = new Set<string>();
  /** Successful writes to the collection. */
  recordWrites = 0;
  deploys = 0;
  rollbacks = 0;
  importsAndUndos = 0;
  /** The outcomes of the enqueues outside transactions, by payload. */
  readonly enqueued = new Map<string, Outcome>();
  /** The ids of the attempts that enqueued a job, with that id as its payload. */
  readonly enqueuedWithin = new Set<string>();
  readonly claims: ClaimSeen[] = [];
  /** The calls that added each id to the counted queue. */
  readonly ownIds = new Map<string, { readonly outcome: Outcome }[]>();
  /** Set once the run has settled. */
  end: (SerialEnd & { readonly dead: readonly string[]; readonly tally: CountedEnd }) | undefined;

  /** REQUIRES: `end` is set. */
  violations(): readonly Violation[] {
    const end = this.end!;
    const committed = new Set(end.journal.map(({ id }) => id));
    const enqueued = new Map(this.enqueued);
    for (const id of this.enqueuedWithin) enqueued.set(id, committed.has(id) ? 'ok' : 'fail');
    return [
      ...checkSerial(this.attempts, this.looks, end),
      ...checkIndexes(this.audits),
      ...checkJobs({ enqueued, claims: this.claims, dead: end.dead }),
      ...checkCounted(this.ownIds, end.tally),
    ];
  }

  counts(): Record<string, number> {
    return {
      'transaction attempts': this.attempts.length,
      commits: this.end?.journal.length ?? 0,
      'record writes': this.recordWrites,
      deploys: this.deploys,
      rollbacks: this.rollbacks,
      'imports and undos': this.importsAndUndos,
      'marked records': this.audits.reduce((sum, { marked = [] }) => sum + marked.length, 0),
      'index entries': this.audits.reduce((sum, { inIndex }) => sum + inIndex.length, 0),
      claims: this.claims.length,
      'acknowledged jobs': this.claims.filter(({ ack }) => ack === 'ok').length,
      'dead or blocked jobs': this.end?.dead.length ?? 0,
      'counted jobs': this.end?.tally.total ?? 0,
      'mirror states': this.looks.length,
    };
  }
}

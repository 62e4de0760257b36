/**
 * Checks that a running node's term, commit index, applied index and revisions never decrease, and that
 * applied <= commit.
 */
import type { NodeId } from '../../raft/types.ts';
import type { Report } from './violation.ts';

export interface Progress {
  readonly term: number;
  readonly commitIndex: number;
  readonly appliedIndex: number;
  readonly revision: number;
  readonly compactRevision: number;
}

const MONOTONIC_FIELDS = ['term', 'commitIndex', 'appliedIndex', 'revision', 'compactRevision'] as const;

export class MonotonicityCheck {
  readonly #id: NodeId;
  readonly #report: Report;
  #last: Progress | undefined;

  constructor(id: NodeId, report: Report) {
    this.#id = id;
    this.#report = report;
  }

  observe(now: Progress): void {
    const last = this.#last;
    this.#last = now;
    if (now.appliedIndex > now.commitIndex) {
      this.#report(
        'applied before it was decided',
        this.#id,
        `node ${this.#id} has applied entry ${now.appliedIndex}, but knows entries to be decided up to ${now.commitIndex} only`,
        { ...now },
      );
    }
    if (last === undefined) return;
    for (const name of MONOTONIC_FIELDS) {
      if (now[name] >= last[name]) continue;
      this.#report(
        'progress',
        this.#id,
        `${name} of node ${this.#id} goes back from ${last[name]} to ${now[name]} while it runs`,
        { name, from: last[name], to: now[name] },
      );
    }
  }
}

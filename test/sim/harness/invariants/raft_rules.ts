/**
 * Checks Raft rules whose violation loses no data immediately but lets a later leader overwrite acknowledged
 * entries. This catches the bug at its source, even if no loss follows.
 */
import type { NodeId } from '../../../../src/raft/types.ts';
import { ByteReader } from '../../../../src/wire/bytes/varint.ts';
import { FRAME_RAFT } from '../../../../src/wire/peer_codec.ts';
import { TYPE_NUMBERS } from '../../../../src/wire/raft_codec.ts';
import type { Report } from './violation.ts';

/** Tracks the entries that a node has acknowledged to a leader. */
export interface AcknowledgedEntries {
  /** The latest term in which the node acknowledged entries, or 0 if there is none to check. */
  promisedIn: number;
  /** The highest index acknowledged in that term. */
  promisedTo: number;
}

/** Records that a node acknowledged entries up to `index` to the leader of `term`. */
export function recordAcknowledgement(acknowledged: AcknowledgedEntries, term: number, index: number): void {
  acknowledged.promisedTo =
    term === acknowledged.promisedIn ? Math.max(acknowledged.promisedTo, index) : index;
  acknowledged.promisedIn = term;
}

/**
 * Checks that a leader advances its commit index only to an entry of its own term (Raft paper, section
 * 5.4.2).
 * @param entryTerm The term of the entry at `index`.
 */
export function checkCommit(
  id: NodeId,
  index: number,
  entryTerm: number | undefined,
  term: number,
  report: Report,
): void {
  if (entryTerm === term) return;
  report(
    'commit rule',
    id,
    `node ${id}, the leader of term ${term}, commits entry ${index} of term ${entryTerm}: an entry of an earlier term may still be replaced by a later leader`,
    { index, own: entryTerm, term },
  );
}

/**
 * Checks that a follower still has the entries that it acknowledged in the current term.
 * REQUIRES: the node is a follower in `term`.
 */
export function checkAcknowledgedRetained(
  id: NodeId,
  { promisedIn, promisedTo }: AcknowledgedEntries,
  lastIndex: number,
  term: number,
  report: Report,
): void {
  if (term !== promisedIn || lastIndex >= promisedTo) return;
  report(
    'acknowledged entries stay',
    id,
    `node ${id} has acknowledged entries up to ${promisedTo} to the leader of term ${term}, and its log ends at ${lastIndex} in the same term`,
    { lastIndex, promisedTo, term },
  );
}

interface Progress {
  readonly term: number;
  readonly commitIndex: number;
  readonly appliedIndex: number;
  readonly revision: number;
  readonly compactRevision: number;
}

const MONOTONIC_FIELDS = ['term', 'commitIndex', 'appliedIndex', 'revision', 'compactRevision'] as const;

/**
 * Checks that a running node's term, commit index, applied index and revisions never decrease, and that
 * applied <= commit.
 */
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
        `node ${this.#id} has applied entry ${now.appliedIndex}, but its commit index is only ${now.commitIndex}`,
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

/** The claim that a frame makes for its sender: a vote, leadership, or a durable log up to an index. */
type FrameClaim =
  | { readonly type: 'vote'; readonly from: number; readonly to: number; readonly term: number }
  | { readonly type: 'leads'; readonly from: number; readonly term: number }
  | { readonly type: 'holds'; readonly from: number; readonly term: number; readonly index: number };

/**
 * A minimal Raft frame parser for the invariant checks. It decodes as little as possible, because it sees
 * every frame of every run.
 *
 *     payload := FRAME_RAFT version:u8 type:u8 from:varint to:varint term:varint …  (wire/raft_codec.ts)
 *
 * Returns the claim that a frame makes, or undefined if it makes none.
 * REQUIRES: a node produced the frame, so it is well-formed.
 */
export function parseFrameClaim(payload: Uint8Array): FrameClaim | undefined {
  if (payload[0] !== FRAME_RAFT) return undefined;
  const type = payload[2];
  switch (type) {
    case TYPE_NUMBERS.voteRequest:
    case TYPE_NUMBERS.voteResponse:
    case TYPE_NUMBERS.appendRequest:
    case TYPE_NUMBERS.appendResponse:
    case TYPE_NUMBERS.heartbeatRequest:
      break;
    default:
      return undefined;
  }
  const reader = new ByteReader(payload.subarray(3));
  const from = reader.varint();
  const to = reader.varint();
  const term = reader.varint();
  if (type === TYPE_NUMBERS.voteRequest) return { type: 'vote', from, to: from, term };
  if (type === TYPE_NUMBERS.voteResponse) return reader.bool() ? { type: 'vote', from, to, term } : undefined;
  if (type !== TYPE_NUMBERS.appendResponse) return { type: 'leads', from, term };
  return reader.bool() ? undefined : { type: 'holds', from, term, index: reader.varint() };
}

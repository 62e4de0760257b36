/**
 * Checks Raft rules whose violation loses no data immediately but lets a later leader overwrite acknowledged
 * entries. This catches the bug at its source, even if no loss follows.
 */
import type { NodeId } from '../../raft/types.ts';
import type { Report } from './violation.ts';

/** Tracks the entries that a node has acknowledged to a leader. */
export interface PromisedEntries {
  /** The latest term in which the node acknowledged entries, or 0 if there is none to check. */
  promisedIn: number;
  /** The highest index acknowledged in that term. */
  promisedTo: number;
}

/** Records that a node acknowledged entries up to `index` to the leader of `term`. */
export function promiseEntries(promised: PromisedEntries, term: number, index: number): void {
  promised.promisedTo = term === promised.promisedIn ? Math.max(promised.promisedTo, index) : index;
  promised.promisedIn = term;
}

/**
 * Checks that a leader advances its commit index only to an entry of its own term (Raft paper, section
 * 5.4.2).
 * @param own The term of the entry at `index`.
 */
export function checkCommit(
  id: NodeId,
  index: number,
  own: number | undefined,
  term: number,
  report: Report,
): void {
  if (own === term) return;
  report(
    'commit rule',
    id,
    `node ${id} leads in term ${term} and takes entry ${index} of term ${own} for decided: one that is not of its own term may still be replaced by a later leader`,
    { index, own, term },
  );
}

/**
 * Checks that a follower still has the entries that it acknowledged in the current term.
 * REQUIRES: the node is a follower in `term`.
 */
export function checkKept(
  id: NodeId,
  { promisedIn, promisedTo }: PromisedEntries,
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

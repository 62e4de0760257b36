/**
 * Checks Raft rules whose violation loses no data immediately but lets a later leader overwrite acknowledged
 * entries. This catches the bug at its source, even if no loss follows.
 */
import type { NodeId } from '../../raft/types.ts';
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
    `node ${id} leads in term ${term} and takes entry ${index} of term ${entryTerm} for decided: one that is not of its own term may still be replaced by a later leader`,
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

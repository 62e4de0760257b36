/**
 * The identity of a history (docs/internals/decisions/0023_a_history_has_an_identity.md).
 *
 * Raft identifies an entry by index and term. That holds only while no member loses state: a cluster that is
 * bootstrapped again or rolled back reuses both. So the entry that opens a term carries a random mark, and
 * two logs with the same mark at an index are equal up to that index.
 *
 * Invariants:
 * - A lineage states only facts about committed entries. It may be incomplete, so a comparison can prove a
 *   fork or a shared past, and otherwise proves nothing.
 * - `terms` is sorted by term, its spans do not overlap, and it has at most `MAX_TERMS` elements.
 */

export const MARK_BYTES = 8;
/** A lineage keeps its oldest term and the newest ones. */
export const MAX_TERMS = 32;

/** The entries `first` to `last` are committed and have this term. The term may have more entries. */
export interface TermSpan {
  readonly term: number;
  /** 16 hexadecimal digits. Empty if the mark is unknown, or the leader's release wrote none. */
  readonly mark: string;
  readonly first: number;
  readonly last: number;
}

/** The point of another history at which a restored or recovered history begins. */
export interface LineageParent {
  /** In decimal. Empty after a restore from a snapshot file, which names no cluster. */
  readonly clusterId: string;
  readonly index: number;
  readonly term: number;
  /** The mark of `term`, or empty if it is unknown. */
  readonly mark: string;
  readonly revision: number;
}

export interface Lineage {
  /** Absent if the cluster began empty, or was restored by a release without lineages. */
  readonly parent?: LineageParent | undefined;
  readonly terms: readonly TermSpan[];
}

export const EMPTY_LINEAGE: Lineage = { terms: [] };

/** Returns the span that contains the entry, or undefined if its term is unknown. */
export function termAt({ terms }: Lineage, index: number): TermSpan | undefined {
  return terms.find(({ first, last }) => first <= index && index <= last);
}

/**
 * Returns an index at or before which two histories fork, or undefined if one log can contain everything that
 * both lineages state.
 */
export function findFork(one: Lineage, other: Lineage): number | undefined {
  const indexes = one.terms.flatMap((a) =>
    other.terms.filter((b) => contradicts(a, b)).map((b) => Math.max(a.first, b.first)),
  );
  return indexes.length === 0 ? undefined : Math.min(...indexes);
}

function contradicts(a: TermSpan, b: TermSpan): boolean {
  if (a.term === b.term) return a.mark !== '' && b.mark !== '' && a.mark !== b.mark;
  return a.term < b.term ? a.last >= b.first : b.last >= a.first;
}

/** Returns true if both histories contain the same marked term. They may have forked since. */
export function sharesPast(one: Lineage, other: Lineage): boolean {
  return one.terms.some(({ mark }) => mark !== '' && other.terms.some((span) => span.mark === mark));
}

/** Combines what two lineages state about one history. REQUIRES: `findFork` finds no fork between them. */
export function mergeLineages(one: Lineage, other: Lineage): Lineage {
  const byTerm = new Map<number, TermSpan>();
  for (const span of [...one.terms, ...other.terms]) {
    const known = byTerm.get(span.term) ?? span;
    byTerm.set(span.term, {
      term: span.term,
      mark: known.mark || span.mark,
      first: Math.min(known.first, span.first),
      last: Math.max(known.last, span.last),
    });
  }
  const terms = [...byTerm.values()].sort((a, b) => a.term - b.term);
  terms.splice(1, Math.max(0, terms.length - MAX_TERMS));
  const parent = one.parent ?? other.parent;
  return { ...(parent !== undefined && { parent }), terms };
}

/** Returns what a lineage states about the entries up to `index`. */
export function lineageUpTo(lineage: Lineage, index: number): Lineage {
  const terms = lineage.terms
    .filter(({ first }) => first <= index)
    .map((span) => ({ ...span, last: Math.min(span.last, index) }));
  return { ...lineage, terms };
}

/** Returns what a lineage states about the first entry of each term. */
export function termStarts({ terms }: Lineage): Lineage {
  return { terms: terms.map((span) => ({ ...span, last: span.first })) };
}

/** Returns whether decoded terms satisfy the invariants of a lineage. */
export function areValidTerms(terms: readonly TermSpan[]): boolean {
  return (
    terms.length <= MAX_TERMS &&
    terms.every(({ term, first, last }, i) => {
      const previous = terms[i - 1] ?? { term: 0, last: 0 };
      return previous.term < term && previous.last < first && first <= last;
    })
  );
}

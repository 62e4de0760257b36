/** Suggests the intended word for a misspelled one. */

/** Words up to this length match with at most one edit. Longer words allow two. */
const SHORT_WORD_LENGTH = 5;

/** Returns the first known word that is similar to the input, or undefined if there is none. */
export function findSimilarWord(input: string, known: Iterable<string>): string | undefined {
  for (const word of known) if (isSimilar(input, word)) return word;
  return undefined;
}

function isSimilar(input: string, known: string): boolean {
  const [a, b] = [input.toLowerCase().replaceAll(/[_-]/g, ''), known.toLowerCase()];
  if (a === b) return true;
  const maxEdits = b.length <= SHORT_WORD_LENGTH ? 1 : 2;
  return Math.abs(a.length - b.length) <= maxEdits && editDistance(a, b) <= maxEdits;
}

/**
 * Counts insertions, deletions, substitutions and adjacent transpositions (optimal string alignment
 * distance).
 */
function editDistance(a: string, b: string): number {
  let before: number[] = [];
  let last = Array.from({ length: b.length + 1 }, (_, at) => at);
  for (let i = 1; i <= a.length; i++) {
    const row = [i];
    for (let k = 1; k <= b.length; k++) {
      const changed = a[i - 1] === b[k - 1] ? 0 : 1;
      let distance = Math.min(last[k]! + 1, row[k - 1]! + 1, last[k - 1]! + changed);
      if (i > 1 && k > 1 && a[i - 1] === b[k - 2] && a[i - 2] === b[k - 1])
        distance = Math.min(distance, before[k - 2]! + 1);
      row.push(distance);
    }
    [before, last] = [last, row];
  }
  return last[b.length]!;
}

/** Suggests the intended word for a misspelled one. */

/** Words up to this length match with at most one edit. Longer words allow two. */
const SHORT_WORD = 5;

/** Returns the first known word that is similar to the input, or undefined if there is none. */
export function nearestOf(given: string, known: Iterable<string>): string | undefined {
  for (const word of known) if (isNearly(given, word)) return word;
  return undefined;
}

function isNearly(given: string, known: string): boolean {
  const [a, b] = [given.toLowerCase().replaceAll(/[_-]/g, ''), known.toLowerCase()];
  if (a === b) return true;
  const most = b.length <= SHORT_WORD ? 1 : 2;
  return Math.abs(a.length - b.length) <= most && changesBetween(a, b) <= most;
}

/**
 * Counts insertions, deletions, substitutions and adjacent transpositions (optimal string alignment
 * distance).
 */
function changesBetween(a: string, b: string): number {
  let before: number[] = [];
  let last = Array.from({ length: b.length + 1 }, (_, at) => at);
  for (let i = 1; i <= a.length; i++) {
    const row = [i];
    for (let k = 1; k <= b.length; k++) {
      const changed = a[i - 1] === b[k - 1] ? 0 : 1;
      let least = Math.min(last[k]! + 1, row[k - 1]! + 1, last[k - 1]! + changed);
      if (i > 1 && k > 1 && a[i - 1] === b[k - 2] && a[i - 2] === b[k - 1])
        least = Math.min(least, before[k - 2]! + 1);
      row.push(least);
    }
    [before, last] = [last, row];
  }
  return last[b.length]!;
}

/** The time of a read, as a URL or a command line spells it. */

/**
 * Parses Unix milliseconds or a date. Returns NaN for a text that can be read in two
 * ways: Unix seconds, a year or date in digits alone, or a date whose day and month can be swapped.
 */
export function parseReadTimeMs(text: string): number {
  const [, first, second] = /^\s*(\d{1,2})[/.-](\d+)/.exec(text) ?? [];
  const isAmbiguous = first !== undefined && Number(second) <= 12 && Number(first) !== Number(second);
  if (isAmbiguous || /^\d{4,12}$/.test(text)) return Number.NaN;
  return /^\d+$/.test(text) ? Number(text) : Date.parse(text);
}

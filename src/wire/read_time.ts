/** The time of a read, as a URL or a command line spells it. */

/**
 * Parses Unix milliseconds or a date. Returns NaN for a text that can be read in two
 * ways: Unix seconds, a year or date in digits alone, or a date that begins with its day or month.
 */
export function parseReadTimeMs(text: string): number {
  if (/^\d{4,12}$|^\s*\d{1,2}[/.-]\d/.test(text)) return Number.NaN;
  return /^\d+$/.test(text) ? Number(text) : Date.parse(text);
}

/** The time of a read, as a URL or a command line spells it. */

/** The spellings of a zone that `Date.parse` knows. */
const ZONE = /\d\s*z\b|:\d\d(\.\d+)?\s*([ap]m\s*)?[+-]\d|\b(utc?|gmt|[ecmp][sd]t)\b/i;

/**
 * Parses Unix milliseconds or a date. Returns NaN for a text that can be read in two ways: Unix seconds, a
 * year or date in digits alone, a date whose day and month can be swapped, or one without a time zone.
 */
export function parseReadTimeMs(text: string): number {
  const [, first, second] = /^\s*(\d{1,2})[/.-](\d+)/.exec(text) ?? [];
  const isAmbiguous = first !== undefined && Number(second) <= 12 && Number(first) !== Number(second);
  if (isAmbiguous || /^\d{4,12}$/.test(text)) return Number.NaN;
  if (/^\d+$/.test(text)) return Number(text);
  return ZONE.test(text) ? Date.parse(text) : Number.NaN;
}

/** Writes paths into the commands that messages suggest. */

/** Quotes a path for a POSIX shell if necessary. */
export function shellQuote(path: string): string {
  return /^[\w./:@%+=,][\w./:@%+=,-]*$/.test(path) ? path : `'${path.replaceAll("'", `'\\''`)}'`;
}

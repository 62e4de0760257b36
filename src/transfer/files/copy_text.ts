/** The cells of PostgreSQL's COPY in text format. MySQL's files have the same escapes. */
import { badLine, quoted } from '../record_parser.ts';

const ESCAPES: Readonly<Record<string, string>> = {
  '\\': '\\',
  b: '\b',
  f: '\f',
  n: '\n',
  r: '\r',
  t: '\t',
  v: '\v',
  0: '\0',
};

/** Whether a table with tabs has a NULL, no quoted cell, and no backslash that COPY would not write. */
export const isCopyText = (head: string): boolean =>
  /(^|\t)\\N(\t|$)/m.test(head) &&
  !/(^|\t)"/m.test(head) &&
  !/\\./.test(head.replace(/\\[\\bfnrtv]|(?<=^|\t)\\N(?=\t|$)/gm, ''));

export const mayBeEscaped = (text: string): boolean => /\\[\\nrtN]/.test(text);

/**
 * Returns null for NULL.
 * @throws KvError INVALID_ARGUMENT
 */
export function fromCopyCell(cell: string, line: number): string | null {
  if (cell === '\\N') return null;
  return cell.replace(/\\(.?)/gs, (written, letter: string) => {
    if (Object.hasOwn(ESCAPES, letter)) return ESCAPES[letter]!;
    throw badLine(line, `${quoted(written)} is no escape that COPY writes: use --format tsv for plain text`);
  });
}

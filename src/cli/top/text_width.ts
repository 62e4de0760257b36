/**
 * Measures, truncates and escapes text for terminal display.
 *
 * CJK characters and emoji take two columns, and combining marks take none. Terminals disagree on joined
 * emoji, so lines that contain them may be truncated slightly early.
 */

/** Control characters, and invisible characters that affect text direction or layout. */
const HIDDEN =
  // biome-ignore lint/suspicious/noControlCharactersInRegex: they are what is looked for
  /[\0-\x1f\x7f-\x9f\xad\u061c\u200b-\u200f\u2028-\u202e\u2060-\u206f\ufeff]/g;
const NO_COLUMN = /^[\p{Mn}\p{Me}]$/u;
const TWO_COLUMNS =
  /^[\u1100-\u115f\u2e80-\u303e\u3041-\u4dbf\u4e00-\ua4cf\ua960-\ua97f\uac00-\ud7a3\uf900-\ufaff\ufe30-\ufe6f\uff00-\uff60\uffe0-\uffe6\u{1f300}-\u{1f64f}\u{1f680}-\u{1f6ff}\u{1f900}-\u{1f9ff}\u{20000}-\u{3fffd}]$/u;

/** Escapes control and invisible characters, so that untrusted text is safe to display on one line. */
export const lineOf = (text: string): string =>
  text.replaceAll(HIDDEN, (sign) => `\\u{${sign.charCodeAt(0).toString(16)}}`);

const columnsOf = (sign: string): number => (NO_COLUMN.test(sign) ? 0 : TWO_COLUMNS.test(sign) ? 2 : 1);

export function widthOf(text: string): number {
  let width = 0;
  for (const sign of text) width += columnsOf(sign);
  return width;
}

/** Truncates text to `width` terminal columns. */
export function cutTo(text: string, width: number): string {
  let left = width;
  let cut = '';
  for (const sign of text) {
    left -= columnsOf(sign);
    if (left < 0) break;
    cut += sign;
  }
  return cut;
}

export function padTo(text: string, width: number, side: 'left' | 'right'): string {
  const spaces = ' '.repeat(Math.max(0, width - widthOf(text)));
  return side === 'left' ? spaces + text : text + spaces;
}

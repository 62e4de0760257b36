/**
 * Measures and truncates text for terminal display.
 *
 * CJK characters and emoji take two columns, and combining marks take none. Terminals disagree on joined
 * emoji, so lines that contain them may be truncated slightly early.
 */

const ZERO_WIDTH = /^[\p{Mn}\p{Me}]$/u;
const DOUBLE_WIDTH =
  /^[\u1100-\u115f\u2e80-\u303e\u3041-\u4dbf\u4e00-\ua4cf\ua960-\ua97f\uac00-\ud7a3\uf900-\ufaff\ufe30-\ufe6f\uff00-\uff60\uffe0-\uffe6\u{1f300}-\u{1f64f}\u{1f680}-\u{1f6ff}\u{1f900}-\u{1f9ff}\u{20000}-\u{3fffd}]$/u;

const columnsOf = (char: string): number => (ZERO_WIDTH.test(char) ? 0 : DOUBLE_WIDTH.test(char) ? 2 : 1);

export function widthOf(text: string): number {
  let width = 0;
  for (const char of text) width += columnsOf(char);
  return width;
}

/** Truncates text to `width` terminal columns. */
export function truncateTo(text: string, width: number): string {
  let left = width;
  let cut = '';
  for (const char of text) {
    left -= columnsOf(char);
    if (left < 0) break;
    cut += char;
  }
  return cut;
}

export function padTo(text: string, width: number, side: 'left' | 'right'): string {
  const spaces = ' '.repeat(Math.max(0, width - widthOf(text)));
  return side === 'left' ? spaces + text : text + spaces;
}

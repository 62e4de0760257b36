/**
 * Parses JSON without losing integer precision: lease and member ids have 64 bits, but a double holds 53.
 * Large integers become strings, which protobuf JSON also accepts as numbers.
 */

/** An integer with fewer than 16 digits is exact as a double. */
const LONG_DIGIT_RUN = /\d{16}/;
const LARGE_NUMBER = /(?<=[\s[:,]|^)-?\d{16,}(?=[\s,}\]]|$)/g;

/** @throws SyntaxError */
export function parseExactJson(text: string): unknown {
  return JSON.parse(LONG_DIGIT_RUN.test(text) ? quoteLargeNumbers(text) : text);
}

function quoteLargeNumbers(text: string): string {
  const parts: string[] = [];
  let from = 0;
  while (from < text.length) {
    const opening = text.indexOf('"', from);
    const end = opening < 0 ? text.length : opening;
    parts.push(text.slice(from, end).replace(LARGE_NUMBER, '"$&"'));
    if (opening < 0) break;
    from = endOfString(text, opening);
    parts.push(text.slice(opening, from));
  }
  return parts.join('');
}

/**
 * Returns the index after the string that starts at `opening`, or the text's length if it is unterminated.
 */
function endOfString(text: string, opening: number): number {
  for (let quote = text.indexOf('"', opening + 1); quote >= 0; quote = text.indexOf('"', quote + 1)) {
    let backslashes = 0;
    while (text[quote - 1 - backslashes] === '\\') backslashes++;
    if (backslashes % 2 === 0) return quote + 1;
  }
  return text.length;
}

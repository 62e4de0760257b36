/**
 * Compares two values, for the review before a save.
 *
 * Invariant: the work is bounded, and only real changes are shown. Beyond the bounds the result says that it
 * is cut, so no change is hidden silently.
 */
import { diffArrays } from 'diff';
import { textOf } from '../bytes.ts';
import { characterStart, formatJson, hexRows, isBinary, ROW_BYTES } from '../value_formats.ts';

const MAX_EDITS = 400;
const MAX_COMPARED_BYTES = 256 * 1024;
const MAX_FORMATTED_BYTES = 48 * 1024;
const MAX_SHOWN_CHARS = 96 * 1024;
const MAX_COMPARED_BINARY_BYTES = 16 * 1024;
const CONTEXT_BYTES = 512;
const CONTEXT_LINES = 3;
const CONTEXT_CHARS = 100;
const MAX_WORD = 20;
const MAX_ROWS = 300;

/** `a[aStart, aEnd)` is replaced by `b[bStart, bEnd)`. */
export type Hunk = readonly [aStart: number, aEnd: number, bStart: number, bEnd: number];

/** Returns the lengths of the common head and tail, which do not overlap. */
function commonEnds(a: ArrayLike<unknown>, b: ArrayLike<unknown>): [number, number] {
  const shorter = Math.min(a.length, b.length);
  let [head, tail] = [0, 0];
  while (head < shorter && a[head] === b[head]) head++;
  while (head + tail < shorter && a[a.length - 1 - tail] === b[b.length - 1 - tail]) tail++;
  return [head, tail];
}

/** Like `commonEnds`. A function that sees only bytes is many times faster, which megabytes need. */
function commonBytes(a: Uint8Array, b: Uint8Array): [number, number] {
  const shorter = Math.min(a.length, b.length);
  let head = 0;
  while (head < shorter && a[head] === b[head]) head++;
  let [i, j] = [a.length, b.length];
  while (i > head && j > head && a[i - 1] === b[j - 1]) {
    i--;
    j--;
  }
  return [head, a.length - i];
}

/** After `MAX_EDITS`, everything between the common ends is one hunk. */
export function hunksOf(a: readonly string[], b: readonly string[]): Hunk[] {
  const changes = diffArrays([...a], [...b], { maxEditLength: MAX_EDITS });
  if (changes === undefined) {
    const [head, tail] = commonEnds(a, b);
    return [[head, a.length - tail, head, b.length - tail]];
  }
  const hunks: Hunk[] = [];
  let [x, y] = [0, 0];
  for (const { added, removed, count } of changes) {
    const [aStart, bStart] = [x, y];
    if (!added) x += count;
    if (!removed) y += count;
    if (!added && !removed) continue;
    const joined = hunks.at(-1)?.[1] === aStart ? hunks.pop() : undefined;
    hunks.push([joined?.[0] ?? aStart, x, joined?.[2] ?? bStart, y]);
  }
  return hunks;
}

export interface Row {
  readonly type: 'same' | 'removed' | 'added' | 'gap';
  /** The text before the change within the line, the change, and the text after it. */
  readonly parts: readonly [string, string, string];
}

export interface Difference {
  /** Empty if the values are equal, or if the changes cannot be shown. */
  readonly rows: readonly Row[];
  /** There may be changes after the rows. */
  readonly isCut: boolean;
}

const UNKNOWN: Difference = { rows: [], isCut: true };
const GAP: Row = { type: 'gap', parts: ['⋯', '', ''] };

/** Makes a carriage return, a byte order mark and other invisible characters visible. */
const visible = (text: string): string =>
  text.replace(/(?![\t\u200d])[\p{Cc}\p{Cf}]/gu, (char) =>
    char < ' ' ? String.fromCharCode(0x2400 + char.charCodeAt(0)) : `‹${char.codePointAt(0)!.toString(16)}›`,
  );

function rowOf(type: Row['type'], line: string, other: string | undefined): Row {
  if (other === undefined) return { type, parts: [visible(line), '', ''] };
  let [head, tail] = commonEnds(line, other);
  // Mark whole words, and keep the halves of a surrogate pair together.
  head -= /\w*[\ud800-\udbff]?$/.exec(line.slice(Math.max(0, head - MAX_WORD), head))![0].length;
  tail -= /^[\udc00-\udfff]?\w*/.exec(line.slice(line.length - tail).slice(0, MAX_WORD))![0].length;
  const end = line.length - tail;
  const before = (head > CONTEXT_CHARS ? '…' : '') + line.slice(Math.max(0, head - CONTEXT_CHARS), head);
  const after = line.slice(end, end + CONTEXT_CHARS) + (tail > CONTEXT_CHARS ? '…' : '');
  return { type, parts: [visible(before), visible(line.slice(head, end)), visible(after)] };
}

export function differenceOf(before: Uint8Array, after: Uint8Array): Difference {
  const [head, tail] = commonBytes(before, after);
  if (head === before.length && head === after.length) return { rows: [], isCut: false };
  const values = [before, after];
  const isSmall = values.every(({ length }) => length <= MAX_FORMATTED_BYTES);
  const [a, b] = values.map((value) => (isSmall ? formatJson(textOf(value)) : undefined));
  // Formatting helps only where a document is one line, and must not hide a change of white space.
  const isOneLine = isSmall && values.every((value) => !value.subarray(0, -1).includes(0x0a));
  if (isOneLine && a && b && a !== b) return lineDifference(a.split('\n'), b.split('\n'));

  // Both windows end in the common tail. Ends at any other place would differ without an edit.
  const start = characterStart(before, Math.max(0, head - CONTEXT_BYTES));
  const windows = values.map((value) =>
    value.subarray(start, characterStart(value, value.length - Math.max(0, tail - CONTEXT_BYTES))),
  );
  const size = Math.max(...windows.map(({ length }) => length));
  if (size > MAX_COMPARED_BYTES) return UNKNOWN;
  if (!windows.some(isBinary)) {
    const [aLines, bLines] = windows.map((bytes) => (bytes.length === 0 ? [] : textOf(bytes)!.split('\n')));
    return lineDifference(aLines!, bLines!);
  }
  if (size > MAX_COMPARED_BINARY_BYTES) return UNKNOWN;
  if (before.length === after.length) {
    const from = Math.max(0, head - (head % ROW_BYTES) - CONTEXT_LINES * ROW_BYTES);
    const [aRows, bRows] = values.map((value) => hexRows(value.subarray(from, start + size), from));
    return lineDifference(aRows!, bRows!);
  }
  // An insertion shifts every later row of hex, so only the changed bytes are listed.
  const [aBytes, bBytes] = windows.map((bytes) => Array.from(bytes, String));
  const rowsOf = (type: Row['type'], value: Uint8Array, from: number, to: number): Row[] =>
    hexRows(value.subarray(start + from, start + to), start + from).map((row) => rowOf(type, row, undefined));
  const rows = editsOf(aBytes!, bBytes!)?.flatMap(([aStart, aEnd, bStart, bEnd]) => [
    ...rowsOf('removed', before, aStart, aEnd),
    ...rowsOf('added', after, bStart, bEnd),
  ]);
  return rows ? bounded(rows) : UNKNOWN;
}

/** Like `hunksOf`, but undefined rather than a hunk that holds something unchanged. */
function editsOf(a: readonly string[], b: readonly string[]): Hunk[] | undefined {
  const hunks = hunksOf(a, b).map((hunk): [...Hunk] => [...hunk]);
  const [aStart, aEnd, bStart, bEnd] = hunks[0] ?? [0, 0, 0, 0];
  const removed = new Set(a.slice(aStart, aEnd));
  if (b.slice(bStart, bEnd).some((line) => removed.has(line))) return undefined;
  // Among equal lines, the old half of a changed line lands at the end of the run. Move it to its new half.
  for (let at = hunks.length - 1; at > 0; at--) {
    const [earlier, hunk] = [hunks[at - 1]!, hunks[at]!];
    const surplus = hunk[1] - hunk[0] - (hunk[3] - hunk[2]);
    const [lines, from, to] = surplus > 0 ? ([a, 0, 1] as const) : ([b, 2, 3] as const);
    const run = lines.slice(earlier[to], hunk[from] + Math.abs(surplus));
    if (run.some((line) => line !== run[0])) continue;
    earlier[to] += Math.abs(surplus);
    hunk[from] += Math.abs(surplus);
  }
  return hunks.filter((hunk) => hunk[0] < hunk[1] || hunk[2] < hunk[3]);
}

function bounded(all: readonly Row[]): Difference {
  let chars = 0;
  const rows = all.slice(0, MAX_ROWS).filter(({ parts }) => {
    chars += parts.join('').length;
    return chars <= MAX_SHOWN_CHARS;
  });
  return { rows, isCut: rows.length < all.length };
}

function lineDifference(a: readonly string[], b: readonly string[]): Difference {
  const rows: Row[] = [];
  const addSame = (from: number, to: number): void => {
    for (const line of a.slice(from, to))
      rows.push(
        rowOf('same', line.length > 2 * CONTEXT_CHARS ? `${line.slice(0, CONTEXT_CHARS)}…` : line, undefined),
      );
  };
  let shown = 0;
  const hunks = editsOf(a, b);
  if (hunks === undefined) return UNKNOWN;
  for (const [at, [aStart, aEnd, bStart, bEnd]] of hunks.entries()) {
    if (aStart - CONTEXT_LINES > shown) rows.push(GAP);
    addSame(Math.max(shown, aStart - CONTEXT_LINES), aStart);
    const isPaired = aEnd - aStart === bEnd - bStart;
    for (let i = aStart; i < aEnd && rows.length <= MAX_ROWS; i++)
      rows.push(rowOf('removed', a[i]!, isPaired ? b[i - aStart + bStart] : undefined));
    for (let i = bStart; i < bEnd && rows.length <= MAX_ROWS; i++)
      rows.push(rowOf('added', b[i]!, isPaired ? a[i - bStart + aStart] : undefined));
    shown = Math.min(aEnd + CONTEXT_LINES, hunks[at + 1]?.[0] ?? a.length);
    addSame(aEnd, shown);
  }
  if (shown < a.length) rows.push(GAP);
  return bounded(rows);
}

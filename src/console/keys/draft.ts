/**
 * An edit of one part of a value, and the bytes that it stands for.
 *
 * Invariant: bytes that the user did not touch stay as they are. A text field cannot hold them all: it turns
 * every line ending into LF. Formatted JSON has other white space than the value.
 */
import { textOf, utf8 } from '../bytes.ts';
import {
  editableHex,
  type Format,
  formatJson,
  hexIndexOf,
  JSON_TOKEN,
  jsonProblem,
  type Part,
  parseHex,
  partOf,
} from '../value_formats.ts';
import { hunksOf } from './difference.ts';

export interface Draft {
  /** The whole value before this part was edited. */
  readonly base: Uint8Array;
  readonly format: Format;
  readonly part: Part;
  /** The content of the text field. */
  readonly text: string;
}

const BOM = /^\ufeff?/;
const LINE_END = /(\r\n|\r|\n)/;

/** JSON on several lines has its author's layout, and is edited as it is. */
const isOneLine = (text: string): boolean => !LINE_END.test(text.trim());

/** Falls back to text if the value is no JSON of one part, and to hex if the part is no UTF-8. */
export function draftOf(base: Uint8Array, wanted: Format, index: number): Draft {
  const part = partOf(base, wanted, index);
  const bytes = base.subarray(part.start, part.end);
  if (wanted === 'hex') return { base, format: wanted, part, text: editableHex(bytes) };
  const raw = textOf(bytes);
  if (raw === undefined) return draftOf(base, 'hex', hexIndexOf(part));
  const formatted = wanted === 'json' && part.count === 1 ? formatJson(raw) : undefined;
  const text = formatted && isOneLine(raw) ? formatted : raw.replace(BOM, '').replace(/\r\n?/g, '\n');
  return { base, format: formatted ? 'json' : 'text', part, text };
}

/** @throws Error if the text is not valid in its format */
export function bytesOfDraft({ base, format, part, text }: Draft): Uint8Array<ArrayBuffer> {
  const edited =
    format === 'hex'
      ? parseHex(text)
      : utf8(editedText(textOf(base.subarray(part.start, part.end))!, text, format));
  const bytes = new Uint8Array(base.length - (part.end - part.start) + edited.length);
  bytes.set(base.subarray(0, part.start));
  bytes.set(edited, part.start);
  bytes.set(base.subarray(part.end), part.start + edited.length);
  return bytes;
}

function editedText(raw: string, typed: string, format: Format): string {
  const problem = format === 'json' ? jsonProblem(typed) : undefined;
  if (problem !== undefined)
    throw new Error(`this is not valid JSON: ${problem}. To save it anyway, choose Text.`);
  if (format === 'json' && isOneLine(raw)) {
    const [lead, ...gaps] = raw.split(JSON_TOKEN);
    const trail = gaps.pop();
    return lead + withGaps(raw.match(JSON_TOKEN)!, gaps, typed.match(JSON_TOKEN)!, '') + trail;
  }
  const pieces = raw.replace(BOM, '').split(LINE_END);
  const [lines, endings] = [0, 1].map((parity) => pieces.filter((_, at) => at % 2 === parity));
  return BOM.exec(raw)![0] + withGaps(lines!, endings!, typed.split('\n'), endings![0] ?? '\n');
}

/** Joins `edited`. Each piece is followed by the gap that followed the piece that it equals or replaces. */
function withGaps(pieces: string[], gaps: string[], edited: string[], newGap: string): string {
  const kept: (string | undefined)[] = [];
  let at = 0;
  for (const [start, end, editedStart, editedEnd] of hunksOf(pieces, edited)) {
    while (at < start) kept.push(gaps[at++]);
    for (let i = 0; i < editedEnd - editedStart; i++)
      kept.push(start + i < end ? gaps[start + i] : undefined);
    at = end;
  }
  while (at < pieces.length) kept.push(gaps[at++]);
  return edited.map((piece, i) => (i === edited.length - 1 ? piece : piece + (kept[i] ?? newGap))).join('');
}

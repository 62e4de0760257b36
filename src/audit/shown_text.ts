/**
 * Encodes user-supplied keys, names and addresses for the audit log.
 *
 *     text                         UTF-8 without control characters, up to MAX_TEXT_BYTES
 *     base64:BYTES                 other bytes, or text that starts with "base64:" or "cut:"
 *     cut:LENGTH:SHA256:BEGINNING  longer input: its length, its hash, and a prefix in a form above
 *
 * Invariants:
 * - Different inputs have different encodings.
 * - An encoding has at most `MAX_TEXT_BYTES` * 2 characters as JSON.
 */
import { hash } from 'node:crypto';

export const MAX_TEXT_BYTES = 256;
const BEGINNING_BYTES = 128;

/** Text that needs no JSON escaping: printable ASCII without quotes and backslashes. */
const PLAIN = /^[ !#-[\]-~]*$/;
// biome-ignore lint/suspicious/noControlCharactersInRegex: they are what is looked for
const CONTROL = /[\0-\x1f\x7f-\x9f]/;
/** Invisible and bidirectional formatting characters, which are escaped in the log. */
const HIDDEN = /[\u00ad\u061c\u200b-\u200f\u2028-\u202e\u2060-\u206f\ufeff]/g;
const strict = new TextDecoder('utf-8', { fatal: true, ignoreBOM: true });
const MARKED = /^(?:base64|cut):/;

/** Encodes text as a JSON string literal. */
export function jsonText(text: string): string {
  if (PLAIN.test(text)) return `"${text}"`;
  return JSON.stringify(text).replaceAll(
    HIDDEN,
    (sign) => `\\u${sign.charCodeAt(0).toString(16).padStart(4, '0')}`,
  );
}

/** `jsonText(shownBytes(bytes))`, with a fast path for plain ASCII. */
export function jsonBytes(bytes: Uint8Array): string {
  if (bytes.length <= MAX_TEXT_BYTES) {
    const latin: string = Reflect.apply(String.fromCharCode, undefined, bytes);
    if (PLAIN.test(latin) && !MARKED.test(latin)) return `"${latin}"`;
  }
  return jsonText(shownBytes(bytes));
}

export function shownText(text: string): string {
  return text.length <= MAX_TEXT_BYTES && PLAIN.test(text) && !MARKED.test(text)
    ? text
    : shownBytes(Buffer.from(text));
}

export function shownBytes(given: Uint8Array): string {
  const bytes = Buffer.from(given.buffer, given.byteOffset, given.length);
  if (bytes.length > MAX_TEXT_BYTES)
    return `cut:${bytes.length}:${hash('sha256', bytes)}:${shownBytes(beginningOf(bytes))}`;
  const latin = bytes.toString('latin1');
  const text = PLAIN.test(latin) ? latin : textOf(bytes);
  return text === undefined || MARKED.test(text) ? `base64:${bytes.toString('base64')}` : text;
}

/** Decodes UTF-8. Returns undefined if the bytes are invalid or contain control characters. */
function textOf(bytes: Buffer): string | undefined {
  try {
    const text = strict.decode(bytes);
    return CONTROL.test(text) ? undefined : text;
  } catch {
    // The bytes are not valid UTF-8.
    return undefined;
  }
}

/** Returns a prefix of the bytes without splitting a UTF-8 character. */
function beginningOf(bytes: Buffer): Buffer {
  let end = BEGINNING_BYTES;
  while (end > BEGINNING_BYTES - 3 && (bytes[end]! & 0xc0) === 0x80) end--;
  return bytes.subarray(0, end);
}

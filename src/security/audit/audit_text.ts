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

const MAX_TEXT_BYTES = 256;
const PREFIX_BYTES = 128;

/** Text that needs no JSON escaping: printable ASCII without quotes and backslashes. */
const JSON_SAFE_ASCII = /^[ !#-[\]-~]*$/;
// biome-ignore lint/suspicious/noControlCharactersInRegex: they are what is looked for
const CONTROL = /[\0-\x1f\x7f-\x9f]/;
/** Invisible and bidirectional formatting characters, which are escaped in the log. */
const INVISIBLE_CHARS = /[\u00ad\u061c\u200b-\u200f\u2028-\u202e\u2060-\u206f\ufeff]/g;
const strictDecoder = new TextDecoder('utf-8', { fatal: true, ignoreBOM: true });
const RESERVED_PREFIX = /^(?:base64|cut):/;

/** Encodes text as a JSON string literal. */
export function jsonText(text: string): string {
  if (JSON_SAFE_ASCII.test(text)) return `"${text}"`;
  return JSON.stringify(text).replaceAll(
    INVISIBLE_CHARS,
    (char) => `\\u${char.charCodeAt(0).toString(16).padStart(4, '0')}`,
  );
}

/** Formats a JSON field with its leading comma, or nothing if `text` is not a string. */
export const textField = (name: string, text: unknown): string =>
  typeof text === 'string' ? `,"${name}":${jsonText(toAuditText(text))}` : '';

/** `jsonText(bytesToAuditText(bytes))`, with a fast path for plain ASCII. */
export function jsonBytes(bytes: Uint8Array): string {
  if (bytes.length <= MAX_TEXT_BYTES) {
    const latin: string = Reflect.apply(String.fromCharCode, undefined, bytes);
    if (JSON_SAFE_ASCII.test(latin) && !RESERVED_PREFIX.test(latin)) return `"${latin}"`;
  }
  return jsonText(bytesToAuditText(bytes));
}

export function toAuditText(text: string): string {
  return text.length <= MAX_TEXT_BYTES && JSON_SAFE_ASCII.test(text) && !RESERVED_PREFIX.test(text)
    ? text
    : bytesToAuditText(Buffer.from(text));
}

export function bytesToAuditText(input: Uint8Array): string {
  const bytes = Buffer.from(input.buffer, input.byteOffset, input.length);
  if (bytes.length > MAX_TEXT_BYTES)
    return `cut:${bytes.length}:${hash('sha256', bytes)}:${bytesToAuditText(utf8Prefix(bytes))}`;
  const latin = bytes.toString('latin1');
  const text = JSON_SAFE_ASCII.test(latin) ? latin : textOf(bytes);
  return text === undefined || RESERVED_PREFIX.test(text) ? `base64:${bytes.toString('base64')}` : text;
}

/** Decodes UTF-8. Returns undefined if the bytes are invalid or contain control characters. */
function textOf(bytes: Buffer): string | undefined {
  try {
    const text = strictDecoder.decode(bytes);
    return CONTROL.test(text) ? undefined : text;
  } catch {
    // The bytes are not valid UTF-8.
    return undefined;
  }
}

/** Returns a prefix of the bytes without splitting a UTF-8 character. */
function utf8Prefix(bytes: Buffer): Buffer {
  let end = PREFIX_BYTES;
  while (end > PREFIX_BYTES - 3 && (bytes[end]! & 0xc0) === 0x80) end--;
  return bytes.subarray(0, end);
}

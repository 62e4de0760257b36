/**
 * Hides secrets in what is logged, whatever text they stand in: values of fields that hold secrets by their name, `Authorization` headers, tokens, private keys, and URLs with credentials.
 *
 * Invariants: takes time in proportion to the text; what is not a secret stays as it is.
 */
import { HIDDEN } from '../settings/hidden_credentials.ts';

/** A field with such a name is hidden whole. */
const SECRET_NAME =
  /^(?:.*[-_])?(?:password|passwd|passphrase|secret|token|authorization|cookie|credentials?|private[-_]?key|api[-_]?key)$|(?:Password|Passphrase|Secret|Token|PrivateKey|ApiKey)$/i;
/** A longer line is hidden whole where it may hold a URL with credentials: to look for them takes long. */
const MAX_LINE_LENGTH = 4_096;
const MAX_DEPTH = 6;
const MAX_ITEMS = 1_000;

const PRIVATE_KEY = /-----BEGIN ([A-Z ]{0,32}PRIVATE KEY)-----[^-]{0,65536}(?:-----END \1-----)?/g;
/** `password=x`, `"token": "x"`, `Authorization: Basic x`. */
const NAMED =
  /(password|passwd|passphrase|secret|token|authorization|api[-_]?key|private[-_]?key)(["']?\s{0,4}[:=]\s{0,4})(?:(?:basic|bearer|digest)\s+)?(?:"(?:[^"\\\n]|\\.)*"?|'(?:[^'\\\n]|\\.)*'?|[^\s"',;&})\]]+)/gi;
const SCHEME = /\b([Bb]earer|[Bb]asic)(\s+)(?=[\w+/=.~-]*[A-Z0-9=])[\w+/=.~-]{8,}/g;
const JWT = /\beyJ[\w-]{4,}\.[\w-]{4,}\.[\w-]*/g;
/** Not of files: folders may have an `@` in their names. */
const URL_CREDENTIALS = /\b(?!file:)([a-z][a-z0-9+.-]{0,31}:\/\/)(?:(?!:\/\/)\S)*@/gi;

export function redactedText(text: string): string {
  const plain = text
    .replaceAll(PRIVATE_KEY, `-----BEGIN $1-----${HIDDEN}`)
    .replaceAll(JWT, HIDDEN)
    .replaceAll(NAMED, `$1$2${HIDDEN}`)
    .replaceAll(SCHEME, `$1$2${HIDDEN}`);
  if (!plain.includes('@') || !plain.includes('://')) return plain;
  return plain
    .split('\n')
    .map((line) => {
      if (!line.includes('@') || !line.includes('://')) return line;
      return line.length > MAX_LINE_LENGTH ? HIDDEN : line.replaceAll(URL_CREDENTIALS, `$1${HIDDEN}@`);
    })
    .join('\n');
}

/** The same for a value of any kind; objects are copied. */
export function redacted(value: unknown, depth = 0): unknown {
  if (typeof value === 'string') return redactedText(value);
  if (typeof value !== 'object' || value === null || value instanceof Date) return value;
  if (value instanceof Uint8Array) return `${value.length} bytes`;
  if (depth === MAX_DEPTH) return '...';
  if (Array.isArray(value)) return value.slice(0, MAX_ITEMS).map((item) => redacted(item, depth + 1));
  const out: Record<string, unknown> = {};
  for (const [name, part] of Object.entries(value).slice(0, MAX_ITEMS)) {
    const isHidden = SECRET_NAME.test(name) && (typeof part === 'string' || typeof part === 'object');
    out[name] = isHidden && part !== null ? HIDDEN : redacted(part, depth + 1);
  }
  return out;
}

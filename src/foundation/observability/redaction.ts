/**
 * Redacts secrets anywhere in log output: values of fields with sensitive names, `Authorization` headers,
 * tokens, private keys, and credentials in URLs.
 *
 * Invariants:
 * - Run time is linear in the length of the text.
 * - Text that is not a secret is left unchanged.
 */
import { isBytes } from '../is_object.ts';
import { HIDDEN } from '../settings/hidden_credentials.ts';

/** Matches field names whose entire value is redacted. */
const SECRET_NAME =
  /^(?:.*[-_])?(?:password|passwd|passphrase|secret|token|authorization|cookie|credentials?|private[-_]?key|api[-_]?key)$|(?:Password|Passphrase|Secret|Token|PrivateKey|ApiKey)$/i;
/**
 * A longer line that may contain URL credentials is redacted entirely, because searching it would be slow.
 */
const MAX_LINE_LENGTH = 4_096;
const MAX_DEPTH = 6;
const MAX_ITEMS = 1_000;

const PRIVATE_KEY = /-----BEGIN ([A-Z ]{0,32}PRIVATE KEY)-----[^-]{0,65536}(?:-----END \1-----)?/g;
/** Matches assignments such as `password=x`, `"token": "x"` and `Authorization: Basic x`. */
const SECRET_ASSIGNMENT =
  /(password|passwd|passphrase|secret|token|authorization|api[-_]?key|private[-_]?key)(["']?\s{0,4}[:=]\s{0,4})(?:(?:basic|bearer|digest)\s+)?(?:"(?:[^"\\\n]|\\.)*"?|'(?:[^'\\\n]|\\.)*'?|[^\s"',;&})\]]+)/gi;
const AUTH_SCHEME_TOKEN = /\b([Bb]earer|[Bb]asic)(\s+)(?=[\w+/=.~-]*[A-Z0-9=])[\w+/=.~-]{8,}/g;
const JWT = /\beyJ[\w-]{4,}\.[\w-]{4,}\.[\w-]*/g;
/** Excludes `file:` URLs, because directory names may contain `@`. */
const URL_CREDENTIALS = /\b(?!file:)([a-z][a-z0-9+.-]{0,31}:\/\/)(?:(?!:\/\/)\S)*@/gi;

export function redactText(text: string): string {
  const plain = text
    .replaceAll(PRIVATE_KEY, `-----BEGIN $1-----${HIDDEN}`)
    .replaceAll(JWT, HIDDEN)
    .replaceAll(SECRET_ASSIGNMENT, `$1$2${HIDDEN}`)
    .replaceAll(AUTH_SCHEME_TOKEN, `$1$2${HIDDEN}`);
  if (!plain.includes('@') || !plain.includes('://')) return plain;
  return plain
    .split('\n')
    .map((line) => {
      if (!line.includes('@') || !line.includes('://')) return line;
      return line.length > MAX_LINE_LENGTH ? HIDDEN : line.replaceAll(URL_CREDENTIALS, `$1${HIDDEN}@`);
    })
    .join('\n');
}

/** Redacts a value of any type recursively. Objects are copied, not modified. */
export function redactValue(value: unknown, depth = 0): unknown {
  if (typeof value === 'string') return redactText(value);
  if (typeof value !== 'object' || value === null || value instanceof Date) return value;
  if (isBytes(value)) return `${value.length} bytes`;
  if (depth === MAX_DEPTH) return '...';
  if (Array.isArray(value)) return value.slice(0, MAX_ITEMS).map((item) => redactValue(item, depth + 1));
  const out: Record<string, unknown> = {};
  for (const [name, part] of Object.entries(value).slice(0, MAX_ITEMS)) {
    const isHidden = SECRET_NAME.test(name) && (typeof part === 'string' || typeof part === 'object');
    out[name] = isHidden && part !== null ? HIDDEN : redactValue(part, depth + 1);
  }
  return out;
}

/**
 * Parses the `auth.token` setting, which uses etcd's syntax: `simple`, or `jwt` with options.
 *
 *     token  := "simple" | "jwt" { "," option }
 *     option := "pub-key=" FILE | "priv-key=" FILE | "sign-method=" METHOD | "ttl=" TIME
 *
 * Invariants:
 * - Every error states what is allowed instead.
 * - Parsing reads no files.
 */

import { invalidArgument } from '../errors.ts';
import { findSimilarWord } from '../wording/did_you_mean.ts';
import { parseDurationMs } from '../wording/durations.ts';

/** Asymmetric signing algorithms. */
export const PUBLIC_KEY_METHODS = [
  ...['RS256', 'RS384', 'RS512', 'PS256', 'PS384', 'PS512'],
  ...['ES256', 'ES384', 'ES512', 'EdDSA'],
] as const;
/** HMAC algorithms, where one secret both signs and verifies. */
const HMAC_METHODS: readonly string[] = ['HS256', 'HS384', 'HS512'];
const METHODS = [...PUBLIC_KEY_METHODS, ...HMAC_METHODS];

const OPTIONS = ['pub-key', 'priv-key', 'sign-method', 'ttl'];
const DEFAULT_TTL = '5m';
/** The minimum token TTL. The `exp` claim has a resolution of one second. */
const MIN_TTL_MS = 1_000;
const MAX_TTL_MS = 30 * 86_400_000;

export interface JwtSettings {
  readonly method: string;
  /** Paths of the key files. At least one of the two is set. */
  readonly publicKey: string | undefined;
  readonly privateKey: string | undefined;
  readonly ttlMs: number;
}

export const isHmacMethod = (method: string): boolean => HMAC_METHODS.includes(method);

/**
 * Returns the JWT options, or undefined for simple tokens.
 * @throws KvError INVALID_ARGUMENT
 */
export function parseTokenSetting(text: string): JwtSettings | undefined {
  const [kind = '', ...options] = text.split(',').map((word) => word.trim());
  if (kind !== 'simple' && kind !== 'jwt') throw invalidArgument('simple, or jwt with options');
  if (kind === 'simple') {
    if (options.length > 0) throw invalidArgument('simple without options');
    return undefined;
  }
  const values = optionsOf(options);
  const [publicKey, privateKey] = [values.get('pub-key'), values.get('priv-key')];
  const method = methodOf(values.get('sign-method'));
  if (publicKey === undefined && privateKey === undefined)
    throw invalidArgument('jwt with priv-key=FILE, or with pub-key=FILE for a node that issues no tokens');
  if (isHmacMethod(method) && publicKey !== undefined)
    throw invalidArgument(`${method} with priv-key=FILE alone: it has no public key`);
  return { method, publicKey, privateKey, ttlMs: ttlOf(values.get('ttl') ?? DEFAULT_TTL) };
}

function optionsOf(options: readonly string[]): Map<string, string> {
  const values = new Map<string, string>();
  for (const option of options) {
    const [, name = option, value = ''] = /^([^=]*)=(.*)$/s.exec(option) ?? [];
    if (!OPTIONS.includes(name)) {
      const suggestion = findSimilarWord(name, OPTIONS);
      const hint = suggestion === undefined ? '' : ` (did you mean ${suggestion}?)`;
      throw invalidArgument(`${OPTIONS.join(', ')} as options of jwt, not ${JSON.stringify(name)}${hint}`);
    }
    if (value === '') throw invalidArgument(`${name}= with a value`);
    if (values.has(name)) throw invalidArgument(`${name}= once`);
    values.set(name, value);
  }
  return values;
}

function methodOf(given: string | undefined): string {
  const method = METHODS.find((one) => one === given);
  if (method === undefined) throw invalidArgument(`jwt with sign-method= and one of ${METHODS.join(', ')}`);
  return method;
}

/** Parses a TTL, including Go-style compound durations such as `1h30m`. */
function ttlOf(text: string): number {
  const parts = text.match(/\d+(?:\.\d+)?(?:ms|[smhd])/g) ?? [];
  const ttlMs =
    parts.join('') === text ? parts.reduce((sum, part) => sum + parseDurationMs('ttl', part, 0), 0) : 0;
  if (ttlMs < MIN_TTL_MS || ttlMs > MAX_TTL_MS)
    throw invalidArgument('a ttl such as 90s, 10m or 1h30m, from 1s to 30d');
  return ttlMs;
}

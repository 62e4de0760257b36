/**
 * Validates request headers (RFC 9113, section 8). Pseudo-headers must be known, unique and first. Names must
 * be lower case, and HTTP/1.1 connection headers are forbidden.
 *
 * The value of `:authority` is not validated, because some etcd clients send one that is not a host.
 */
import type { HeaderList } from './hpack.ts';

export interface RequestHead {
  readonly method: string;
  readonly path: string;
  /** Alternating names and values, including pseudo-headers. */
  readonly fields: HeaderList;
}

/** The limit of a request's URL and headers together. The longest key takes 192 KiB when percent-encoded. */
export const MAX_HEAD_BYTES = 240 * 1024;
/** The limit of a request's headers without its URL. */
export const MAX_FIELD_BYTES = 16 * 1024;

/** Counted for each header, as in HPACK. It also rules out the 1,000 headers after which Node drops some. */
const FIELD_OVERHEAD_BYTES = 32;

const FORBIDDEN: ReadonlySet<string> = new Set([
  'connection',
  'keep-alive',
  'proxy-connection',
  'transfer-encoding',
  'upgrade',
]);
/** Cache of validated header names. Every request repeats the same few. */
const knownNames = new Set<string>();
const MAX_KNOWN_NAMES = 256;
const NAME = /^[!#$%&'*+\-.^_`|~0-9a-z]+$/;
const UNSAFE_VALUE = /[\0\r\n]/;

/** Returns undefined if the headers are malformed. */
export function parseRequestHead(fields: HeaderList): RequestHead | undefined {
  let method = '';
  let path = '';
  let scheme = '';
  let authorities = 0;
  let regular = false;
  for (let i = 0; i < fields.length; i += 2) {
    const name = fields[i]!;
    const value = fields[i + 1]!;
    if (name.charCodeAt(0) !== 0x3a) {
      regular = true;
      if (!isRegularField(name, value)) return undefined;
      continue;
    }
    if (regular) return undefined;
    if (name === ':method' && method === '') method = value;
    else if (name === ':path' && path === '') path = value;
    else if (name === ':scheme' && scheme === '') scheme = value;
    else if (name !== ':authority' || ++authorities > 1) return undefined;
  }
  if (method === '' || path === '' || scheme === '') return undefined;
  return { method, path, fields };
}

/** Returns true if the fields are valid trailers, which must not include pseudo-headers. */
export function areTrailers(fields: HeaderList): boolean {
  for (let i = 0; i < fields.length; i += 2) {
    if (!isRegularField(fields[i]!, fields[i + 1]!)) return false;
  }
  return true;
}

/** @param fields Alternating names and values, of either HTTP version. */
export function exceedsFieldLimit(fields: HeaderList): boolean {
  let bytes = 0;
  for (let i = 0; i < fields.length; i += 2)
    if (fields[i] !== ':path') bytes += fields[i]!.length + fields[i + 1]!.length + FIELD_OVERHEAD_BYTES;
  return bytes > MAX_FIELD_BYTES;
}

/** Returns the first value of a header, or undefined if it is absent. */
export function findHeader(fields: HeaderList, name: string): string | undefined {
  for (let i = 0; i < fields.length; i += 2) if (fields[i] === name) return fields[i + 1];
  return undefined;
}

function isRegularField(name: string, value: string): boolean {
  if (!knownNames.has(name)) {
    if (!NAME.test(name) || FORBIDDEN.has(name)) return false;
    if (knownNames.size < MAX_KNOWN_NAMES) knownNames.add(name);
  }
  if (name === 'te' && value !== 'trailers') return false;
  return !UNSAFE_VALUE.test(value);
}

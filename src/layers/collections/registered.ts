/** The stored list of a collection's indexes, and its one reader. Anybody may have written to its key. */
import { isObject } from '../../foundation/is_object.ts';

/** An index as it is stored. */
export interface Registered {
  readonly name: string;
  readonly unique: boolean;
  /** True for a function, false for the field that the index is named after, and absent with `fields`. */
  readonly computed?: boolean | undefined;
  readonly fields?: readonly string[] | undefined;
  /** The programs that have the function heed marks. An index that release 0.3.0 has stored lacks this. */
  readonly marks?: true | undefined;
  /** Of the source texts of functions that fit the entries (index_functions.ts). */
  readonly digests?: readonly string[] | undefined;
  readonly state: 'filling' | 'ready' | 'dropping' | 'dropped';
}

/** Far above the live and the dropped indexes that a collection may have. */
const MAX_LISTED = 1_024;
const MAX_BYTES = 1024 * 1024;

const utf8 = new TextDecoder('utf-8', { ignoreBOM: true });
const isText = (value: unknown): boolean => typeof value === 'string' && !/\p{Cs}/u.test(value);

function isRegistered(value: unknown): value is Registered {
  if (!isObject(value)) return false;
  const { name, unique, state, fields = [''], digests = [] } = value;
  const hasFields = Array.isArray(fields) && fields.length > 0 && fields.every(isText);
  return isText(name) && typeof unique === 'boolean' && isText(state) && hasFields && Array.isArray(digests);
}

/** Returns undefined for bytes that no collection has written. */
export function parseRegistry(bytes: Uint8Array): readonly Registered[] | undefined {
  if (bytes.length > MAX_BYTES) return undefined;
  try {
    const all: unknown = JSON.parse(utf8.decode(bytes));
    return Array.isArray(all) && all.length <= MAX_LISTED && all.every(isRegistered) ? all : undefined;
  } catch {
    // It is no JSON, which the caller reports like any other damage.
    return undefined;
  }
}

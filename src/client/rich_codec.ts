/**
 * A codec for JSON with dates, maps, sets, bigints and bytes, in the form of stored_value.ts.
 *
 * Invariant: what is encoded reads back equal, and anything else is refused with its path.
 */

import { invalidArgument, type KvError, messageOf } from '../foundation/errors.ts';
import { tryParseJson } from '../foundation/stored_json.ts';
import { isJson, isRich, parseJson, RICH } from './codecs.ts';
import type { ValueRule } from './requests/known_options.ts';
import { escaped, isPlain, revived, typeName, wrapped } from './stored_value.ts';
import type { Codec } from './types/store_types.ts';

export { isPlain, revived };

const MAX_DEPTH = 100;
const RICH_TYPES = 'Date, Map, Set, bigint, Uint8Array';

/** Names a wrong value in a message. */
export function describe(value: unknown): string {
  if (value === null || value === undefined || typeof value === 'number') return String(value);
  if (typeName(value) === 'Date' && Number.isNaN(Number(value))) return 'an invalid Date';
  return typeof value === 'object' ? `an instance of ${value.constructor?.name}` : `a ${typeof value}`;
}

export type Refusal = (path: readonly string[], problem: string) => KvError;

/** A copy of a value as it will be read back, and its stored form. */
export class Storable {
  readonly value: unknown;
  readonly bytes: Uint8Array;
  readonly #allowsRich: boolean;
  readonly #refusal: Refusal;
  readonly #path: (string | number)[] = [];
  #isRich = false;

  /** @throws what `refusal` returns */
  constructor(value: unknown, allowsRich: boolean, refusal: Refusal) {
    this.#allowsRich = allowsRich;
    this.#refusal = refusal;
    this.value = this.#copy(value);
    this.bytes = Buffer.from(JSON.stringify(this.#form()));
  }

  #form(): unknown {
    const { value } = this;
    if (!this.#isRich) return escaped(value);
    try {
      return wrapped(value);
    } catch (error) {
      throw this.#refusal([], messageOf(error));
    }
  }

  #copy(value: unknown): unknown {
    if (value === null || typeof value === 'string' || typeof value === 'boolean') return value;
    if (Number.isFinite(value)) return value === 0 ? 0 : value;
    if (this.#path.length >= MAX_DEPTH) throw this.#refused(`is circular or deeper than ${MAX_DEPTH} levels`);
    if (Array.isArray(value)) return Array.from(value, (item, at) => this.#part(at, item));
    if (isPlain(value)) {
      // A spread keeps a field named `__proto__` as a field.
      const copy = { ...value };
      for (const name of Object.keys(copy)) {
        if (copy[name] === undefined) delete copy[name];
        else copy[name] = this.#part(name, copy[name]);
      }
      return copy;
    }
    const rich = this.#richCopy(value);
    if (rich === undefined || !this.#allowsRich) {
      const remedy = rich === undefined ? '' : ', or use richCodec()';
      const form = this.#allowsRich ? `is neither JSON nor a ${RICH_TYPES}` : 'does not survive JSON';
      throw this.#refused(
        `${describe(value)} ${form}; convert it to a string, number or plain object${remedy}`,
      );
    }
    this.#isRich = true;
    return rich;
  }

  /** Goes by the name of the type, because a test runner's sandbox has classes of its own. */
  #richCopy(value: unknown): unknown {
    const type = typeName(value);
    if (type === 'BigInt' || type === 'Number') return typeof value === 'object' ? undefined : value;
    if (type === 'Date') return Number.isNaN(Number(value)) ? undefined : new Date(Number(value));
    if (type === 'Uint8Array')
      return Buffer.isBuffer(value) ? Buffer.from(value) : new Uint8Array(value as Uint8Array);
    if (type !== 'Map' && type !== 'Set') return undefined;
    const items = this.#allowsRich ? (this.#copy([...(value as Iterable<unknown>)]) as never[]) : [];
    return type === 'Map' ? new Map(items) : new Set(items);
  }

  #part(name: string | number, value: unknown): unknown {
    this.#path.push(name);
    const copy = this.#copy(value);
    this.#path.pop();
    return copy;
  }

  #refused(problem: string): KvError {
    return this.#refusal(this.#path.map(String), problem);
  }
}

/** Returns undefined for a missing key, and for bytes that this codec has not written. */
export function storedValueOf(stored: { readonly value: Uint8Array } | undefined): unknown {
  try {
    return stored && revived(tryParseJson(stored.value));
  } catch {
    // Anybody may have written to the key, and the caller must still be able to list or delete it.
    return undefined;
  }
}

const refusal: Refusal = (path, problem) =>
  invalidArgument(
    `cannot store ${path.length === 0 ? 'the value' : JSON.stringify(path.join('.'))}: ${problem}`,
  );
const encode = Object.assign((value: unknown) => new Storable(value, true, refusal).bytes, { [RICH]: true });

/**
 * Like `jsonCodec`, and also keeps `Date`, `Map`, `Set`, `bigint`, `Uint8Array`, NaN and the infinities. A
 * value without those is stored as plain JSON.
 * @throws KvError INVALID_ARGUMENT for any other instance of a class
 */
export function richCodec<V>(): Codec<V> {
  return { encode, decode: (bytes) => revived(parseJson(bytes)) as V };
}

/** For the option `codec` of collections and queues, whose values must stay readable to the tools. */
export const LAYER_CODEC: ValueRule = {
  allowed: 'richCodec() or jsonCodec()',
  accepts: (codec) => isRich(codec) || isJson(codec),
};

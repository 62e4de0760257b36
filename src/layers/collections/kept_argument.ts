/**
 * Keeps arguments as they were at their call, for a schema that reads them later.
 *
 * Invariants:
 * - An argument that has not changed is passed on itself, because a schema may tell it from a copy.
 * - Instances of the application's classes cannot be copied, and stay shared.
 * - An object that many records point to, such as their parent, is copied once.
 */
import { copyOfLeaf, isPlain, typeName } from '../../client/stored_value.ts';

/** Deeper values cannot be stored. */
const MAX_DEPTH = 200;
/** Flat records end above this, and need no table. */
const NOTED_DEPTH = 2;

type Seen = Map<unknown, unknown>;
type Fields = Record<string, unknown>;

export class KeptArguments<T> {
  readonly #given: readonly T[];
  readonly #copies: readonly T[];
  /** For each copy, the object that it matches. It holds until the caller can run again. */
  #compared: Seen | undefined;

  constructor(given: readonly T[]) {
    const copies: Seen = new Map();
    this.#given = given;
    this.#copies = given.map((one) => copyOf(one, copies, 0) as T);
  }

  at(index: number): T {
    if (this.#compared === undefined) {
      this.#compared = new Map();
      void Promise.resolve().then(() => {
        this.#compared = undefined;
      });
    }
    const [given, copy] = [this.#given[index] as T, this.#copies[index] as T];
    return matches(given, copy, this.#compared, 0) ? given : copy;
  }

  *[Symbol.iterator](): Generator<T> {
    for (let index = 0; index < this.#given.length; index++) yield this.at(index);
  }
}

export const deepCopyOf = (value: unknown): unknown => copyOf(value, new Map(), 0);

function copyOf(value: unknown, copies: Seen, depth: number): unknown {
  if (typeof value !== 'object' || value === null || depth > MAX_DEPTH) return value;
  const noted = depth < NOTED_DEPTH ? undefined : copies;
  if (noted?.has(value)) return noted.get(value);
  const copy = shallowCopyOf(value);
  noted?.set(value, copy);
  if (copy === value) return value;
  const inner = (part: unknown): unknown => copyOf(part, copies, depth + 1);
  if (copy instanceof Map) for (const [key, item] of value as Seen) copy.set(inner(key), inner(item));
  else if (copy instanceof Set) for (const item of value as Set<unknown>) copy.add(inner(item));
  else if (!ArrayBuffer.isView(copy))
    for (const name of Object.keys(copy)) (copy as Fields)[name] = inner((copy as Fields)[name]);
  return copy;
}

/** Returns a map or a set empty, and the value itself if it cannot be copied. */
function shallowCopyOf(value: object): object {
  try {
    if (Array.isArray(value)) return value.slice();
    if (isPlain(value)) return { ...value };
  } catch {
    // A getter has thrown. It throws again if the schema or the codec reads it.
    return value;
  }
  const type = typeName(value);
  if (type === 'Date') return new Date(Number(value));
  if (type === 'Uint8Array') return Uint8Array.prototype.slice.call(value);
  return type === 'Map' ? new Map() : type === 'Set' ? new Set() : copyOfLeaf(value);
}

function matches(value: unknown, copy: unknown, compared: Seen, depth: number): boolean {
  if (Object.is(value, copy) || depth > MAX_DEPTH) return true;
  if (typeof value !== 'object' || value === null || typeof copy !== 'object' || copy === null) return false;
  if (depth < NOTED_DEPTH) return hasSameParts(value, copy, compared, depth);
  if (compared.has(copy)) return compared.get(copy) === value;
  // A cycle ends at this entry.
  compared.set(copy, value);
  if (hasSameParts(value, copy, compared, depth)) return true;
  compared.set(copy, undefined);
  return false;
}

const bytesIn = ({ buffer, byteOffset, byteLength }: ArrayBufferView): Buffer =>
  Buffer.from(buffer, byteOffset, byteLength);

function hasSameParts(value: object, copy: object, compared: Seen, depth: number): boolean {
  if (Array.isArray(value) && Array.isArray(copy))
    return (
      value.length === copy.length && copy.every((item, at) => matches(value[at], item, compared, depth + 1))
    );
  if (isPlain(value) && isPlain(copy)) {
    const [names, copied] = [Object.keys(value), Object.keys(copy)];
    return (
      names.length === copied.length &&
      names.every((name, at) => name === copied[at] && matches(value[name], copy[name], compared, depth + 1))
    );
  }
  const type = typeName(value);
  if (type !== typeName(copy)) return false;
  if (type === 'Date') return Object.is(Number(value), Number(copy));
  if (type === 'URL') return String(value) === String(copy);
  if (ArrayBuffer.isView(value)) return bytesIn(value).equals(bytesIn(copy as ArrayBufferView));
  if (type !== 'Map' && type !== 'Set') return false;
  return matches([...(value as Iterable<unknown>)], [...(copy as Iterable<unknown>)], compared, depth + 1);
}

/**
 * Keeps an argument as it was at its call, for a schema that reads it later.
 *
 * Invariant: an argument that has not changed is passed on itself, because a schema may tell it from a copy.
 * Instances of the application's classes cannot be copied, and stay shared.
 */
import { isPlain, typeName } from '../../client/stored_value.ts';

/** Deeper values cannot be stored. */
const MAX_DEPTH = 200;
/** Most records end above this, and need no table to end a cycle. */
const NOTED_DEPTH = 3;

type Seen = Map<unknown, unknown> | undefined;
type Fields = Record<string, unknown>;

export class KeptArgument<T> {
  readonly #given: T;
  readonly #copy: T;

  constructor(given: T) {
    this.#given = given;
    this.#copy = copyOf(given, undefined, 0) as T;
  }

  get value(): T {
    return matches(this.#given, this.#copy, undefined, 0) ? this.#given : this.#copy;
  }
}

function copyOf(value: unknown, seen: Seen, depth: number): unknown {
  if (typeof value !== 'object' || value === null || depth > MAX_DEPTH) return value;
  const copies = depth === NOTED_DEPTH ? new Map() : seen;
  if (copies?.has(value)) return copies.get(value);
  if (Array.isArray(value) || isPlain(value)) {
    const copy = (Array.isArray(value) ? value.slice() : { ...value }) as Fields;
    copies?.set(value, copy);
    for (const name of Object.keys(copy)) copy[name] = copyOf(copy[name], copies, depth + 1);
    return copy;
  }
  const type = typeName(value);
  if (type === 'Date') return new Date(Number(value));
  if (type === 'Uint8Array') return Uint8Array.prototype.slice.call(value);
  if (type !== 'Map' && type !== 'Set') return value;
  const items = copyOf([...(value as Iterable<unknown>)], copies?.set(value, value), depth + 1) as never[];
  const copy = type === 'Map' ? new Map(items) : new Set(items);
  copies?.set(value, copy);
  return copy;
}

function matches(value: unknown, copy: unknown, seen: Seen, depth: number): boolean {
  if (Object.is(value, copy)) return true;
  if (typeof value !== 'object' || value === null || typeof copy !== 'object' || copy === null) return false;
  const compared = depth === NOTED_DEPTH ? new Map() : seen;
  if (compared?.get(copy) === value) return true;
  compared?.set(copy, value);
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
  if (type === 'Uint8Array') return Buffer.compare(value as Uint8Array, copy as Uint8Array) === 0;
  if (type !== 'Map' && type !== 'Set') return false;
  return matches([...(value as Iterable<unknown>)], [...(copy as Iterable<unknown>)], compared, depth + 1);
}

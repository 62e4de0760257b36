/**
 * A rich value as people see and edit it: plain JSON, in which a date is text and a set is an array. It also
 * runs in the web console.
 *
 * Invariants:
 * - An edit that changes nothing keeps the value, and bytes that are no wrapper are never rewritten.
 * - An edited part keeps its type if it still fits. Otherwise it is plain JSON, and reported unless null.
 */

import { parseExact, roundedFractionIn, roundedNumberError } from '../foundation/encoding/json_numbers.ts';
import { invalidArgument, KvError } from '../foundation/errors.ts';
import { isPlain, isWrapped, MARK, pathText, revived, richTypeOf, split, wrapped } from './stored_value.ts';

const utf8 = new TextDecoder('utf-8', { fatal: true, ignoreBOM: true });
const bytesOf = (text: string) => new TextEncoder().encode(text) as Uint8Array<ArrayBuffer>;
const MARK_BYTES = bytesOf(MARK);
/** What `wrapped` writes before the value. */
export const WRAPPER_START = JSON.stringify(wrapped(0n)).replace(/(?<="json":).*/, '');
const OPENERS = bytesOf('{ \t\r\n');
/** Bounds the work for an edited item, which is compared with this many old ones. */
const MAX_MODELS = 16;

/** Returns undefined unless the bytes are JSON. */
export function parsed(bytes: Uint8Array): unknown {
  try {
    return parseExact(utf8.decode(bytes));
  } catch {
    // A value may be any bytes.
    return undefined;
  }
}

/** Parses only the bytes that may be a wrapper, so that other values cost little. */
function wrapperIn(bytes: Uint8Array): unknown {
  if (!OPENERS.includes(bytes[0]!)) return undefined;
  for (let at = bytes.indexOf(MARK_BYTES[0]!); at >= 0; at = bytes.indexOf(MARK_BYTES[0]!, at + 1)) {
    if (!MARK_BYTES.every((byte, offset) => bytes[at + offset] === byte)) continue;
    const json = parsed(bytes);
    return isWrapped(json) ? json : undefined;
  }
  return undefined;
}

/** What stored bytes show. A wrapper has either `value` or `damage`, and other bytes have neither. */
export interface PlainView {
  /** The value as plain JSON, or else the stored bytes. */
  readonly bytes: Uint8Array;
  readonly value?: unknown;
  /** Says how the wrapper contradicts its content. */
  readonly damage?: KvError;
}

const textOf = (value: unknown): string => JSON.stringify(split(value).json);

export function plainView(stored: Uint8Array): PlainView {
  const { value, damage } = unwrapped(stored);
  if (value === undefined) return damage === undefined ? { bytes: stored } : { bytes: stored, damage };
  try {
    return { bytes: bytesOf(textOf(value)), value };
  } catch (error) {
    return { bytes: stored, damage: damageOf(error) };
  }
}

/** Like `plainView`, but skips serializing the value, which is the slow part. */
function unwrapped(stored: Uint8Array): Omit<PlainView, 'bytes'> {
  try {
    return { value: revived(wrapperIn(stored)) };
  } catch (error) {
    return { damage: damageOf(error) };
  }
}

/** @throws the error, unless the value has caused it */
function damageOf(error: unknown): KvError {
  if (error instanceof KvError) return error;
  // Only a wrapper that was written by hand can be deeper than the stack.
  if (error instanceof RangeError) return invalidArgument('the value is nested too deeply');
  throw error;
}

/** @throws KvError INVALID_ARGUMENT if a wrapper contradicts its content */
export function plainBytes(stored: Uint8Array): Uint8Array {
  const { bytes, damage } = plainView(stored);
  if (damage !== undefined) throw damage;
  return bytes;
}

/** For a preview, which has only the first characters of the stored text. */
export const plainStart = (start: string): string =>
  start.startsWith(WRAPPER_START)
    ? start.slice(WRAPPER_START.length).replace(/,"meta":\{"values".*/s, '')
    : start;

/** Lists the rich parts of a value as `path: type`. The items of a list share the name `*`. */
export function typesIn(
  value: unknown,
  path: readonly string[] = [],
  found = new Set<string>(),
): Set<string> {
  const type = richTypeOf(value);
  if (type !== undefined) found.add(path.length === 0 ? type.name : `${path.join('.')}: ${type.name}`);
  for (const item of itemsOf(value)) typesIn(item, [...path, '*'], found);
  if (isPlain(value))
    for (const [name, field] of Object.entries(value)) typesIn(field, [...path, name], found);
  return found;
}

export const itemsOf = (value: unknown): readonly unknown[] =>
  Array.isArray(value) ? value : value instanceof Set || value instanceof Map ? [...value] : [];

export interface Edit {
  /** What to store. */
  readonly bytes: Uint8Array;
  /** A phrase for each part that has lost its type. */
  readonly losses: readonly string[];
}

/**
 * Applies what a person wrote to a stored value. A written wrapper is a copy, which brings its own types.
 * @throws KvError INVALID_ARGUMENT if that wrapper contradicts its content, or the result cannot be stored
 */
export function edited(stored: Uint8Array | undefined, written: Uint8Array): Edit {
  const old = stored && unwrapped(stored).value;
  const json = old === undefined ? undefined : parsed(written);
  if (old === undefined || (isWrapped(json) && !isWrapped(old))) {
    const { damage } = unwrapped(written);
    if (damage !== undefined) throw damage;
    return { bytes: written, losses: [] };
  }
  if (json === undefined)
    return { bytes: written, losses: ['the value is no longer JSON, and loses its types'] };
  const losses: string[] = [];
  let result: unknown;
  try {
    result = wrapped(typedLike(json, [old], [], losses));
  } catch (error) {
    throw damageOf(error);
  }
  return { bytes: isWrapped(result) ? wrapperBytes(result, stored, written) : written, losses };
}

/** @throws KvError INVALID_ARGUMENT if what was written has a number that programs would round */
export function wrapperBytes(
  wrapper: unknown,
  stored: Uint8Array | undefined,
  written: Uint8Array,
): Uint8Array {
  const rounded = roundedFractionIn(utf8.decode(written));
  // If another language has stored such numbers, they keep their digits.
  if (rounded !== undefined && roundedFractionIn(utf8.decode(stored)) === undefined)
    throw roundedNumberError(rounded, 'write it in quotes');
  return bytesOf(JSON.stringify(wrapper));
}

/** Gives JSON the types of `models`, which are the old values that it may stem from. */
function typedLike(
  json: unknown,
  models: readonly unknown[],
  path: readonly unknown[],
  losses: string[],
): unknown {
  if (json === null || models.length === 0) return json;
  let value = json;
  if (Array.isArray(json)) value = itemsLike(json, models, path, losses);
  else if (isPlain(json))
    value = Object.fromEntries(
      Object.entries(json).map(([name, field]) => {
        const olds = models.flatMap((one) => (isPlain(one) && Object.hasOwn(one, name) ? [one[name]] : []));
        return [name, typedLike(field, olds, [...path, name], losses)];
      }),
    );
  const type = models.map(richTypeOf).find((one) => one !== undefined);
  const typed = type?.read(value);
  if (typed !== undefined) return typed;
  // Among items of several types, a new one may well be of the plain one.
  if (type !== undefined && models.every((one) => one === null || richTypeOf(one) === type))
    losses.push(
      `${pathText(path)} was a ${type.name}, and becomes plain JSON: a ${type.name} is ${type.form}`,
    );
  return value;
}

/**
 * An unchanged item keeps its types wherever it moves. A changed one follows the item that it replaces, and
 * an added one follows the others.
 */
function itemsLike(
  items: readonly unknown[],
  models: readonly unknown[],
  path: readonly unknown[],
  losses: string[],
): unknown[] {
  const lists = models.map(itemsOf).filter(({ length }) => length > 0);
  // Lists of one length, such as the pairs of a map, have a type for each position.
  if (lists.length > 1 && lists.every(({ length }) => length === items.length))
    return items.map((item, at) =>
      typedLike(
        item,
        lists.map((list) => list[at]),
        [...path, at],
        losses,
      ),
    );
  const olds = lists.flat();
  const places = new Map<string, number[]>();
  for (let at = olds.length - 1; at >= 0; at--) {
    const text = textOf(olds[at]);
    (places.get(text) ?? places.set(text, []).get(text)!).push(at);
  }
  const texts = items.map((item) => JSON.stringify(item));
  // Items that stay in place come first, because a date and its text look alike.
  const stays = texts.map((text, at) => at < olds.length && textOf(olds[at]) === text);
  for (const [text, all] of places)
    places.set(
      text,
      all.filter((at) => !stays[at]),
    );
  const sources = texts.map((text, at) => (stays[at] ? at : places.get(text)?.pop()));
  const kept = new Set(sources);
  const replaced = olds.filter((_, at) => !kept.has(at));
  const isOneForOne = olds.length === items.length;
  const others = [...replaced, ...olds].slice(0, MAX_MODELS);
  let next = 0;
  return items.map((item, at) => {
    if (sources[at] !== undefined) return olds[sources[at]];
    return typedLike(item, isOneForOne ? [replaced[next++]] : others, [...path, at], losses);
  });
}

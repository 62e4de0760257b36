/**
 * How the commands read and print keys: as text, or as tuples (tuple_syntax.ts).
 *
 * Invariants:
 * - A printed key stays on one line, and can be typed back.
 * - Without a flag, a read takes text that looks like a tuple for one only if the store has that tuple and
 *   lacks that text.
 * - Without a flag, a write never changes a tuple, and creates no text key that looks like one.
 * - Without a flag, no grant or quota is set on new text that looks like the tuple of a collection or queue.
 * - Without `--tuple`, a pipe gets a tuple as base64, which programs may rely on.
 */

import { flatKey } from '../../client/requests/key_range.ts';
import { withAppendedRevision } from '../../client/requests/operations.ts';
import { parseTuple, tupleIfAny } from '../../client/requests/tuple_syntax.ts';
import { decodeTuple, tupleText } from '../../client/requests/tuples.ts';
import type { AnyKey, ReadCallOptions, Store, Tuple } from '../../client/types/store_types.ts';
import { hasCode, invalidArgument } from '../../foundation/errors.ts';
import { escapeJson } from '../../foundation/observability/text_lines.ts';
import { resolvePut } from '../../kv/model/revision_keys.ts';
import { plainPut } from '../../kv/model/steps.ts';
import { displayKey, note, parseKeyArgument } from '../terminal/output.ts';

export interface KeyFlags {
  /** False with `--no-tuple`. */
  readonly tuple?: boolean | undefined;
}

export const TUPLE_OPTION = [
  '--tuple',
  'keys are tuples, written as JSON arrays; 7n is a bigint and 0x00ff is bytes',
] as const;
export const TEXT_OPTION = ['--no-tuple', 'keys are text, even if they look like tuples'] as const;

/** The first parts of the tuples of collections and queues. Other JSON arrays may well be text keys. */
const LAYERS: readonly unknown[] = ['collection', 'queue'];

type KeyParser = (input: string) => AnyKey;
/** Tells whether a command would find something under this reading of a key. */
export type Finder = (key: AnyKey, isPrefix: boolean) => Promise<boolean>;

/**
 * A command that `changes` keys acts only on what the finder sees. One that `creates` them needs nothing. One
 * that `governs` them sets a rule, also for keys that do not exist yet.
 */
export type KeyUse = 'reads' | 'changes' | 'creates' | 'governs';

interface TypedKeys {
  readonly use?: KeyUse;
  readonly keys?: readonly (string | undefined)[];
  /** Prefixes, and the bounds of ranges. */
  readonly prefixes?: readonly (string | undefined)[];
}

/**
 * Decides once for all keys of a command whether those that look like tuples are tuples.
 * @throws KvError INVALID_ARGUMENT if a write or a rule could mean either
 */
export async function keyParser(
  { use = 'reads', keys = [], prefixes = [] }: TypedKeys,
  flags: KeyFlags,
  finds: Finder,
): Promise<KeyParser> {
  if (flags.tuple !== undefined) return flags.tuple ? parseTuple : parseKeyArgument;
  let [first, hasText, hasTuple, isOfLayer] = ['', false, false, false];
  for (const [at, input = ''] of [...keys, ...prefixes].entries()) {
    const tuple = tupleIfAny(input);
    if (tuple === undefined) continue;
    first ||= escapeJson(input);
    const isText = await finds(input, at >= keys.length);
    isOfLayer ||= LAYERS.includes(tuple[0]);
    hasText ||= isText;
    hasTuple ||= await finds(tuple, at >= keys.length);
    if ((use === 'changes' && hasTuple) || (use === 'creates' && (hasTuple || !isText)))
      throw ambiguous(input);
  }
  if (use === 'governs' && isOfLayer && !hasText && !hasTuple) throw ambiguous(first);
  if (hasTuple && !hasText) return (input) => tupleIfAny(input) ?? parseKeyArgument(input);
  if (hasTuple) note(`${first} is read as text, but the store has it as a tuple too: for that, add --tuple`);
  else if (first && !hasText)
    note(`${first} is read as text, since there is no such tuple; for a tuple, add --tuple`);
  return parseKeyArgument;
}

const ambiguous = (input: string): Error =>
  invalidArgument(
    `${escapeJson(input)} may be a tuple or a text key: add --tuple for the tuple, or --no-tuple for the text`,
  );

/** A free lock has no key that shows what its name is, and the wrong reading would exclude nobody. */
export function lockName(input: string, { tuple }: KeyFlags): AnyKey {
  if (tuple === undefined && tupleIfAny(input) !== undefined) throw ambiguous(input);
  return tuple ? parseTuple(input) : input;
}

/** Returns the tuple below which the collection of `--collection` lies. */
export function collectionTuple(name: string): Tuple {
  if (name !== '' && tupleIfAny(name) === undefined) return ['collection', name];
  throw invalidArgument(
    `--collection takes the name of a collection, such as orders, not ${JSON.stringify(name)}`,
  );
}

/** What the user may not read counts as absent. */
export const inStore =
  (store: Store, read: ReadCallOptions = {}): Finder =>
  async (key, isPrefix) => {
    for (const keys of isPrefix ? [{ prefix: key }, { key }] : [{ key }]) {
      try {
        if ((await store.range({ ...read, ...keys, limit: 1, keysOnly: true })).entries.length > 0)
          return true;
      } catch (error) {
        if (!hasCode(error, 'PERMISSION_DENIED')) throw error;
      }
    }
    return false;
  };

/** Reads the one key of a command. With the flag `prefix: true`, it is a prefix. */
export async function keyIn(
  store: Store,
  input: string,
  flags: KeyFlags & { readonly prefix?: boolean | string | undefined },
  use: KeyUse,
  read?: ReadCallOptions,
): Promise<AnyKey> {
  const typed = flags.prefix ? { use, prefixes: [input] } : { use, keys: [input] };
  return (await keyParser(typed, flags, inStore(store, read)))(input);
}

/** Like `keyIn` for a read, but returns the text and the tuple if the store has neither yet. */
export async function keysToWatch(
  store: Store,
  input: string,
  flags: KeyFlags & { readonly prefix?: boolean },
): Promise<AnyKey[]> {
  const tuple = flags.tuple === undefined ? tupleIfAny(input) : undefined;
  const has = (key: AnyKey): Promise<boolean> => inStore(store)(key, flags.prefix === true);
  if (tuple?.length && !(await has(input)) && !(await has(tuple))) return [input, tuple];
  return [await keyIn(store, input, flags, 'reads')];
}

/** Returns undefined without `--tuple`, and for a key that is no tuple. */
export function shownTuple(key: Uint8Array, { tuple }: KeyFlags): string | undefined {
  const parts = tuple ? decodeTuple(key) : undefined;
  return parts && escapeJson(tupleText(parts));
}

/** Returns the key that a put with `appendRevision` has written at this revision. */
export function appendedKey(key: AnyKey, revision: number): Uint8Array {
  const put = plainPut(Buffer.from(flatKey(key)), Buffer.of(), 0, undefined);
  return resolvePut(withAppendedRevision(put, key), revision).key;
}

/** Formats a key for a table, which only people read. */
export function readableKey(key: Uint8Array): string {
  const plain = displayKey(key);
  return shownTuple(key, { tuple: plain.startsWith('base64:') }) ?? plain;
}

/** The flags of the commands that have mentioned `--tuple`. */
const advised = new WeakSet<KeyFlags>();

/** Formats a key for a line of the output. */
export function shownKey(key: Uint8Array, flags: KeyFlags): string {
  if (flags.tuple !== undefined) return shownTuple(key, flags) ?? displayKey(key);
  if (process.stdout.isTTY) return readableKey(key);
  const plain = displayKey(key);
  if (plain.startsWith('base64:') && !advised.has(flags) && decodeTuple(key) !== undefined) {
    advised.add(flags);
    note(`a pipe gets tuples such as ${readableKey(key)} as base64; --tuple prints them as tuples`);
  }
  return plain;
}

/**
 * Checks that a running store can take the keys of queues and logs that an import or a restore copies into
 * it. Those are plain puts, so the store itself would accept them all.
 *
 * Invariants:
 * - No copied key names a revision that the store has yet to reach. Later jobs and entries would sort before
 *   it, and a consumer would pass over them.
 * - No key of feature level 6 is copied below that level, where a leader would ignore groups and rates.
 */
import { internalsOf } from '../client/internals.ts';
import { keyText, storedPrefixOf } from '../client/requests/key_range.ts';
import { NO_OPTIONS } from '../client/store_core.ts';
import type { Key, Store, Value } from '../client/types/store_types.ts';
import { invalidArgument } from '../foundation/errors.ts';
import { fieldsOf } from '../foundation/is_object.ts';
import { tryParseJson } from '../foundation/stored_json.ts';
import { STRING_BREAK, STRING_TAG } from '../foundation/tuple_layout.ts';
import { EMPTY_BYTES } from '../kv/model/limits.ts';
import { withRevisionPart } from '../kv/model/revision_keys.ts';
import { plainPut } from '../kv/model/steps.ts';
import { NO_WRITE_ID } from '../wire/commands/operation_codec.ts';
import { textIn } from '../wire/queue/job_keys.ts';
import { DEFAULT_RULES, notesOf, rulesOf } from '../wire/queue/job_notes.ts';

const NAME = '[^\\0]+';
const REVISION = '(\\d{16})';

/** Matches a key below any prefix by its last parts. */
const endingIn = (...parts: string[]): RegExp => new RegExp(`${STRING_TAG}${parts.join(STRING_BREAK)}\\0$`);

const LINE = endingIn('queue', NAME, 'line', NAME, REVISION, NAME, NAME);
const NOTES = endingIn('queue', NAME, 'notes', NAME);
const RULES = endingIn('queue', NAME, 'rules');
const ENTRY = endingIn('log', NAME, 'entry', REVISION, NAME);
const CONSUMER = endingIn('log', NAME, 'consumer', NAME);
const LOCK = endingIn('log', NAME, 'lock', NAME);

/** Returns the key as Latin-1 text, or nothing unless it may end in a string part. */
const tupleText = (key: Key): string =>
  key.at(-1) === (typeof key === 'string' ? '\0' : 0) ? Buffer.from(key).toString('latin1') : '';

export const isConsumerLock = (key: Key): boolean => LOCK.test(tupleText(key));

/** Returns undefined unless the key needs feature level 6, and then the revision that it names, or 0. */
function revisionNamedBy(key: Key, value: Value): number | undefined {
  const text = tupleText(key);
  if (text === '') return undefined;
  const json = (): unknown => tryParseJson(Buffer.from(value));
  if (NOTES.test(text)) return notesOf(json()).rules?.group === undefined ? undefined : 0;
  if (RULES.test(text))
    return Object.keys(rulesOf(json())).every((name) => name in DEFAULT_RULES) ? undefined : 0;
  if (CONSUMER.test(text)) return Number.parseInt(textIn(fieldsOf(json())['position']) ?? '', 10) || 0;
  const match = LINE.exec(text) ?? ENTRY.exec(text);
  return match === null ? undefined : Number(match[1]);
}

export class CopyGuard {
  readonly #store: Store;
  #needsLevel: boolean;
  #revision = 0;

  /** @param isDryRun Leaves out the check of the feature level, which may raise it. */
  constructor(store: Store, isDryRun = false) {
    this.#store = store;
    this.#needsLevel = !isDryRun;
  }

  /** @throws KvError INVALID_ARGUMENT or UNSUPPORTED, with the remedy */
  async check(records: Iterable<{ readonly key: Key; readonly value: Value }>): Promise<void> {
    const { core, limits } = internalsOf(this.#store);
    let first: Key | undefined;
    for (const { key, value } of records) {
      const revision = revisionNamedBy(key, value);
      if (revision === undefined) continue;
      first ??= key;
      if (revision > this.#revision) this.#revision = (await this.#store.txn({ then: [] })).revision;
      if (revision > this.#revision)
        throw invalidArgument(
          `key ${keyText(storedPrefixOf(key))} holds revision ${revision}, but this store is at ${this.#revision}, so new jobs or entries would sort before it: copy this store with "kvorum snapshot save FILE" and "kvorum restore FILE --data DIR --bump-revision N", where N is at least the revision of the source, and use the copy`,
        );
    }
    if (first === undefined || !this.#needsLevel) return;
    // This branch never runs, but a node accepts it only at the new level.
    const failure = [withRevisionPart(plainPut(storedPrefixOf(first, limits), EMPTY_BYTES))];
    const command = { type: 'txn', id: NO_WRITE_ID, compares: [], success: [], failure } as const;
    core.accept('txn', await core.write(command, NO_OPTIONS));
    this.#needsLevel = false;
  }
}

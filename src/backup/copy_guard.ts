/**
 * Checks that a running store can take the keys of queues and logs that an import or a restore copies into
 * it. Those are plain puts, so the store itself would accept them all.
 *
 * Invariants:
 * - No copied key names a revision that the store has yet to reach. Later jobs and entries would sort before
 *   it, and a consumer would pass over them.
 * - Entries without a TTL are copied only to a store whose leader trims logs.
 */
import { internalsOf } from '../client/internals.ts';
import { keyText, storedPrefixOf } from '../client/requests/key_range.ts';
import type { Key, Store, Value } from '../client/types/store_types.ts';
import { tryParseJson } from '../foundation/encoding/stored_json.ts';
import { STRING_BREAK, STRING_TAG } from '../foundation/encoding/tuple_layout.ts';
import { invalidArgument, KvError } from '../foundation/errors.ts';
import { fieldsOf } from '../foundation/is_object.ts';
import { alarm, LOG_ALARM } from '../layer_rules/log/log_keys.ts';
import { textIn } from '../layer_rules/queue/job_keys.ts';
import { LogLevel } from '../layers/log/level.ts';

const NAME = '[^\\0]+';
const REVISION = '(\\d{16})';

/** Matches a key below any prefix by its last parts. */
const endingIn = (...parts: string[]): RegExp => new RegExp(`${STRING_TAG}${parts.join(STRING_BREAK)}\\0$`);

const LINE = endingIn('queue', NAME, 'line', NAME, REVISION, NAME, NAME);
const ENTRY = endingIn('log', NAME, 'entry', REVISION, NAME);
const CONSUMER = endingIn('log', NAME, 'consumer', NAME);
const HEAD = endingIn('log', NAME, 'head');
const LOCK = endingIn('log', NAME, 'lock', NAME);

/** Returns the key as Latin-1 text, or nothing unless it may end in a string part. */
const tupleText = (key: Key): string =>
  key.at(-1) === (typeof key === 'string' ? '\0' : 0) ? Buffer.from(key).toString('latin1') : '';

export const isConsumerLock = (key: Key): boolean => LOCK.test(tupleText(key));

export const isLogAlarm = (key: Key): boolean => LOG_ALARM.test(tupleText(key));

/** Returns the revision that a key names, or the position in a consumer's or a log's record, or 0. */
function revisionNamedBy(text: string, value: Value): number {
  const field = CONSUMER.test(text) ? 'position' : HEAD.test(text) ? 'gone' : undefined;
  if (field === undefined) return Number((LINE.exec(text) ?? ENTRY.exec(text))?.[1] ?? 0);
  const position = textIn(fieldsOf(tryParseJson(Buffer.from(value)))[field]);
  return Number.parseInt(position ?? '', 10) || 0;
}

export class CopyGuard {
  readonly #store: Store;
  #revision = 0;

  constructor(store: Store) {
    this.#store = store;
  }

  /** @throws KvError INVALID_ARGUMENT, UNSUPPORTED, with the remedy */
  async check(records: Iterable<{ readonly key: Key; readonly value: Value }>): Promise<void> {
    for (const { key, value } of records) {
      const text = tupleText(key);
      if (text === '') continue;
      if (HEAD.test(text) || LOG_ALARM.test(text)) await this.#requireTrimming(key);
      const revision = revisionNamedBy(text, value);
      if (revision > this.#revision) this.#revision = (await this.#store.txn({ then: [] })).revision;
      if (revision > this.#revision)
        throw invalidArgument(
          `key ${keyText(storedPrefixOf(key))} holds revision ${revision}, but this store is at ${this.#revision}, so new jobs or entries would sort before it: copy this store with "kvorum snapshot save FILE" and "kvorum restore FILE --data DIR --bump-revision N", where N is at least the revision of the source, and use the copy`,
        );
    }
  }

  async #requireTrimming(key: Key): Promise<void> {
    const { core, limits } = internalsOf(this.#store);
    const level = LogLevel.of(core);
    if (level.trims || (await level.ask(alarm(storedPrefixOf(key, limits), 1)))) return;
    throw new KvError(
      'UNSUPPORTED',
      `the log of key ${keyText(storedPrefixOf(key))} needs feature level 7, or its entries would never end: upgrade every member, run "kvorum upgrade finish", and repeat this`,
    );
  }
}

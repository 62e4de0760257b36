/** What an import moves, and the interface of everything that it can read from. */
import type { Key, Value } from '../client/types/store_types.ts';

export interface TransferRecord {
  readonly key: Key;
  readonly value: Value;
  /** Unix time in milliseconds. A record whose time has passed is counted, and not written. */
  readonly expiresAtMs?: number | undefined;
  /** The time to live from its write on, instead of `expiresAtMs`. */
  readonly ttlMs?: number | undefined;
  /** The key is the text of a number, and stays a number as a part of a tuple. */
  readonly isNumber?: boolean | undefined;
  /** Where the record begins in a file. Errors name the key of a record without one. */
  readonly line?: number | undefined;
}

export interface RecordSource {
  /** Appears in messages, and so must not contain a password. */
  readonly name: string;
  /**
   * Yields the records in groups of a bounded size, ideally a thousand or two: groups are never joined for a
   * write. It is called once, and frees what it holds when it ends or `signal` aborts.
   * @throws KvError; the records that were yielded before are still written
   */
  read(signal: AbortSignal): AsyncIterable<readonly TransferRecord[]>;
  /** Counts what was not yielded so far, by a plural that follows the number: `{ 'lists': 3 }`. */
  leftOut(): Readonly<Record<string, number>>;
  /** Says why the import must fail although all yielded records were written, and names the remedy. */
  shortfall?(): string | undefined;
  warning?(): string | undefined;
  /** Lines for the summary. */
  notes(): readonly string[];
}

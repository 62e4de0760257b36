/**
 * Saves lookups for writes, each of which needs its key's previous version.
 *
 * - A key above every key of the tree and the frozen memtables can only be in the active memtable. Sorted
 *   loads and keys that count up therefore search nothing else.
 * - `checkReadable` caches the tree's answer, also a miss, for the write that follows.
 *
 * Invariants:
 * - The ceiling, if known, is at or above every key outside the active memtable.
 * - The cache compares keys by identity. The engine clears it after each entry.
 */
import { compareKeys, type MaybePromise, type StoredRecord } from '../../foundation/record.ts';
import type { Memtable } from '../memtable/memtable.ts';
import type { Tree } from '../tree.ts';
import type { Layers } from './engine_layers.ts';
import { NEWEST, NOT_LOADED } from './engine_load.ts';

export class WriteLookups {
  readonly #tree: Tree;
  readonly #layers: Layers;
  #ceiling: Uint8Array | undefined;
  /** Most entries write one key, which needs no map. */
  #firstKey: Uint8Array | undefined;
  #firstRecord: StoredRecord | undefined;
  #laterRecords: Map<Uint8Array, StoredRecord | undefined> | undefined;

  /** REQUIRES: no memtable is frozen. */
  constructor(tree: Tree, layers: Layers) {
    this.#tree = tree;
    this.#layers = layers;
    this.reset();
  }

  /** Returns true if only the active memtable can have the key. */
  isAboveCeiling(key: Uint8Array): boolean {
    return this.#ceiling !== undefined && compareKeys(key, this.#ceiling) > 0;
  }

  /** Call before a memtable is frozen. */
  raiseCeiling(memtable: Memtable): void {
    const key = memtable.largestKey();
    if (this.isAboveCeiling(key)) this.#ceiling = key;
  }

  /** Call before the tree's content is replaced. */
  dropCeiling(): void {
    this.#ceiling = undefined;
  }

  /** Starts over with the tree's present content. REQUIRES: no memtable is frozen or retained. */
  reset(): void {
    this.forgetRecords();
    this.#ceiling = this.#tree.largestKey?.();
  }

  /** As `Engine.checkReadable`. */
  checkReadable(key: Uint8Array): MaybePromise<void> {
    const tree = this.#tree;
    // The caller may have reused this array for a different key.
    if (key === this.#firstKey) this.#firstKey = undefined;
    this.#laterRecords?.delete(key);
    if (this.isAboveCeiling(key) || !tree.mayContain(key) || this.#layers.has(key)) return undefined;
    if (tree.synchronous !== true || tree.getNow === undefined) {
      const record = tree.get(key, NEWEST);
      return record instanceof Promise ? record.then(() => undefined) : undefined;
    }
    this.#keep(key, tree.getNow(key, NEWEST));
    return undefined;
  }

  /** Returns what the tree answered to `checkReadable`, or NOT_LOADED if it was not asked. */
  keptRecord(key: Uint8Array): StoredRecord | undefined | typeof NOT_LOADED {
    if (key === this.#firstKey) return this.#firstRecord;
    return this.#laterRecords?.has(key) ? this.#laterRecords.get(key) : NOT_LOADED;
  }

  forgetRecords(): void {
    this.#firstKey = this.#firstRecord = this.#laterRecords = undefined;
  }

  #keep(key: Uint8Array, record: StoredRecord | undefined): void {
    if (this.#firstKey === undefined) {
      this.#firstKey = key;
      this.#firstRecord = record;
    } else {
      this.#laterRecords ??= new Map();
      this.#laterRecords.set(key, record);
    }
  }
}

/**
 * The list of a collection's indexes in the store, and the work of backfilling and dropping them.
 *
 *     (absent) -> filling -> ready -> dropping -> dropped -> filling, by `ready()` alone
 *
 * Invariants:
 * - Every write of a record reads the registry in its transaction, and maintains each filling or ready index.
 * - Each batch is one transaction that also records its progress, so any program can resume the work.
 * - A dropped index stays listed, so that the writes of a program that still declares it do not revive it.
 */
import { internalsOf } from '../client/internals.ts';
import type { CallOptions } from '../client/types/store_types.ts';
import { KvError } from '../foundation/errors.ts';
import { checkedId, type Entries, type Index, type Tx, valuesOf } from './collection_entries.ts';

export interface Registered extends Omit<Index, 'by'> {
  readonly state: 'filling' | 'ready' | 'dropping' | 'dropped';
}

export const MAX_INDEXES = 64;
const MAX_DROPPED = 64;
const BATCH_RECORDS = 100;
const BATCH_KEYS = 500;
const DUPLICATE_REMEDY = ': the backfill has stopped; change or delete one of them, or drop the index';

export const isLive = ({ state }: Registered): boolean => state === 'filling' || state === 'ready';

export class Registry {
  readonly declared: ReadonlyMap<string, Index>;
  readonly #entries: Entries;
  readonly #backfills = new Map<string, Promise<void>>();
  readonly #startedInBackground = new Set<string>();

  constructor(entries: Entries, declared: ReadonlyMap<string, Index>) {
    this.#entries = entries;
    this.declared = declared;
  }

  async #read(tx: Tx): Promise<readonly Registered[]> {
    return ((await tx.get(this.#entries.key('indexes'))) ?? []) as Registered[];
  }

  #write(tx: Tx, all: readonly Registered[], changed: Registered): Registered[] {
    const next = [...all.filter(({ name }) => name !== changed.name), changed];
    const forgotten = next.filter(({ state }) => state === 'dropped').slice(0, -MAX_DROPPED);
    const kept = next.filter((one) => !forgotten.includes(one));
    tx.put(this.#entries.key('indexes'), kept);
    return kept;
  }

  /** Returns the declaration of a registered index, or refuses a program that would leave it stale. */
  declarationOf({ name, unique, computed }: Registered): Index {
    const index = this.declared.get(name);
    if (index?.unique === unique && index.computed === computed) return index;
    const collection = this.#entries.name;
    const registered = `the ${unique ? 'unique' : 'plain'} index ${name} ${computed ? 'with' : 'without'} by`;
    const problem = index === undefined ? 'does not declare' : 'declares differently';
    throw new KvError(
      'INVALID_ARGUMENT',
      `${collection} has ${registered}, which this program ${problem}: declare it so, or call dropIndex`,
      { details: { reason: 'unknownIndex', collection, index: name } },
    );
  }

  /** Returns the registry, after adding the declared indexes that it lacks. */
  async register(tx: Tx, reviveDropped = false): Promise<readonly Registered[]> {
    const entries = this.#entries;
    let all = await this.#read(tx);
    const missing = [...this.declared.values()].filter(
      ({ name }) => !all.some((one) => one.name === name && !(reviveDropped && one.state === 'dropped')),
    );
    if (missing.length === 0) return all;
    // Otherwise two programs could each add an index that locks the other out.
    for (const one of all.filter(isLive)) this.declarationOf(one);
    const first = await tx.range({ prefix: entries.key('record'), limit: 1, keysOnly: true });
    const state = first.entries.length === 0 ? 'ready' : 'filling';
    for (const { name, unique, computed } of missing) {
      all = this.#write(tx, all, { name, unique, computed, state });
      if (state === 'filling') tx.put(entries.key('backfill', name), null);
    }
    return all;
  }

  async ready(): Promise<void> {
    for (const name of this.declared.keys()) await this.#finishDrop(name, {});
    const all = await this.#entries.store.transaction((tx) => this.register(tx, true));
    for (const one of all) {
      if (!isLive(one) || !this.declared.has(one.name)) continue;
      const index = this.declarationOf(one);
      if (one.state === 'filling') await this.backfill(index);
    }
  }

  /** Resolves when the index is registered and no longer filling. Concurrent callers share the work. */
  backfill(index: Index): Promise<void> {
    // A run that began earlier may fail on a record that this caller has repaired since.
    return this.#backfills.get(index.name)?.catch(() => this.#sharedFill(index)) ?? this.#sharedFill(index);
  }

  #sharedFill(index: Index): Promise<void> {
    const running =
      this.#backfills.get(index.name) ?? this.#fill(index).finally(() => this.#backfills.delete(index.name));
    this.#backfills.set(index.name, running);
    return running;
  }

  backfillInBackground(index: Index): void {
    if (this.#startedInBackground.has(index.name)) return;
    this.#startedInBackground.add(index.name);
    this.backfill(index).catch((error) => {
      // `ready` and the finds resume the backfill, and report what stops it. Writes retry only what may pass.
      if (error instanceof KvError && error.retryable) this.#startedInBackground.delete(index.name);
    });
  }

  async #fill(index: Index): Promise<void> {
    const { store } = this.#entries;
    await store.transaction((tx) => this.register(tx));
    const { revision } = await store.range({ key: this.#entries.key('indexes') });
    // A conflict means that a record or another program has made progress.
    const options = { maxAttempts: Number.MAX_SAFE_INTEGER };
    for (let more = true, records = BATCH_RECORDS; more; ) {
      try {
        more = await store.transaction((tx) => this.#fillBatch(tx, index, revision, records), options);
      } catch (error) {
        // The commit reads each record again, and large ones can exceed `limits.maxReadBytes`.
        if (records === 1 || !(error instanceof KvError && error.code === 'REQUEST_TOO_LARGE')) throw error;
        records = Math.ceil(records / 2);
      }
    }
  }

  /** Returns whether work remains. */
  async #fillBatch(tx: Tx, index: Index, startRevision: number, records: number): Promise<boolean> {
    const entries = this.#entries;
    const all = await this.#read(tx);
    const registered = all.find(({ name }) => name === index.name);
    if (registered?.state !== 'filling') return false;
    this.declarationOf(registered);
    const progressKey = entries.key('backfill', index.name);
    const progress = await tx.getEntry(progressKey);
    const lastId = progress?.value ?? undefined;
    // Records that were written since then have their entries. The transaction reads neither them nor the
    // range, so busy writers cannot starve it.
    const indexedAfter = Math.max(startRevision, progress?.createRevision ?? 0);
    const batch = await entries.store.range({
      prefix: entries.key('record'),
      gt: lastId === undefined ? undefined : entries.key('record', checkedId(lastId)),
      limit: records,
      keysOnly: true,
    });
    let room = this.#batchKeys();
    for (const { key, modRevision } of batch.entries) {
      if (room <= 0) return true;
      const id = checkedId(key.at(-1));
      tx.put(progressKey, id);
      const record = modRevision > indexedAfter ? undefined : await tx.getEntry(key);
      if (record === undefined) continue;
      const values = [...valuesOf(index, id, record.value)];
      const ttlMs = await entries.ttlUntil(record.expiresAtMs);
      tx.batch(await entries.additions(tx, index, id, values, ttlMs, DUPLICATE_REMEDY));
      room -= Math.max(1, values.length);
    }
    if (batch.more) return true;
    tx.delete(progressKey);
    this.#write(tx, all, { ...registered, state: 'ready' });
    return false;
  }

  /** A record and its unique entry take up to three comparisons. */
  #batchKeys(): number {
    return Math.min(BATCH_KEYS, Math.ceil(internalsOf(this.#entries.store).limits.maxTxnOperations / 8));
  }

  /** Returns false if the index did not exist. */
  async drop(name: string, options: CallOptions): Promise<boolean> {
    const existed = await this.#entries.store.transaction(async (tx) => {
      const all = await this.#read(tx);
      const registered = all.find((one) => one.name === name && one.state !== 'dropped');
      if (registered === undefined) return false;
      this.#write(tx, all, { ...registered, state: 'dropping' });
      tx.delete(this.#entries.key('backfill', name));
      return true;
    }, options);
    await this.#finishDrop(name, options);
    return existed;
  }

  async #finishDrop(name: string, options: CallOptions): Promise<void> {
    const prefix = this.#entries.key('index', name);
    const dropBatch = async (tx: Tx): Promise<boolean> => {
      const all = await this.#read(tx);
      const registered = all.find((one) => one.name === name);
      if (registered?.state !== 'dropping') return false;
      // Nothing adds entries now. Read outside the transaction, those that expire cause no conflict.
      const batch = await this.#entries.store.range({ prefix, limit: this.#batchKeys(), keysOnly: true });
      for (const { key } of batch.entries) tx.delete(key);
      if (!batch.more) this.#write(tx, all, { ...registered, state: 'dropped' });
      return batch.more;
    };
    for (let more = true; more; ) more = await this.#entries.store.transaction(dropBatch, options);
  }
}

/**
 * Notices a changed `by`, with which finds would miss records and a unique index would accept duplicates.
 *
 * The store does not know the function, so the registry lists digests of the source texts that fit the index.
 * Another text may be the same function after a new build, so all records are compared with the index before
 * that text is listed. The same text may call changed code, so `ready()` always compares a sample.
 *
 * A record that was edited past the index lacks an entry too, and is repaired. The function counts as changed
 * if many records lack one, or if another result is stored for the present version of such a record.
 *
 * Invariant: only a missing entry counts. Extra entries do no harm to finds, and imports and deletes in a
 * full store leave some under an unchanged function (rules.ts).
 */
import { storedValueOf } from '../../client/rich_codec.ts';
import { NO_OPTIONS } from '../../client/store_core.ts';
import { nameOf } from '../../foundation/encoding/byte_views.ts';
import { below } from '../../foundation/encoding/tuple_layout.ts';
import { hasCode, KvError } from '../../foundation/errors.ts';
import { Warnings } from '../../foundation/process/warnings.ts';
import type { StoredRecord } from '../../foundation/record.ts';
import { CANNOT_WRITE, type CollectionContext, type Tx } from './context.ts';
import { type Entries, storedEntriesOf } from './indexes.ts';
import { bytesOf, idAfter, type RecordId } from './keys.ts';
import { digestOfFunction, type LiveIndex } from './registry.ts';
import { ownerOf } from './rules.ts';

/** From each end of the records, and of the index. */
const KEYS_PER_END = 8;
/** Releases that run side by side must not push each other out of the list. */
const MAX_DIGESTS = 8;

/** Edits may explain this many records, or this share if that is more, but at most half of all. */
const FEW_RECORDS = 10;
const FEW_SHARE = 0.05;
const MAX_MISFITS = 10_000;

type Ids = readonly (RecordId | undefined)[];
/** The version of a record that lacks an entry. */
interface Misfit {
  readonly id: RecordId;
  readonly revision: number;
}
interface Compared extends Misfit {
  readonly implied: Entries;
  readonly isFirstVersion: boolean;
}
interface Entry {
  readonly key: string;
  readonly modRevision: number;
}

const warnings = new Warnings('KVORUM_UNINDEXED_RECORD');

export function warnUnindexed({ pending }: LiveIndex, errors: readonly KvError[]): void {
  for (const { message } of errors) warnings.warnOnce(pending, `${message}; check() lists such records`);
}

export class IndexFunctions {
  readonly #context: CollectionContext;
  /** For a program that cannot write the registry: the digests that each index had when it was verified. */
  readonly #verified = new Map<string, string>();
  /** The record for which each index's function was refused. */
  readonly #refusals = new Map<string, RecordId>();

  constructor(context: CollectionContext) {
    this.#context = context;
  }

  /** Whether puts and finds must wait for `verify`. */
  isInDoubt(index: LiveIndex): boolean {
    return index.isReady && (this.#isNew(index) || this.#refusals.has(index.name));
  }

  #isNew({ name, digests, hasNewFunction }: LiveIndex): boolean {
    return hasNewFunction && this.#verified.get(name) !== String(digests);
  }

  /** @throws KvError INVALID_ARGUMENT if another function has built the index */
  async verify(name: string): Promise<void> {
    const context = this.#context;
    const { keys } = context;
    const [records, entries, { live }] = await Promise.all([
      this.#endsOf(keys.records, true),
      this.#endsOf(keys.key('index', name), false),
      context.transaction((tx) => context.indexes(tx), NO_OPTIONS),
    ]);
    const index = live.find((one) => one.name === name);
    if (!index?.isReady) return;
    const refused = this.#refusals.get(name);
    if (refused !== undefined) this.#refuse(name, await this.#misfits(name, [refused]));
    const ids = [...records.map(({ key }) => idAfter(keys.records, key)), ...entries.map(ownerOf)];
    const isNew = this.#isNew(index);
    // An index of an earlier release has no digest, and its writers must not stand still after the upgrade.
    const isSuspect = (isNew && index.digests !== undefined) || refused !== undefined;
    if (isSuspect || (await this.#misfits(name, ids)).length > 0) await this.#compareAll(index);
    if (isNew) await this.#listFunction(name);
    this.#verified.set(name, String(index.digests));
    this.#refusals.delete(name);
  }

  async #endsOf(prefix: string, keysOnly: boolean): Promise<StoredRecord[]> {
    const page = (reverse: boolean) =>
      this.#context.list(below(prefix), KEYS_PER_END, NO_OPTIONS, reverse, keysOnly);
    const { records, more } = await page(false);
    return [...records, ...(more ? (await page(true)).records : [])];
  }

  async #compareAll(index: LiveIndex): Promise<void> {
    const context = this.#context;
    const { keys } = context;
    const { name } = index;
    const misfits: Misfit[] = [];
    let count = 0;
    await context.walk(below(keys.records), async (_, listed) => {
      const found = await this.#misfits(
        name,
        listed.map(({ key }) => idAfter(keys.records, key)),
      );
      if (misfits.length + found.length > MAX_MISFITS) this.#refuse(name, misfits);
      return () => {
        count += listed.length;
        for (const { id, revision } of found) misfits.push({ id, revision });
      };
    });
    if (misfits.length === 0) return;
    const few = Math.min(Math.max(FEW_RECORDS, count * FEW_SHARE), Math.ceil(count / 2));
    if (misfits.length > few) this.#refuse(name, misfits);
    const entries = await this.#entriesOf(name, misfits);
    for (const misfit of misfits) {
      const recent = entries
        .get(misfit.id.encoded)!
        .filter(({ modRevision }) => modRevision >= misfit.revision);
      const [now] = recent.length > 0 ? await this.#stillLacking(name, [misfit]) : [];
      // An update writes only the entries that it adds, so it may have left out that of an earlier edit.
      if (now && (now.isFirstVersion || recent.some(({ key }) => !now.implied.has(key))))
        this.#refuse(name, [now]);
    }
    await this.#repair(index, misfits, entries).catch((error: unknown) => {
      if (!hasCode(error, ...CANNOT_WRITE)) throw error;
      const problem = `cannot add the record ${misfits[0]!.id.json} to the index ${name} of ${keys.name}`;
      warnUnindexed(index, [new KvError(error.code, `${problem}: ${error.message}`)]);
    });
  }

  /** Returns the entries that the index has for some records, by their encoded ids. */
  async #entriesOf(name: string, misfits: readonly Misfit[]): Promise<Map<string, Entry[]>> {
    const context = this.#context;
    const entries = new Map(misfits.map(({ id }): [string, Entry[]] => [id.encoded, []]));
    const note = (_: Tx, listed: readonly StoredRecord[]): undefined => {
      for (const entry of listed)
        entries
          .get(ownerOf(entry)?.encoded ?? '')
          ?.push({ key: nameOf(entry.key), modRevision: entry.modRevision });
    };
    await context.walk(below(context.keys.key('index', name)), note, NO_OPTIONS, false);
    return entries;
  }

  /** Replaces the entries of edited records. One that has become a duplicate gets none. */
  #repair(index: LiveIndex, misfits: readonly Misfit[], entries: Map<string, Entry[]>): Promise<void> {
    const context = this.#context;
    let from = 0;
    return context.inBatches(async (tx, size) => {
      const errors = await context.plan(tx, (plan, reads) => {
        const live = context.indexesIn(reads).live.find(({ name }) => name === index.name);
        if (!live?.isReady || !live.isDeclared) return [];
        return misfits.slice(from, from + size).flatMap(({ id }) => {
          for (const { key } of entries.get(id.encoded)!)
            if (ownerOf(plan.read(key))?.encoded === id.encoded && !plan.counts(live, key, id))
              plan.delete(key);
          try {
            plan.reindex(live, id);
            return [];
          } catch (error) {
            if (error instanceof KvError) return [error];
            throw error;
          }
        });
      });
      const done = (): void => {
        from += size;
        warnUnindexed(index, errors);
      };
      return { more: from + size < misfits.length, done };
    });
  }

  /** @throws KvError INVALID_ARGUMENT unless the list is empty */
  #refuse(name: string, [misfit]: readonly Misfit[]): void {
    if (misfit === undefined) return;
    const { id } = misfit;
    this.#refusals.set(name, id);
    const collection = this.#context.keys.name;
    throw new KvError(
      'INVALID_ARGUMENT',
      `the index ${name} of ${collection} lacks what by returns for the record ${id.json}: if by has changed, ` +
        'give the index a new name; otherwise run check({ repair: true })',
      { details: { reason: 'changedIndex', collection, index: name } },
    );
  }

  /** Reads twice, because a record may have expired between the reads of it and of its entry. */
  async #misfits(name: string, ids: Ids): Promise<Compared[]> {
    const first = await this.#context.transaction((tx) => this.#lacking(tx, name, ids), NO_OPTIONS);
    return first.length === 0 ? first : this.#stillLacking(name, first);
  }

  async #stillLacking(name: string, misfits: readonly Misfit[]): Promise<Compared[]> {
    const revisions = new Map(misfits.map(({ id, revision }) => [id, revision]));
    const lacking = (tx: Tx) => this.#lacking(tx, name, [...revisions.keys()]);
    const now = await this.#context.transaction(lacking, NO_OPTIONS);
    return now.filter(({ id, revision }) => revisions.get(id) === revision);
  }

  /** Returns the unmarked records that lack an entry. */
  async #lacking(tx: Tx, name: string, ids: Ids): Promise<Compared[]> {
    const context = this.#context;
    const found: Compared[] = [];
    const index = (await context.indexes(tx)).live.find((one) => one.name === name);
    if (!index?.isReady || !index.isDeclared) return found;
    const read = (key: string) => tx.read(bytesOf(key));
    const compare = async (id: RecordId): Promise<void> => {
      const [record, mark] = await Promise.all([
        read(context.keys.record(id)),
        read(index.pending + id.encoded),
      ]);
      if (record === undefined || mark !== undefined) return;
      const implied = storedEntriesOf(index.computable!, id, storedValueOf(record));
      const stored = await Promise.all([...implied.keys()].map(read));
      if (stored.some((one) => ownerOf(one)?.encoded !== id.encoded))
        found.push({ id, revision: record.modRevision, implied, isFirstVersion: record.version === 1 });
    };
    await Promise.all(ids.map((id) => id && compare(id)));
    return found;
  }

  async #listFunction(name: string): Promise<void> {
    const context = this.#context;
    const digest = digestOfFunction(context.registry.declared.get(name)!.by);
    const list = async (tx: Tx): Promise<void> => {
      const { all, live } = await context.indexes(tx);
      if (!live.find((one) => one.name === name)?.hasNewFunction) return;
      const listed = all.map((one) =>
        one.name === name ? { ...one, digests: [...(one.digests ?? []), digest].slice(-MAX_DIGESTS) } : one,
      );
      await context.plan(tx, (plan) => plan.putJson(context.keys.registry, listed));
    };
    await context.transaction(list, NO_OPTIONS).catch((error: unknown) => {
      if (!hasCode(error, ...CANNOT_WRITE)) throw error;
    });
  }
}

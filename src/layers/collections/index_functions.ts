/**
 * Notices a changed `by`, with which finds would miss records and a unique index would accept duplicates.
 *
 * The store does not know the function, so the registry lists digests of the source texts that fit the index.
 * Another text may be the same function after a new build, so all records are compared with the index before
 * that text is listed. The same text may call changed code, so `ready()` always compares a sample.
 *
 * Invariant: only a missing entry counts. Extra entries do no harm to finds, and imports and deletes in a
 * full store leave some under an unchanged function (rules.ts).
 */
import { storedValueOf } from '../../client/rich_codec.ts';
import { NO_OPTIONS } from '../../client/store_core.ts';
import { hasCode, KvError } from '../../foundation/errors.ts';
import type { StoredRecord } from '../../foundation/record.ts';
import { below } from '../../foundation/tuple_layout.ts';
import { CANNOT_WRITE, type CollectionContext, type Tx } from './context.ts';
import { storedEntriesOf } from './indexes.ts';
import { bytesOf, idAfter, type RecordId } from './keys.ts';
import { digestOfFunction, type LiveIndex } from './registry.ts';
import { ownerOf } from './rules.ts';

/** From each end of the records, and of the index. */
const KEYS_PER_END = 8;
/** Releases that run side by side must not push each other out of the list. */
const MAX_DIGESTS = 8;

type Ids = readonly (RecordId | undefined)[];

export class IndexFunctions {
  readonly #context: CollectionContext;
  /** For a program that cannot write the registry: the digests that each index had when it was verified. */
  readonly #verified = new Map<string, string>();
  /** A record that each index lacked when it was last compared. */
  readonly #misfits = new Map<string, RecordId>();

  constructor(context: CollectionContext) {
    this.#context = context;
  }

  /** Whether puts and finds must wait for `verify`. */
  isInDoubt(index: LiveIndex): boolean {
    return index.isReady && (this.#isNew(index) || this.#misfits.has(index.name));
  }

  #isNew({ name, digests, hasNewFunction }: LiveIndex): boolean {
    return hasNewFunction && this.#verified.get(name) !== String(digests);
  }

  /** @throws KvError INVALID_ARGUMENT if the index lacks an entry that this program's function gives */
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
    const idOf = ({ key }: StoredRecord) => idAfter(keys.records, key);
    await this.#compare(name, [this.#misfits.get(name), ...records.map(idOf), ...entries.map(ownerOf)]);
    const isNew = this.#isNew(index);
    // An index of an earlier release has no digest, and its writers must not stand still after the upgrade.
    if ((isNew && index.digests !== undefined) || this.#misfits.has(name))
      await context.walk(below(keys.records), (_, listed) => this.#compare(name, listed.map(idOf)));
    if (isNew) await this.#listFunction(name);
    this.#verified.set(name, String(index.digests));
    this.#misfits.delete(name);
  }

  async #endsOf(prefix: string, keysOnly: boolean): Promise<StoredRecord[]> {
    const page = (reverse: boolean) =>
      this.#context.list(below(prefix), KEYS_PER_END, NO_OPTIONS, reverse, keysOnly);
    const { records, more } = await page(false);
    return [...records, ...(more ? (await page(true)).records : [])];
  }

  async #compare(name: string, ids: Ids): Promise<undefined> {
    const context = this.#context;
    const lacking = (some: Ids) => context.transaction((tx) => this.#lacking(tx, name, some), NO_OPTIONS);
    const first = await lacking(ids);
    if (first.size === 0) return;
    // A record may have expired between the reads of it and of its entry.
    const [, id] = [...(await lacking([...first.values()]))].find(([version]) => first.has(version)) ?? [];
    if (id === undefined) return;
    this.#misfits.set(name, id);
    const collection = context.keys.name;
    throw new KvError(
      'INVALID_ARGUMENT',
      `the index ${name} of ${collection} lacks what by returns for the record ${id.json}: if by has changed, ` +
        'give the index a new name; otherwise run check({ repair: true })',
      { details: { reason: 'changedIndex', collection, index: name } },
    );
  }

  /** Returns the unmarked records that lack an entry, by their revision and id. */
  async #lacking(tx: Tx, name: string, ids: Ids): Promise<Map<string, RecordId>> {
    const context = this.#context;
    const found = new Map<string, RecordId>();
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
        found.set(`${record.modRevision} ${id.json}`, id);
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

/**
 * Writes the stored keys of collections through their rules, for tools that have neither a schema nor `by`.
 *
 * Records are written, and their entries follow. The source's other keys are copied only while the store has
 * no registry of that collection, so a whole collection arrives byte for byte. Otherwise they only tell what
 * a function gave for each record.
 *
 * A unique index with `by` takes each record's value from the source, which must hold the whole collection.
 * So the console and `kvorum put` cannot write to such a collection, and records that have exchanged such
 * values are refused until one is deleted. If a program creates the index during an import, the import must
 * run again. After an edit of the source, only the program's `check({ repair: true })` can compute the
 * entries of `by`.
 *
 * Invariant: a record that the rules refuse is not written, and is counted with its reason.
 */

import { edited, plainView } from '../../client/plain_view.ts';
import { storedValueOf } from '../../client/rich_codec.ts';
import { NO_OPTIONS, type StoreCore } from '../../client/store_core.ts';
import { nameOf } from '../../foundation/encoding/byte_views.ts';
import { below } from '../../foundation/encoding/tuple_layout.ts';
import { invalidArgument, KvError } from '../../foundation/errors.ts';
import { compareKeys, type StoredRecord } from '../../foundation/record.ts';
import { check } from './check.ts';
import { CollectionContext, evenIfFull, scanOf, type Tx } from './context.ts';
import { bytesOf, type CollectionKey, type CollectionKeys, type RecordId } from './keys.ts';
import { parseRegistry, type Registered } from './registered.ts';
import { type Indexes, isLive } from './registry.ts';
import { type Change, type Hint, ownerOf, type Plan, type Reads } from './rules.ts';

/** One key of the source. */
export interface Item extends Pick<Change, 'ttlMs' | 'keepsTtl' | 'lease' | 'onEntries'> {
  readonly place: CollectionKey;
  /** In its stored form. */
  readonly key: Uint8Array;
  /** Undefined deletes the key. */
  readonly value: Uint8Array | undefined;
  /**
   * What a person has written, unlike a copy, is refused if its wrapper contradicts its content. An `edit`
   * also keeps the types of the record that it replaces.
   */
  readonly written?: 'whole' | 'edit' | undefined;
  /** Sees the key's present version, and says whether to write. By default it is written. */
  readonly accepts?: ((old: StoredRecord | undefined) => boolean) | undefined;
}

/** A key that was not accepted has the `same` value or one that `differs`. A `derived` key is left out. */
export type Outcome = 'written' | 'same' | 'differs' | 'derived' | KvError;

const MAX_KEPT_REFUSALS = 10_000;
const PAGE_KEYS = 1_000;

const isRecord = ({ place }: Item): boolean => place.section === 'record';
const storedOf = (bytes: Uint8Array) => ({ bytes, value: storedValueOf({ value: bytes }) });
const keptOutcome = ({ value }: Item, old: StoredRecord | undefined): Outcome =>
  old !== undefined && value !== undefined && compareKeys(old.value, value) === 0 ? 'same' : 'differs';

/** One collection of the store, and what the source has said about it. */
class Target {
  readonly context: CollectionContext;
  source: readonly Registered[] = [];
  /** The revision of the registry, if it was copied after all entries and before all records. */
  copiedAt: number | undefined;
  hasLeftOutEntries = false;
  /** By index and id, for the indexes that need them. */
  readonly entries = new Map<string, Map<string, string[]>>();
  /** The indexes with entries that `entries` lacks. */
  readonly unnoted = new Set<string>();
  readonly marked = new Set<string>();

  constructor(core: StoreCore, keys: CollectionKeys) {
    this.context = new CollectionContext(core, keys);
  }

  noteEntry(index: string, key: string, entry: { readonly value: Uint8Array }): void {
    const id = ownerOf(entry)?.encoded;
    if (id === undefined) return;
    const byId = this.entries.get(index) ?? new Map<string, string[]>();
    this.entries.set(index, byId.set(id, [...(byId.get(id) ?? []), key]));
  }

  hintOf(id: RecordId, name: string): Hint | undefined {
    const { remembered } = this.context.registry;
    const [there, here] = [this.source, remembered!.indexes.all].map((all) =>
      all.find((one) => one.name === name),
    );
    if (there?.state !== 'ready' || !there.computed || there.unique !== here!.unique) return undefined;
    const keys = this.entries.get(name)?.get(id.encoded) ?? [];
    return {
      entries: this.entries.has(name) ? new Map(keys.map((key) => [key, there.unique])) : undefined,
      isCopied: remembered!.modRevision === this.copiedAt,
      isMarked: this.marked.has(this.context.keys.key('pending', name) + id.encoded),
    };
  }
}

export class Loader {
  /** The first of the refused records. */
  refusals: { readonly item: Item; readonly error: KvError }[] = [];
  refused = 0;
  /** How many edited records have a part that lost its type, and the first such loss. */
  readonly typeLosses = { records: 0, first: '' };
  /** The revision of the last write. */
  revision = 0;
  readonly revisions = new Set<number>();
  readonly #core: StoreCore;
  readonly #isDryRun: boolean;
  readonly #targets = new Map<string, Target>();
  /** By key, the refused records that no later one has replaced. */
  readonly #retriable = new Map<string, Set<Item>>();

  constructor(core: StoreCore, isDryRun = false) {
    this.#core = core;
    this.#isDryRun = isDryRun;
  }

  /**
   * Writes keys in the order of the source.
   * @throws KvError if a transaction fails. Earlier ones remain.
   */
  async load(items: readonly Item[]): Promise<Outcome[]> {
    const keys = items.map(({ key }) => nameOf(key));
    const outcomes = await this.#core.order.run({ keys }, NO_OPTIONS, () => this.#write(items));
    for (const [at, outcome] of outcomes.entries()) {
      const [item, key] = [items[at]!, keys[at]!];
      if (outcome === 'written') this.#retriable.delete(key);
      if (!(outcome instanceof KvError) || this.refused++ >= MAX_KEPT_REFUSALS) continue;
      this.refusals.push({ item, error: outcome });
      this.#retriable.set(key, (this.#retriable.get(key) ?? new Set()).add(item));
    }
    return outcomes;
  }

  async #write(items: readonly Item[]): Promise<Outcome[]> {
    const outcomes: Outcome[] = [];
    while (outcomes.length < items.length) {
      const { keys } = items[outcomes.length]!.place;
      const target = this.#targets.getOrInsertComputed(keys.prefix, () => new Target(this.#core, keys));
      await evenIfFull((isFull) =>
        target.context.inBatches(
          async (tx, size) => {
            const batch = batchOf(items, outcomes.length, size);
            const withoutMarks = isFull && batch.every(({ value }) => value === undefined);
            const finish = await (isRecord(batch[0]!)
              ? this.#records(target, tx, batch, withoutMarks)
              : this.#others(target, tx, batch));
            const done = (): void => {
              this.revision = tx.revision || this.revision;
              const more = finish(tx.revision);
              if (more.includes('written') && !this.#isDryRun) this.revisions.add(tx.revision);
              outcomes.push(...more);
            };
            return { more: items[outcomes.length + batch.length]?.place.keys.prefix === keys.prefix, done };
          },
          NO_OPTIONS,
          { most: items.length - outcomes.length },
        ),
      );
    }
    return outcomes;
  }

  /**
   * Repairs the indexes, because this run or an interrupted one may have copied the entries of edited
   * records. Then tries the refused records again, because later ones may have given up their values. Returns
   * those written.
   */
  async finish(): Promise<Item[]> {
    for (const { context, source } of this.#targets.values())
      if (source.length > 0 && !this.#isDryRun) await check(context, true, NO_OPTIONS);
    const written: Item[] = [];
    for (let before = -1; written.length > before && this.refusals.length > 0;) {
      before = written.length;
      // A second try must not overwrite a later record with the same id.
      const items = this.refusals
        .map(({ item }) => item)
        .filter((item) => this.#retriable.get(nameOf(item.key))?.has(item));
      const retried = new Set(items);
      const beyond = this.refused - this.refusals.length;
      this.refusals = this.refusals.filter(({ item }) => !retried.has(item));
      this.refused = this.refusals.length;
      const outcomes = await this.load(items);
      this.refused += beyond;
      for (const [at, item] of items.entries()) if (outcomes[at] === 'written') written.push(item);
    }
    return written;
  }

  async #records(
    target: Target,
    tx: Tx,
    items: readonly Item[],
    withoutMarks: boolean,
  ): Promise<() => Outcome[]> {
    const { context } = target;
    const changes = items.map(({ place, value: bytes, ttlMs, keepsTtl, lease, onEntries }): Change => {
      const { id } = place as { readonly id: RecordId };
      return {
        id,
        stored: bytes && storedOf(bytes),
        ttlMs,
        keepsTtl,
        lease,
        withoutMarks,
        onEntries,
        hintOf: (name) => target.hintOf(id, name),
      };
    });
    const lossOf: (string | undefined)[] = [];
    const outcomes = await context.plan(tx, (plan, reads) => {
      const indexes = indexesOf(context, reads);
      const results = items.map((item, at): Outcome => {
        const old = item.accepts && reads.read(nameOf(item.key));
        if (item.accepts?.(old) === false) return keptOutcome(item, old);
        const { id } = changes[at]!;
        if (item.value === undefined) return 'written';
        try {
          const before = item.written === 'edit' ? reads.read(nameOf(item.key))?.value : undefined;
          const isChecked =
            !item.written || (before === undefined && changes[at]!.stored?.value !== undefined);
          const edit = isChecked ? undefined : edited(before, item.value);
          const bytes = edit?.bytes ?? item.value;
          lossOf[at] = edit?.losses[0] && `in the record ${id.json}, ${edit.losses[0]}`;
          if (bytes !== changes[at]!.stored?.bytes)
            changes[at] = { ...changes[at]!, stored: storedOf(bytes) };
        } catch (error) {
          if (!(error instanceof KvError)) throw error;
          return invalidArgument(
            `cannot write the record ${id.json} of ${context.keys.name}: ${error.message}`,
          );
        }
        if (indexes.live.length === 0 || changes[at]!.stored?.value !== undefined) return 'written';
        // The copy of a damaged record stays repairable. It has no entries, and `check` reports it.
        if (plainView(item.value).damage !== undefined) return 'written';
        return invalidArgument(
          `the record ${id.json} of ${context.keys.name} is not JSON, which its indexes need`,
        );
      });
      // A refused record may have left writes behind, so the others are planned again.
      for (let isClean = false; !isClean;) {
        isClean = true;
        plan.reset();
        const tried = <T>(at: number, step: () => T): T | undefined => {
          try {
            return results[at] === 'written' ? step() : undefined;
          } catch (error) {
            if (!(error instanceof KvError)) throw error;
            [results[at], isClean] = [error, false];
            return undefined;
          }
        };
        const steps = changes.map((change, at) => tried(at, () => plan.change(indexes, change)));
        for (const [at, step] of steps.entries()) if (step) tried(at, step);
      }
      if (this.#isDryRun) plan.reset();
      return results;
    });
    return () => {
      for (const [at, loss] of lossOf.entries())
        if (loss && outcomes[at] === 'written' && this.typeLosses.records++ === 0)
          this.typeLosses.first = loss;
      return outcomes;
    };
  }

  async #others(target: Target, tx: Tx, items: readonly Item[]): Promise<(revision: number) => Outcome[]> {
    const { context } = target;
    const registry = await tx.read(bytesOf(context.keys.registry));
    const isRegistered = registry !== undefined && parseRegistry(registry.value) !== undefined;
    const indexes = context.registry.indexesOf(isRegistered ? registry : undefined);
    const [first] = items;
    const source =
      first!.place.section === 'indexes' && first!.value ? parseRegistry(first!.value) : undefined;
    const { records } =
      source && !isRegistered
        ? await tx.scan(scanOf(below(context.keys.records), 1, true), NO_OPTIONS)
        : { records: [] };
    if (source !== undefined)
      await this.#noteRegistry(target, source, isRegistered ? indexes.all : undefined);
    const outcomes = await context.plan(tx, (plan, reads) => {
      const results = items.map((item): Outcome => {
        const key = nameOf(item.key);
        const old = reads.read(key);
        const isAccepted = item.accepts?.(old) !== false;
        if (isRegistered) {
          if (keptOutcome(item, old) === 'same') return 'same';
          if (isAccepted) restoreEntry(plan, indexes, item);
          return 'derived';
        }
        if (!isAccepted) return keptOutcome(item, old);
        if (item.value === undefined) plan.delete(key);
        else if (source === undefined || records.length === 0)
          plan.put(key, item.value, { ttlMs: item.ttlMs ?? 0, lease: item.lease ?? 0n });
        else {
          // Records that came without it have no entries yet.
          plan.putJson(
            key,
            source.map((one) => (isLive(one) ? { ...one, state: 'filling' } : one)),
          );
          for (const { name } of source.filter(isLive))
            plan.putJson(context.keys.key('backfill', name), null);
        }
        return 'written';
      });
      if (this.#isDryRun) plan.reset();
      return results;
    });
    return (revision) => {
      for (const [at, { place, key, value }] of items.entries()) {
        if (place.section === 'pending' && value !== undefined) target.marked.add(nameOf(key));
        if (place.section !== 'index' || value === undefined) continue;
        target.hasLeftOutEntries ||= isRegistered || outcomes[at] === 'differs';
        const index = indexes.live.find(({ name }) => name === place.index);
        if ((index?.unique || index?.needsEntries) && index.computable === undefined)
          target.noteEntry(place.index, nameOf(key), { value });
        else target.unnoted.add(place.index);
      }
      if (source !== undefined && !isRegistered && records.length === 0 && !target.hasLeftOutEntries)
        target.copiedAt = revision;
      return outcomes;
    };
  }

  /**
   * The source's entries come before its registry, so all are known now. Those that were copied are read
   * back, unless a program has made a registry `here` since, whose build removes them.
   */
  async #noteRegistry(
    target: Target,
    source: readonly Registered[],
    here: readonly Registered[] | undefined,
  ): Promise<void> {
    const { core, keys } = target.context;
    target.source = source;
    for (const { name, computed, unique, marks } of here ?? source) {
      if (!computed || (!unique && marks)) continue;
      if (here !== undefined && target.unnoted.has(name)) {
        target.entries.delete(name);
        continue;
      }
      if (!target.entries.has(name)) target.entries.set(name, new Map());
      let range = below(keys.key('index', name));
      for (let more = target.unnoted.has(name); more;) {
        const page = await core.channel.scan(scanOf(range, PAGE_KEYS, false), NO_OPTIONS);
        for (const entry of page.records) target.noteEntry(name, nameOf(entry.key), entry);
        more = page.more;
        if (more) range = { start: `${nameOf(page.records.at(-1)!.key)}\0`, end: range.end };
      }
    }
  }
}

/** A key of that name which no collection has written is just a key. */
function indexesOf(context: CollectionContext, reads: Reads): Indexes {
  const stored = reads.read(context.keys.registry);
  return stored && !parseRegistry(stored.value)
    ? context.registry.indexesOf(undefined)
    : context.indexesIn(reads);
}

/** The store lacks an entry of the source. If its record is there, that may need it. */
function restoreEntry(plan: Plan, { live }: Indexes, { place, value }: Item): void {
  const index =
    place.section === 'index' ? live.find(({ name, isReady }) => isReady && name === place.index) : undefined;
  const id = value && ownerOf({ value });
  try {
    if (index !== undefined && id !== undefined) plan.reindex(index, id);
  } catch (error) {
    // The record was a duplicate or invalid before, and `check` reports it.
    if (!(error instanceof KvError)) throw error;
  }
}

/** Takes distinct keys of one collection: its registry, records, or others. */
function batchOf(items: readonly Item[], from: number, size: number): Item[] {
  const first = items[from]!;
  const kindOf = ({ place }: Item): string =>
    place.section === 'record' || place.section === 'indexes' ? place.section : '';
  const batch = new Map<string, Item>();
  for (const item of items.slice(from, from + size)) {
    const name = nameOf(item.key);
    if (
      item.place.keys.prefix !== first.place.keys.prefix ||
      kindOf(item) !== kindOf(first) ||
      batch.has(name)
    )
      break;
    batch.set(name, item);
  }
  return [...batch.values()];
}

/**
 * Writes or deletes one key of a collection, as a person does.
 * @throws KvError if the rules refuse it, or if the collection derives the key from its records
 */
export async function writeOne(
  core: StoreCore,
  item: Item,
): Promise<{
  readonly revision: number;
  readonly old: StoredRecord | undefined;
  readonly isAccepted: boolean;
}> {
  const { place } = item;
  if (!isRecord(item)) {
    const registry = await new CollectionContext(core, place.keys).value(place.keys.registry, NO_OPTIONS);
    if (registry !== undefined && parseRegistry(registry) !== undefined) throw derivedKeys(place.keys);
  }
  let old: StoredRecord | undefined;
  const accepts = (present: StoredRecord | undefined): boolean => {
    old = present;
    return item.accepts?.(present) !== false;
  };
  const loader = new Loader(core);
  const [outcome] = await loader.load([{ written: 'whole', ...item, accepts }]);
  if (outcome instanceof KvError) throw outcome;
  if (outcome === 'derived') throw derivedKeys(place.keys);
  return { revision: loader.revision || core.seen.highest, old, isAccepted: outcome === 'written' };
}

export const derivedKeys = ({ name }: CollectionKeys): KvError =>
  invalidArgument(
    `the collection ${name} derives its index keys from its records: change a record, drop the index, or repair it with "kvorum collection check --repair"`,
  );

/**
 * Compares the keys under a prefix of a running cluster with their state at a restore point, and restores
 * them. Acts as an ordinary client, using transactions and the user's permissions.
 *
 * Missing keys are restored. Changed and added keys are left alone unless `mode` says otherwise, because
 * those writes may be intentional.
 *
 * A key's TTL and lease are part of its state. A version whose TTL or lease has ended since is not restored,
 * because a lock without its lease would be held forever.
 *
 * Invariants:
 * - A key is written only if it is unchanged since the comparison. Concurrent writes are preserved and
 *   counted.
 * - Keys outside the prefix are not touched.
 * - Running an interrupted restore again completes it.
 * - The keys of a job are written together, so a worker never sees a part of it.
 * - A log gets its alarms back with its other keys, and no entry that its head counts as ended.
 * - The keys of a collection go through its rules, which may refuse a record.
 * - Both sides are streamed in key order, one page at a time. Only the keys being compared are retained, and
 *   those of a queue's jobs until their payloads come.
 */

import { internalsOf } from '../client/internals.ts';
import { isContenderKey } from '../client/requests/contender_keys.ts';
import { storedPrefixOf } from '../client/requests/key_range.ts';
import type { AnyKey, KeyEntry, Store, TxnOperation } from '../client/types/store_types.ts';
import { KvError } from '../foundation/errors.ts';
import type { Clock } from '../foundation/ports.ts';
import { compareKeys } from '../foundation/record.ts';
import { computedTtl } from '../foundation/wording/mistaken_timestamp.ts';
import { jobKeyOf, STATE_SECTIONS } from '../layer_rules/queue/job_of_key.ts';
import { collectionKeyOf } from '../layers/collections/keys.ts';
import { type Item, Loader } from '../layers/collections/loader.ts';
import { CopyGuard, isConsumerLock } from './copy_guard.ts';
import type { ChangeKind, KeyChange, PastEntry } from './key_change.ts';
import { LogChanges } from './log_changes.ts';

const MAX_OPERATIONS = 100;
const MAX_BYTES = 512 * 1024;
const MAX_EXAMPLE_KEYS = 5;

export interface PrefixRestoreOptions {
  readonly store: Store;
  /** Must show the store time, which expiry times refer to. */
  readonly clock: Pick<Clock, 'wallMs'>;
  readonly prefix: AnyKey;
  /** Yields the keys under the prefix at the restore point, in order. Called once per pass. */
  readonly past: () => AsyncIterable<PastEntry>;
  readonly mode: RestoreMode;
}

export interface PrefixDifference {
  readonly counts: Readonly<Record<ChangeKind, number>>;
  /** The first few keys of each kind. */
  readonly examples: Readonly<Record<ChangeKind, readonly Uint8Array[]>>;
}

interface PrefixRestoreResult extends Partial<Pick<Loader, 'refused' | 'refusals'>> {
  readonly restored: number;
  readonly deleted: number;
  /** The number of keys left alone because another client wrote them during the restore. */
  readonly skipped: number;
  /** The revision of the last write, or 0 if nothing was written. */
  readonly revision: number;
}

/** Summarizes the changes since the restore point without writing anything. */
export async function prefixDifference(options: PrefixRestoreOptions): Promise<PrefixDifference> {
  const counts = { missing: 0, changed: 0, added: 0, ended: 0, outlived: 0, contender: 0, same: 0 };
  const examples: Record<ChangeKind, Uint8Array[]> = {
    missing: [],
    changed: [],
    added: [],
    ended: [],
    outlived: [],
    contender: [],
    same: [],
  };
  for await (const unit of unitsOf(findChanges(options))) {
    for (const { kind, key } of unit) {
      counts[kind]++;
      if (examples[kind].length < MAX_EXAMPLE_KEYS) examples[kind].push(key);
    }
  }
  return { counts, examples };
}

/**
 * Reverts the changes that `mode` selects.
 * @throws KvError if a write fails. Earlier writes remain, and the next call restores the rest.
 */
export async function restorePrefix(
  options: PrefixRestoreOptions,
  onProgress: (done: number) => void = () => undefined,
): Promise<PrefixRestoreResult> {
  const writer = new ChangeWriter(options);
  for await (const unit of unitsOf(findChanges(options))) {
    const item = itemOf(unit[0]!, options);
    if (item !== undefined) await writer.addItem(item);
    else if (unit.some(({ kind }) => shouldRevert(kind, options.mode))) await writer.add(unit);
    else continue;
    onProgress(writer.result.restored + writer.result.deleted);
  }
  return writer.finish();
}

/** A key of a collection. The rules also need the index keys that are not reverted. */
function itemOf(change: KeyChange, { store, mode, clock }: PrefixRestoreOptions): ItemToUndo | undefined {
  const { kind, past, present } = change;
  const key = storedPrefixOf(change.key, internalsOf(store).limits);
  const place = collectionKeyOf(key);
  const isUndone = shouldRevert(kind, mode);
  if (place === undefined || (!isUndone && (place.section === 'record' || past === undefined)))
    return undefined;
  const accepts: Item['accepts'] = (old) => isUndone && old?.modRevision === present?.modRevision;
  const operation = undoOperation(change, clock.wallMs());
  const undo =
    operation.type === 'put'
      ? { value: past!.value, ttlMs: operation.ttlMs, lease: past!.lease }
      : { value: undefined };
  return { place, key, accepts, isUndone, ...undo };
}

interface ItemToUndo extends Item {
  readonly isUndone: boolean;
}

function findChanges({
  store,
  clock,
  prefix,
  past,
  mode,
}: PrefixRestoreOptions): AsyncGenerator<KeyChange, void, undefined> {
  const leases = new Map<bigint, boolean>();
  const guard = new CopyGuard(store);
  const logs = new LogChanges(store, (kind) => shouldRevert(kind, mode));
  return changesOf({
    async checked(found) {
      const change = await logs.corrected(found);
      if (change.past && shouldRevert(change.kind, mode)) await guard.check([change.past]);
      return change;
    },
    past: past(),
    present: store.scan({ prefix }),
    nowMs: () => clock.wallMs(),
    hasLease: async (id) => {
      let exists = leases.get(id);
      if (exists === undefined) {
        exists = (await store.leases.timeToLive(id)) !== undefined;
        // Bound the cache. Keys usually share a few leases, and otherwise some are simply looked up again.
        if (leases.size >= MAX_CACHED_LEASES) leases.clear();
        leases.set(id, exists);
      }
      return exists;
    },
  });
}

const MAX_CACHED_LEASES = 10_000;

/** One key, or the keys of one job. */
type Unit = readonly KeyChange[];

async function* unitsOf(changes: AsyncIterable<KeyChange>): AsyncGenerator<Unit, void, undefined> {
  const held = new Map<string, { readonly change: KeyChange; readonly section: string }[]>();
  for await (const change of changes) {
    const { job, section = '' } = jobKeyOf(change.key, (change.past ?? change.present)!.value) ?? {};
    if (job === undefined) yield [change];
    else if (section !== 'value') held.set(job, [...(held.get(job) ?? []), { change, section }]);
    else {
      const keys = held.get(job) ?? [];
      held.delete(job);
      const states = keys.filter(({ section }) => STATE_SECTIONS.includes(section));
      // A job that has moved on is changed as a whole. Restoring its old key beside the new would double it.
      const isInBoth =
        states.some(({ change }) => change.past) && states.some(({ change }) => change.present);
      const asChanged = (one: KeyChange): KeyChange =>
        isInBoth && (one.kind === 'missing' || one.kind === 'added') ? { ...one, kind: 'changed' } : one;
      yield [...keys.map(({ change }) => asChanged(change)), change];
    }
  }
  for (const keys of held.values()) yield keys.map(({ change }) => change);
}

class ChangeWriter {
  readonly #options: PrefixRestoreOptions;
  readonly #loader: Loader;
  #items: ItemToUndo[] = [];
  #pending: Unit[] = [];
  #bytes = 0;
  #operations = 0;
  #result = { restored: 0, deleted: 0, skipped: 0, revision: 0 };

  constructor(options: PrefixRestoreOptions) {
    this.#options = options;
    this.#loader = new Loader(internalsOf(options.store).core);
  }

  get result(): PrefixRestoreResult {
    return this.#result;
  }

  async add(unit: Unit): Promise<void> {
    let bytes = 0;
    // The comparison reads the present value.
    for (const { key, past, present } of unit)
      bytes += key.length + (past?.value.length ?? 0) + (present?.value.length ?? 0);
    if (this.#operations + unit.length > MAX_OPERATIONS || this.#bytes + bytes > MAX_BYTES)
      await this.flush();
    this.#pending.push(unit);
    this.#bytes += bytes;
    this.#operations += unit.length;
  }

  async addItem(item: ItemToUndo): Promise<void> {
    this.#bytes += item.key.length + (item.value?.length ?? 0);
    if (this.#items.push(item) >= MAX_OPERATIONS || this.#bytes > MAX_BYTES) await this.flush();
  }

  async finish(): Promise<PrefixRestoreResult> {
    await this.flush();
    for (const item of await this.#loader.finish()) this.#count(item);
    const { refused, refusals } = this.#loader;
    return refused === 0 ? this.#result : { ...this.#result, refused, refusals };
  }

  #count({ value }: Item): void {
    this.#result[value === undefined ? 'deleted' : 'restored']++;
    this.#result.revision = Math.max(this.#result.revision, this.#loader.revision);
  }

  async #load(items: readonly ItemToUndo[]): Promise<void> {
    const outcomes = await this.#loader.load(items).catch(async (error: unknown) => {
      if (!(error instanceof KvError && error.code === 'LEASE_NOT_FOUND')) throw error;
      if (items.length === 1) return ['differs'];
      for (const item of items) await this.#load([item]);
      return [];
    });
    for (const [at, outcome] of outcomes.entries()) {
      if (outcome === 'written') this.#count(items[at]!);
      else if (outcome === 'differs' && items[at]!.isUndone) this.#result.skipped++;
    }
  }

  async flush(): Promise<void> {
    await this.#load(this.#items.splice(0));
    const units = this.#pending;
    this.#pending = [];
    this.#bytes = 0;
    this.#operations = 0;
    if (units.length === 0 || (await this.#write(units.flat()))) return;
    // A key in the batch changed concurrently. Retry each unit separately.
    for (const unit of units)
      if (!(await this.#write(unit))) this.#result.skipped += this.#undosOf(unit).length;
  }

  #undosOf(changes: Unit): KeyChange[] {
    return changes.filter(({ kind }) => shouldRevert(kind, this.#options.mode));
  }

  /** Returns false and writes nothing if a key has changed or a lease has ended. */
  async #write(changes: Unit): Promise<boolean> {
    const nowMs = this.#options.clock.wallMs();
    const undos = this.#undosOf(changes);
    const request = {
      compare: changes.map(({ key, present }) => ({ key, modRevision: present?.modRevision ?? 0 })),
      then: undos.map((change) => undoOperation(change, nowMs)),
    };
    const response = await this.#options.store.txn(request, { raw: true }).catch((error: unknown) => {
      if (error instanceof KvError && error.code === 'LEASE_NOT_FOUND') return undefined;
      throw error;
    });
    if (response?.succeeded !== true) return false;
    const deleted = undos.filter(isDeletion).length;
    this.#result = {
      ...this.#result,
      restored: this.#result.restored + undos.length - deleted,
      deleted: this.#result.deleted + deleted,
      revision: response.revision,
    };
    return true;
  }
}

const isDeletion = ({ kind, past }: KeyChange): boolean => past === undefined || kind === 'outlived';

function undoOperation(change: KeyChange, nowMs: number): TxnOperation {
  const { key, past } = change;
  if (past === undefined || isDeletion(change)) return { type: 'delete', key };
  const { value, lease, expiresAtMs } = past;
  const ttlMs = expiresAtMs === undefined ? undefined : Math.max(1, expiresAtMs - nowMs);
  return { type: 'put', key, value, lease, ...computedTtl(ttlMs) };
}

/** A restored TTL ends later than the original by the latency of its write. */
const EXPIRY_TOLERANCE_MS = 1_000;

/**
 * Which changes a restore reverts:
 * - `missing`: restores only deleted keys.
 * - `replace`: also resets changed keys to their old value, TTL and lease.
 * - `exact`: also deletes keys that would not exist without the writes since the restore point.
 */
export type RestoreMode = 'missing' | 'replace' | 'exact';

interface ChangesOptions {
  readonly past: AsyncIterable<PastEntry>;
  readonly present: AsyncIterable<KeyEntry>;
  /** Returns the store time, which expiry times refer to. */
  readonly nowMs: () => number;
  /** Returns whether a lease still exists. */
  readonly hasLease: (id: bigint) => Promise<boolean>;
  /** Applies the rules of logs, and rejects if the store cannot take the change back. */
  readonly checked: (change: KeyChange) => Promise<KeyChange>;
}

async function* changesOf(options: ChangesOptions): AsyncGenerator<KeyChange, void, undefined> {
  const past = options.past[Symbol.asyncIterator]();
  const present = options.present[Symbol.asyncIterator]();
  try {
    let [then, now] = [await past.next(), await present.next()];
    while (then.done !== true || now.done !== true) {
      const order =
        then.done === true ? 1 : now.done === true ? -1 : compareKeys(then.value.key, now.value.key);
      const before = order <= 0 && then.done !== true ? then.value : undefined;
      const after = order >= 0 && now.done !== true ? now.value : undefined;
      yield await options.checked(await changeOf(options, before, after));
      if (before !== undefined) then = await past.next();
      if (after !== undefined) now = await present.next();
    }
  } finally {
    await past.return?.();
    await present.return?.();
  }
}

async function changeOf(
  options: ChangesOptions,
  past: PastEntry | undefined,
  present: KeyEntry | undefined,
): Promise<KeyChange> {
  const key = (past ?? present)!.key;
  if (isContenderKey(key, past?.lease) || isContenderKey(key, present?.lease) || isConsumerLock(key))
    return { kind: 'contender', key, past, present };
  if (past === undefined) return { kind: 'added', key, past, present };
  if (present === undefined)
    return { kind: (await hasExpired(options, past)) ? 'ended' : 'missing', key, past, present };
  if (isSame(past, present)) return { kind: 'same', key, past, present };
  return { kind: (await hasExpired(options, past)) ? 'outlived' : 'changed', key, past, present };
}

function isSame(past: PastEntry, present: KeyEntry): boolean {
  return (
    past.lease === present.lease &&
    Math.abs((past.expiresAtMs ?? 0) - (present.expiresAtMs ?? 0)) <= EXPIRY_TOLERANCE_MS &&
    Buffer.compare(past.value, present.value) === 0
  );
}

async function hasExpired({ nowMs, hasLease }: ChangesOptions, past: PastEntry): Promise<boolean> {
  if (past.expiresAtMs !== undefined && past.expiresAtMs <= nowMs()) return true;
  return past.lease !== undefined && !(await hasLease(past.lease));
}

/** Returns whether `mode` reverts this kind of change. */
function shouldRevert(kind: ChangeKind, mode: RestoreMode): boolean {
  if (kind === 'missing') return true;
  if (kind === 'changed') return mode !== 'missing';
  return (kind === 'added' || kind === 'outlived') && mode === 'exact';
}

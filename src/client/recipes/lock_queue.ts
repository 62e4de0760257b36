/**
 * The wait queue behind locks and elections, compatible with etcd's `concurrency` package. Each contender
 * puts a leased key `NAME/LEASE` (lease id in hexadecimal), and the key with the lowest create revision is
 * the holder. etcd clients and these recipes share the same queue.
 *
 * Invariants:
 * - Other keys below `NAME/`, such as data or the entries of `NAME/OTHER`, neither hold nor wait, and are
 *   never changed.
 * - A waiter watches only its predecessor's key, so a release wakes exactly one waiter.
 * - Removing an entry compares its create revision, so a later entry under the same key is never deleted.
 * - The create revision is the fencing token, since it increases with every holder.
 */

import { unpooled } from '../../foundation/encoding/byte_views.ts';
import { hasCode, KvError } from '../../foundation/errors.ts';
import { compareKeys, keyAfter, type StoredRecord } from '../../foundation/record.ts';
import type { Compare, Operation, TxnBody, TxnResult } from '../../kv/model/command.ts';
import { storedKey, userKey } from '../../kv/model/keyspace.ts';
import { plainPut } from '../../kv/model/steps.ts';
import { PLAIN_SELECTION } from '../../wire/commands/selection_codec.ts';
import type { RangeRequest, RangeResponse, WatchBatch, WatchRequest } from '../../wire/messages/messages.ts';
import { namesLease, OWN_PREFIX, SLASH } from '../requests/contender_keys.ts';
import { keyText } from '../requests/key_range.ts';

const NO_BYTES = new Uint8Array(0);
const PAGE_KEYS = 1_000;

/** A contender's key. */
export interface QueueEntry {
  /** The stored key, including its key space prefix. */
  readonly key: Uint8Array;
  readonly createRevision: number;
  readonly lease: bigint;
}

/** The key range that holds the queue of one lock or election. */
export interface LockQueue {
  /** Stored keys: [start, end). */
  readonly start: Uint8Array;
  readonly end: Uint8Array;
}

interface Enqueued {
  readonly place: QueueEntry;
  readonly before: Uint8Array | undefined;
}

interface EntryRead {
  readonly record: StoredRecord | undefined;
  /** The revision that was read. */
  readonly revision: number;
}

/** @param name The user key, without the key space prefix byte. */
export function queueOf(name: Uint8Array): LockQueue {
  const start = Uint8Array.from(Buffer.concat([storedKey(name), Uint8Array.of(SLASH)]));
  const end = Uint8Array.from(start);
  end[end.length - 1] = SLASH + 1;
  return { start, end };
}

/** Returns the queue key for a lease. The lease id is in signed hexadecimal, as etcd clients write it. */
export function queueEntryKey({ start }: LockQueue, lease: bigint): Uint8Array {
  return unpooled(Buffer.concat([start, Buffer.from(lease.toString(16))]));
}

/** Returns whether the key names its own lease. Clients of etcd spell the id in several ways. */
function isQueueEntry({ start }: LockQueue, { key, lease }: StoredRecord): boolean {
  return namesLease(key.subarray(start.length), lease);
}

/**
 * Refuses a name that is a key, because the queue's entries would appear in every list of its neighbours.
 * @throws KvError INVALID_ARGUMENT, or any store error
 */
export async function refuseKeyAsName(store: RecipeStore, { start }: LockQueue): Promise<void> {
  const name = start.subarray(0, -1);
  try {
    if ((await store.range({ ...rangeRequest(name, undefined), keysOnly: true })).records.length === 0)
      return;
  } catch (error) {
    // A lock needs rights only below its name.
    if (hasCode(error, 'PERMISSION_DENIED')) return;
    throw error;
  }
  throw new KvError(
    'INVALID_ARGUMENT',
    `${keyText(name)} is a key, and cannot name a lock or election: ${OWN_PREFIX}`,
  );
}

/**
 * Appends the lease's key to the queue. A lease that is already queued keeps its position.
 * @returns the queue entry, and its existing value if it was already queued
 * @throws KvError LEASE_NOT_FOUND, or INVALID_ARGUMENT if a plain key has the entry's name
 */
export async function enqueue(
  store: RecipeStore,
  queue: LockQueue,
  lease: bigint,
  value: Uint8Array,
): Promise<Enqueued> {
  const key = queueEntryKey(queue, lease);
  const { succeeded, revision, results } = await store.txn({
    compares: [createRevisionEquals(key, 0)],
    success: [plainPut(key, value, 0, lease)],
    failure: [getOperation(key)],
  });
  if (succeeded) return { place: { key, createRevision: revision, lease }, before: undefined };
  const [got] = results;
  const record = got?.type === 'range' ? got.records[0] : undefined;
  if (record === undefined) throw new KvError('PROTOCOL', 'the response lacks the record of an existing key');
  if (record.lease !== lease) {
    const name = Buffer.from(userKey(key)).toString();
    const message = `key ${JSON.stringify(name)} exists and is not attached to this lease: use another lease or name`;
    throw new KvError('INVALID_ARGUMENT', message, { details: { key: name } });
  }
  return { place: { key, createRevision: record.createRevision, lease }, before: record.value };
}

/**
 * Like `enqueue`, for a contender that will not wait. It stays out of the queue of a held lock, where its
 * entry would make the lock look held to other tries after the release.
 * @returns undefined if the lock is held and the lease is not queued
 */
async function enqueueIfFree(
  store: RecipeStore,
  queue: LockQueue,
  lease: bigint,
  value: Uint8Array,
): Promise<Enqueued | undefined> {
  const key = queueEntryKey(queue, lease);
  try {
    const { succeeded, revision, results } = await store.txn({
      compares: [{ ...createRevisionEquals(queue.start, 0), end: queue.end }],
      success: [plainPut(key, value, 0, lease)],
      failure: [getOperation(key), getOperation(queue.start, queue.end)],
    });
    if (succeeded) return { place: { key, createRevision: revision, lease }, before: undefined };
    const [own, first] = results.map((got) => (got.type === 'range' ? got.records[0] : undefined));
    if (own === undefined) {
      if (first !== undefined && isQueueEntry(queue, first)) return undefined;
      // Other keys below the name may hide an entry.
      if ((await readQueueHead(store, queue)).record !== undefined) return undefined;
    }
  } catch (error) {
    // The deleted entries of a busy lock can exceed a write's read budget. `enqueue` reads only one key.
    if (!hasCode(error, 'REQUEST_TOO_LARGE')) throw error;
  }
  return enqueue(store, queue, lease, value);
}

/**
 * Waits until the entry is first in the queue.
 * @returns a revision at which the entry existed
 * @throws KvError LEASE_EXPIRED if the entry was deleted in the meantime, or the signal's abort reason
 */
async function waitUntilFirst(
  store: RecipeStore,
  queue: LockQueue,
  place: QueueEntry,
  signal: AbortSignal,
): Promise<number> {
  for (let waited = false; ;) {
    checkSignal(signal);
    try {
      const { record: predecessor, revision } = await readFirstEntry(store, queue, {
        keysOnly: true,
        sortOrder: 'descend',
        maxCreateRevision: place.createRevision - 1,
      });
      if (predecessor === undefined) {
        if (!waited) return place.createRevision;
        // The lease may have expired during the wait, so check that the entry still exists.
        return await checkStillQueued(store, place);
      }
      waited = true;
      await waitForDeletion(store, predecessor, revision + 1, signal);
    } catch (error) {
      checkSignal(signal);
      if (error instanceof KvError && error.code === 'LEASE_EXPIRED') throw error;
      // After a failed wait the state of the queue is unknown, so read it again.
      waited = true;
      if (!(error instanceof KvError && error.code === 'COMPACTED'))
        await store.waitBeforeRetry(error, signal);
    }
  }
}

/**
 * Resolves when the entry is deleted, recreated or detached from its lease. It must have existed at
 * `fromRevision - 1`.
 * @throws KvError from the store, or the signal's abort reason
 */
export async function waitForDeletion(
  store: RecipeStore,
  place: QueueEntry,
  fromRevision: number,
  signal: AbortSignal,
): Promise<void> {
  const { key } = place;
  for (let from = fromRevision; ;) {
    try {
      const request = { start: key, end: keyAfter(key), fromRevision: from, prevKv: false };
      for await (const { events } of store.watch(request, signal)) {
        if (events.some(({ record }) => !isRecordOf(place, record))) return;
      }
    } catch (error) {
      if (!(error instanceof KvError && error.code === 'COMPACTED')) throw error;
    }
    // The watch ended without a delete event: it was aborted, or its revision was compacted.
    checkSignal(signal);
    const { records, revision } = await store.range(rangeRequest(key, undefined));
    if (!isRecordOf(place, records[0])) return;
    from = revision + 1;
  }
}

/**
 * Checks that the entry still exists and returns the revision of that read.
 * @throws KvError LEASE_EXPIRED if the key was deleted or recreated
 */
async function checkStillQueued(store: RecipeStore, place: QueueEntry): Promise<number> {
  const { records, revision } = await store.range(rangeRequest(place.key, undefined));
  if (!isRecordOf(place, records[0])) throw entryLostError();
  return revision;
}

function isRecordOf({ createRevision, lease }: QueueEntry, record: StoredRecord | undefined): boolean {
  return record?.createRevision === createRevision && record.lease === lease;
}

/** Sets the value of a queue entry. `done` is false if the entry no longer exists. */
export async function setEntryValue(
  store: RecipeStore,
  { key, createRevision, lease }: QueueEntry,
  value: Uint8Array,
): Promise<{ readonly done: boolean; readonly revision: number }> {
  const { succeeded, revision } = await store.txn({
    compares: [createRevisionEquals(key, createRevision), leaseEquals(key, lease)],
    success: [plainPut(key, value, 0, lease)],
    failure: [],
  });
  return { done: succeeded, revision };
}

/**
 * Updates the value of an entry that was already queued with a different one.
 * @throws KvError LEASE_EXPIRED
 */
async function updateValue(
  store: RecipeStore,
  place: QueueEntry,
  before: Uint8Array | undefined,
  value: Uint8Array,
): Promise<void> {
  if (before === undefined || compareKeys(before, value) === 0) return;
  if (!(await setEntryValue(store, place, value)).done) throw entryLostError();
}

/** Deletes a queue entry if it still exists. */
export async function dequeue(
  store: RecipeStore,
  { key, createRevision }: Pick<QueueEntry, 'key' | 'createRevision'>,
): Promise<{ readonly done: boolean; readonly revision: number }> {
  const { succeeded, revision } = await store.txn({
    compares: [createRevisionEquals(key, createRevision)],
    success: [{ type: 'delete', key, end: undefined, prevKv: false }],
    failure: [],
  });
  return { done: succeeded, revision };
}

/**
 * Deletes the queue entry of a lease, if it has one.
 * @param lease Must not be 0n, which would match a plain key.
 */
export async function dequeueLease(
  store: RecipeStore,
  queue: LockQueue,
  lease: bigint,
): Promise<{ readonly done: boolean; readonly revision: number }> {
  const key = queueEntryKey(queue, lease);
  const { succeeded, revision } = await store.txn({
    compares: [leaseEquals(key, lease)],
    success: [{ type: 'delete', key, end: undefined, prevKv: false }],
    failure: [],
  });
  return { done: succeeded, revision };
}

/** Reads the first entry of the queue, at `revision` or else in the latest state. */
export function readQueueHead(store: RecipeStore, queue: LockQueue, revision = 0): Promise<EntryRead> {
  return readFirstEntry(store, queue, { sortOrder: 'ascend', revision });
}

/** Throws if the signal is aborted: its reason if that is a `KvError`, otherwise CANCELLED. */
export function checkSignal(signal: AbortSignal): void {
  if (!signal.aborted) return;
  const reason: unknown = signal.reason;
  throw reason instanceof KvError ? reason : new KvError('CANCELLED', 'the call was cancelled by its signal');
}

export function entryLostError(): KvError {
  return new KvError(
    'LEASE_EXPIRED',
    "the waiter's key no longer exists: its lease expired, or the key was deleted",
  );
}

/** Reads the entry that comes first by create revision, in the order and within the filters of `view`. */
async function readFirstEntry(
  store: RecipeStore,
  queue: LockQueue,
  view: Partial<RangeRequest>,
): Promise<EntryRead> {
  const request = { ...rangeRequest(queue.start, queue.end), ...view };
  const first = await store.range({ ...request, limit: 1, sortTarget: 'createRevision' });
  const revision = request.revision || first.revision;
  let record = first.records[0];
  if (record === undefined || isQueueEntry(queue, record)) return { record, revision };
  // A node cannot filter by lease, so search all keys below the name.
  record = undefined;
  const sign = request.sortOrder === 'descend' ? -1 : 1;
  const page = { ...request, revision, limit: PAGE_KEYS, keysOnly: true, sortOrder: 'none' } as const;
  for (let key: Uint8Array | undefined = queue.start; key !== undefined;) {
    const { records, more }: RangeResponse = await store.range({ ...page, key });
    for (const one of records) {
      const isBetter = record === undefined || sign * (one.createRevision - record.createRevision) < 0;
      if (isBetter && isQueueEntry(queue, one)) record = one;
    }
    key = more ? keyAfter(records.at(-1)!.key) : undefined;
  }
  if (record === undefined || request.keysOnly) return { record, revision };
  const { records } = await store.range({ ...rangeRequest(record.key, undefined), revision });
  return { record: records[0], revision };
}

function rangeRequest(key: Uint8Array, end: Uint8Array | undefined): RangeRequest {
  return { ...PLAIN_SELECTION, key, end, level: 'linearizable', minRevision: 0, revision: 0, maxBytes: 0 };
}

function createRevisionEquals(key: Uint8Array, createRevision: number): Compare {
  const defaults = { end: undefined, value: NO_BYTES, lease: 0n };
  return { target: 'createRevision', result: '=', key, ...defaults, number: createRevision };
}

function leaseEquals(key: Uint8Array, lease: bigint): Compare {
  return { target: 'lease', result: '=', key, end: undefined, value: NO_BYTES, lease, number: 0 };
}

function getOperation(key: Uint8Array, end?: Uint8Array): Operation {
  return { type: 'range', key, end, revision: 0, ...PLAIN_SELECTION, limit: 1 };
}

/**
 * The store interface that the recipes use. The public client implements it over its channel, the gRPC API
 * over the service.
 */
export interface RecipeStore {
  /** Aborts when the contender no longer waits for a held lock. */
  readonly deadline?: AbortSignal;
  /** @throws KvError, including when the state machine rejects the transaction */
  txn(body: TxnBody): Promise<TxnResult>;
  range(request: RangeRequest): Promise<RangeResponse>;
  /** The iterator ends or throws when the signal aborts. Otherwise it ends only by throwing. */
  watch(request: WatchRequest, signal: AbortSignal): AsyncIterable<WatchBatch>;
  /** Called after a wait fails. Resolves when the recipe should retry, or rethrows the error to give up. */
  waitBeforeRetry(error: unknown, signal: AbortSignal): Promise<void>;
}

/**
 * One attempt to acquire a lock or win an election: joins the queue and waits until its entry is first.
 *
 * Invariant: a failed attempt is cleaned up with `leave`, which deletes the lease's key if this attempt may
 * have created it. If the enqueue definitely failed, nothing is deleted, so an earlier entry of the same
 * lease survives.
 */
export class AcquireAttempt {
  readonly #queue: LockQueue;
  readonly #lease: bigint;
  #mayBeQueued = false;

  constructor(queue: LockQueue, lease: bigint) {
    this.#queue = queue;
    this.#lease = lease;
  }

  /**
   * Joins the queue and waits until the entry is first. It may be called again after a failure.
   * @returns the queue entry, and a revision at which it existed
   * @throws KvError LEASE_NOT_FOUND, LEASE_EXPIRED, the signal's abort reason, or any store error
   */
  async acquire(
    store: RecipeStore,
    value: Uint8Array,
    signal: AbortSignal,
  ): Promise<{ readonly place: QueueEntry; readonly revision: number }> {
    checkSignal(signal);
    const { place, before } = await this.#enqueue(store, value);
    await updateValue(store, place, before, value);
    const revision = await waitUntilFirst(store, this.#queue, place, signal);
    // The caller may have cancelled during the last call.
    checkSignal(signal);
    return { place, revision };
  }

  /**
   * Removes the queue entry after a failed attempt. `store` must not be bound to the attempt's abort signal.
   * @throws KvError if the delete fails; the entry then expires with its lease
   */
  async leave(store: RecipeStore): Promise<void> {
    if (this.#mayBeQueued) await dequeueLease(store, this.#queue, this.#lease);
  }

  async #enqueue(store: RecipeStore, value: Uint8Array): Promise<Enqueued> {
    const mayHaveBeenQueued = this.#mayBeQueued;
    this.#mayBeQueued = true;
    try {
      const join = store.deadline?.aborted ? enqueueIfFree : enqueue;
      const enqueued = await join(store, this.#queue, this.#lease, value);
      if (enqueued === undefined) throw store.deadline?.reason;
      return enqueued;
    } catch (error) {
      this.#mayBeQueued = mayHaveBeenQueued || !(error instanceof KvError) || error.maybeApplied;
      throw error;
    }
  }
}

/**
 * Yields the record of an election's leader, initially and on every change, until the signal aborts.
 *
 * Invariants:
 * - Leaders are yielded in create revision order, and each leader's values in mod revision order, without
 *   duplicates.
 * - No leader or value is skipped, unless a compaction overtakes the observer or a call fails.
 *
 * @param startRevision The revision of the first leader. 0 means the latest.
 * @throws KvError
 */
export async function* observeLeader(
  store: RecipeStore,
  queue: LockQueue,
  signal: AbortSignal,
  startRevision = 0,
): AsyncGenerator<StoredRecord, void, undefined> {
  let last: StoredRecord | undefined;
  for (let at = startRevision; !signal.aborted;) {
    try {
      const { record, revision } = await readQueueHead(store, queue, at);
      if (
        record !== undefined &&
        !(record.createRevision === last?.createRevision && record.modRevision <= last.modRevision)
      ) {
        last = record;
        yield record;
      }
      // Watch the leader's key, or the whole queue while there is no leader.
      const keys = record === undefined ? queue : { start: record.key, end: keyAfter(record.key) };
      const batches = store.watch({ ...keys, fromRevision: revision + 1, prevKv: false }, signal);
      changes: for await (const { events } of batches) {
        for (const { type, record: next } of events) {
          const isEntry = type === 'put' && isQueueEntry(queue, next);
          if (record === undefined ? isEntry : !isEntry) {
            at = next.modRevision;
            break changes;
          }
          if (record === undefined) continue;
          last = next;
          yield next;
        }
      }
      checkSignal(signal);
    } catch (error) {
      if (signal.aborted) return;
      at = 0;
      // If the revision was compacted, read the current leader again without a backoff.
      if (!(error instanceof KvError && error.code === 'COMPACTED'))
        await store.waitBeforeRetry(error, signal);
    }
  }
}

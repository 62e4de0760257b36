/**
 * One run of a transaction's function, under optimistic concurrency control, as in etcd's STM. An attempt
 * serves reads from one snapshot overlaid with its own buffered writes, and records what was read. Its commit
 * is one `txn` command that applies the writes only if none of that has changed.
 *
 * For example, if the function gets `a`, last modified at revision 7, and puts `b`, the commit is "if the
 * modRevision of `a` is 7, put `b`". If the comparison fails, attempts.ts runs the function again with a new
 * `Attempt`.
 *
 * Invariant: every key and range that a result depends on is compared in the commit.
 */
import { invalidArgument, KvError } from '../../foundation/errors.ts';
import { compareKeys, keyAfter, type MaybePromise, type StoredRecord } from '../../foundation/record.ts';
import type { Compare, PutOp, RangeOp } from '../../kv/model/command.ts';
import { rangeContains, USER_SPACE_END } from '../../kv/model/keyspace.ts';
import {
  needsFullScan,
  needsNoValues,
  RangeCollector,
  scansReverse,
} from '../../kv/ranges/range_collector.ts';
import { NO_WRITE_ID } from '../../wire/commands/operation_codec.ts';
import { PLAIN_SELECTION } from '../../wire/commands/selection_codec.ts';
import type {
  GetRequest,
  GetResponse,
  RangeRequest,
  RangeResponse,
  ReadOptions,
  ScanPageRequest,
  ScanPageResponse,
} from '../../wire/messages/messages.ts';
import type { CommitGuard, TransactionInternals } from '../internals.ts';
import { keyText, type StoredRange } from '../requests/key_range.ts';
import type { KnownOptions } from '../requests/known_options.ts';
import { checkCount } from '../requests/operations.ts';
import { decodeTupleFrom } from '../requests/tuples.ts';
import { revisionCompare } from '../requests/txn_form.ts';
import type { ReadSource, StoreCore } from '../store_core.ts';
import { nextPageRequest, PAGE_BYTES, PAGE_RECORDS } from '../store_streams.ts';
import type { ChannelOptions } from '../types/channel.ts';
import { mayNotFit, withNeededCleanups } from './cleanups.ts';
import type { Footprint } from './key_locks.ts';
import { type CallOptionsOf, LATEST, Snapshot } from './snapshot.ts';
import { isCleanup, mergedRanges, nameOf, type Write, WriteBuffer } from './write_buffer.ts';

const SETTLED = Promise.resolve();
const IGNORE = (): void => undefined;
const MAX_RANGE_BYTES = 64 * 1024 * 1024;
const MAX_RECHECKED_KEYS = 500;
const MAX_NAMED_KEYS = 3;

/**
 * Wraps a record as a response, always with revision 0. A buffered write may be read before the snapshot has
 * a revision, and `getMany` would read again if the revisions of its responses differed.
 */
const asResponse = (record: StoredRecord | undefined): GetResponse => ({ revision: 0, record });
/**
 * Formats the start of a range for an error message. The range of a tuple prefix starts at that tuple plus a
 * zero byte, so this strips the byte to show the tuple.
 */
const startText = (start: Uint8Array): string =>
  keyText(
    start.length > 2 && decodeTupleFrom(start, 1) === undefined && start.at(-1) === 0
      ? start.subarray(0, -1)
      : start,
  );

export class Attempt implements ReadSource, TransactionInternals {
  readonly core: StoreCore;
  readonly channel = this;
  readonly writes = new WriteBuffer();
  /** True once the snapshot is known to be stale, as when it holds an expired key. Forces a new attempt. */
  isOutdated = false;
  /** The revision of the commit. It stays 0 if nothing was written, or if the commit had `CommitGuard`s. */
  revision = 0;
  /**
   * True if the transaction's function uses a collection. After a conflict, the next attempt is then checked
   * for writes that the function makes without `tx`, which would make every attempt conflict.
   */
  hasCollections = false;
  orderPrefix: string | undefined;
  /** Called just before the commit is sent. If it returns a promise, the commit waits for it. */
  beforeSend: ((writes: readonly Write[], options: ChannelOptions) => unknown) | undefined;
  /** Reads that use the snapshot directly are not recorded, so the commit does not compare them. */
  readonly snapshot: Snapshot;
  readonly #callOptions: CallOptionsOf;
  /**
   * One comparison for each read of a key. Duplicates are removed only at the commit, so a read-only
   * transaction does not pay for that.
   */
  readonly #readKeys: Compare[] = [];
  readonly #readRanges: StoredRange[] = [];
  #pendingCalls = 0;
  #lastRead: Promise<unknown> | undefined;
  #modifying: Set<{ readonly key: Uint8Array }> | undefined;
  #lastExclusive: Promise<unknown> | undefined;
  #steps: (() => Promise<() => void>)[] | undefined;
  #guards: CommitGuard[] | undefined;
  #hasReadLatest = false;
  #hasEnded = false;

  constructor(core: StoreCore, callOptions: CallOptionsOf) {
    this.core = core;
    this.#callOptions = callOptions;
    this.snapshot = new Snapshot(core, callOptions);
  }

  observeRevision(): void {}

  get scanHolds(): StoreCore['scanHolds'] {
    return this.core.scanHolds;
  }

  checkOpen(): void {
    this.core.checkOpen();
    if (this.#hasEnded)
      throw new KvError(
        'CLOSED',
        'the transaction has ended: use tx only in its function, and await each read',
      );
  }

  checked<O extends object>(known: KnownOptions, options: O, extra: unknown): O {
    this.checkOpen();
    return this.core.checked(known, options, extra);
  }

  /**
   * Counts a read as pending until it settles, so that `commit` can reject a function that did not await it.
   */
  pending<T>(read: Promise<T>): Promise<T> {
    this.#pendingCalls++;
    if (this.core.isRemote) {
      // Return a chained promise. If both this method and the caller attached handlers to `read`, the async
      // stack trace of its error would lose the caller (caller_stack.ts).
      const result: Promise<T> = read.then(this.#settleWith, (error: unknown) => {
        result.catch(IGNORE);
        throw this.#settleWith(error);
      });
      return result;
    }
    this.#lastRead = read;
    // An embedded read may be resolved already. The count drops one microtask after the caller's own `await`
    // would resume, so that a read without `await` is still pending at the commit.
    read.then(IGNORE, IGNORE).then(this.#settle);
    return read;
  }

  /**
   * Returns what to await for the function's result. A function like `(tx) => tx.get(key)` returns the read's
   * own promise. This adds one microtask then, so that the read no longer counts as pending at the commit.
   */
  resultOf<T>(returned: T | Promise<T>): T | Promise<T> {
    return returned instanceof Promise && returned === this.#lastRead
      ? returned.then((one) => one)
      : returned;
  }

  /**
   * Marks a key as being read by an increment, touch or update, until the returned function is called.
   * `checkOrder` rejects other writes of the key meanwhile.
   */
  beginModify(key: Uint8Array): () => void {
    const own = { key };
    this.#modifying ??= new Set();
    this.#modifying.add(own);
    return () => this.#modifying?.delete(own);
  }

  /**
   * Rejects a write to a key that an earlier increment, touch or update is still reading. That call would
   * write after this one, so the two would take effect in the wrong order.
   */
  checkOrder(start: Uint8Array, end?: Uint8Array): void {
    for (const { key } of this.#modifying ?? [])
      if (end === undefined ? compareKeys(start, key) === 0 : rangeContains(start, end, key))
        throw invalidArgument(
          'the transaction wrote a key before its increment, touch or update had read it: await that call first',
        );
  }

  tracked<T>(write: Promise<T>): Promise<T> {
    this.#pendingCalls++;
    // A derived promise, so that a failure that is not awaited is still reported as unhandled.
    return write.finally(this.#settle);
  }

  readonly #settle = (): void => {
    this.#pendingCalls--;
  };

  readonly #settleWith = <T>(outcome: T): T => {
    SETTLED.then(this.#settle);
    return outcome;
  };

  exclusively<T>(work: () => Promise<T>): Promise<T> {
    const result = this.#lastExclusive?.then(work, work) ?? work();
    this.#lastExclusive = result;
    return this.tracked(result);
  }

  beforeCommit(step: () => Promise<() => void>): void {
    this.#steps ??= [];
    this.#steps.push(step);
  }

  require(guard: CommitGuard): void {
    this.#guards ??= [];
    this.#guards.push(guard);
  }

  exists(key: Uint8Array, stored: StoredRecord | undefined): boolean {
    return this.overlaid(this.writes.find(key), stored) !== undefined;
  }

  /** Buffers all writes or none. */
  write(writes: readonly Write[]): void {
    const added = writes.filter((one) => !isCleanup(one) && this.writes.find(one.key) === undefined).length;
    checkCount(this.writes.requiredSize + added, this.core.limits);
    // The caller may reuse the buffer of a value before the commit.
    for (const write of writes)
      this.writes.add(write.type === 'put' ? { ...write, value: Buffer.from(write.value) } : write);
  }

  get(request: GetRequest, options: ChannelOptions): MaybePromise<GetResponse> {
    this.#checkRead(request);
    const record = this.read(request.key, options);
    return record instanceof Promise ? record.then(asResponse) : asResponse(record);
  }

  read(key: Uint8Array, options?: ChannelOptions): MaybePromise<StoredRecord | undefined> {
    const write = this.writes.find(key);
    if (write === undefined) return this.stored(key, options);
    const stored = Attempt.needsStored(write) ? this.stored(key, options) : undefined;
    return stored instanceof Promise
      ? stored.then((record) => this.overlaid(write, record))
      : this.overlaid(write, stored);
  }

  /**
   * Whether reading a key needs the snapshot, given the key's buffered write. It does if there is no such
   * write, or if the write is a put that keeps the stored expiry.
   */
  static needsStored(write: Write | undefined): boolean {
    return write === undefined || (write.type === 'put' && write.keepTtl === true);
  }

  /** Reads a key from the snapshot, without this transaction's writes. */
  stored(key: Uint8Array, options?: ChannelOptions): MaybePromise<StoredRecord | undefined> {
    const response = this.snapshot.get(key, options);
    const note = ({ record }: GetResponse): MaybePromise<StoredRecord | undefined> => {
      this.#readKeys.push(revisionCompare(key, record?.modRevision ?? 0));
      return record !== undefined && this.#isDue(record)
        ? this.#checkExpiry(record).then(() => record)
        : record;
    };
    return response instanceof Promise ? response.then(note) : note(response);
  }

  async latest(key: Uint8Array): Promise<StoredRecord | undefined> {
    const record = await this.snapshot.latest(key);
    this.#readKeys.push(revisionCompare(key, record?.modRevision ?? 0));
    this.#hasReadLatest = true;
    return record;
  }

  /**
   * Makes the commit require that a key has this `modRevision` (0 for a missing key), without reading the
   * key. REQUIRES: the attempt reads nothing from its snapshot, which could disagree with that revision.
   */
  assume(key: Uint8Array, modRevision: number): void {
    this.#readKeys.push(revisionCompare(key, modRevision));
  }

  /** Returns a key's record as this transaction sees it: the buffered write if any, or else `stored`. */
  overlaid(write: Write | undefined, stored: StoredRecord | undefined): StoredRecord | undefined {
    if (write === undefined) return stored;
    return write.type === 'put' ? this.#recordOf(write, stored) : undefined;
  }

  #recordOf({ key, value, ttlMs, keepTtl, lease }: PutOp, stored: StoredRecord | undefined): StoredRecord {
    const ownExpiry = ttlMs === 0 ? 0 : this.core.ports.clock.wallMs() + ttlMs;
    const expiresAtMs = keepTtl && stored !== undefined ? stored.expiresAtMs : ownExpiry;
    const unknown = { modRevision: 0, createRevision: 0, version: 0, subRevision: 0, flags: 0 };
    return { key: Buffer.from(key), value: Buffer.from(value), ...unknown, lease, expiresAtMs };
  }

  async scan(request: ScanPageRequest, options: ChannelOptions): Promise<ScanPageResponse> {
    // Only the first page has the caller's read options. Later pages carry the first page's revision, which
    // `#checkRead` would reject.
    if (request.minRevision === 0) this.#checkRead(request);
    const { reverse, limit } = request;
    const rest = { ...request, end: request.end ?? USER_SPACE_END };
    for (;;) {
      const page = await this.snapshot.scan(rest, options);
      const due = page.records.find((record) => this.#isDue(record));
      if (due !== undefined) await this.#checkExpiry(due);
      const covered = upTo(rest, reverse, page.more ? page.records.at(-1) : undefined);
      const merged = this.#merged(page.records, covered, reverse);
      const records = merged.slice(0, limit);
      const isCut = merged.length > limit;
      const read = isCut ? upTo(rest, reverse, records.at(-1)) : covered;
      // A range with `start >= end` holds no key, so it needs no comparison. Below feature level 4, a node
      // would also deny that comparison to every user but root.
      if (compareKeys(read.start, read.end) < 0) this.#readRanges.push(read);
      if (records.length > 0 || !page.more)
        return { revision: page.revision, records, more: isCut || page.more };
      // The transaction's own deletes hide this whole page, and may hide many more records. So read on, in
      // full-size pages.
      rest.limit = PAGE_RECORDS;
      if (reverse) rest.end = covered.start;
      else rest.start = covered.end;
    }
  }

  /** Applies this transaction's writes to the stored records of a range. */
  #merged(stored: readonly StoredRecord[], range: StoredRange, reverse: boolean): readonly StoredRecord[] {
    if (this.writes.size === 0) return stored;
    const byName = new Map(stored.map((record) => [nameOf(record.key), record]));
    const written = this.writes.putsIn(range).map((put) => this.#recordOf(put, byName.get(nameOf(put.key))));
    const records = [...stored.filter(({ key }) => this.writes.find(key) === undefined), ...written];
    return records.sort((a, b) => (reverse ? compareKeys(b.key, a.key) : compareKeys(a.key, b.key)));
  }

  async range(request: RangeRequest, options: ChannelOptions): Promise<RangeResponse> {
    this.#checkRead(request);
    const collector = new RangeCollector(request, MAX_RANGE_BYTES);
    let next: ScanPageRequest = {
      ...LATEST,
      start: request.key,
      end: request.end ?? keyAfter(request.key),
      reverse: scansReverse(request),
      keysOnly: needsNoValues(request),
      limit: needsFullScan(request) ? PAGE_RECORDS : Math.min(PAGE_RECORDS, request.limit + 1),
      maxBytes: PAGE_BYTES,
    };
    for (;;) {
      const page = await this.scan(next, options);
      for (const record of page.records) collector.add(record);
      if (collector.overflows)
        throw new KvError(
          'REQUEST_TOO_LARGE',
          `the range exceeds ${MAX_RANGE_BYTES} bytes: set a limit, or scan`,
        );
      const last = page.more && !collector.done ? page.records.at(-1) : undefined;
      if (last === undefined) return { revision: page.revision, ...collector.finish() };
      next = nextPageRequest(next, page, last.key);
    }
  }

  #checkRead({ level, revision, atTimeMs }: ReadOptions): void {
    this.checkOpen();
    if (level !== 'linearizable' || revision !== 0 || atTimeMs !== undefined)
      throw invalidArgument('a transaction reads its own snapshot: remove level, revision and atTimeMs');
  }

  #isDue({ expiresAtMs }: StoredRecord): boolean {
    return expiresAtMs !== 0 && expiresAtMs <= this.core.ports.clock.wallMs();
  }

  async #checkExpiry(record: StoredRecord): Promise<void> {
    const isGone = await this.snapshot.isGone(record);
    // A page that a scan has prefetched may arrive after the function has returned. The commit may be in
    // flight by then, and marking the attempt as outdated could apply the transaction twice.
    if (isGone && !this.#hasEnded) this.isOutdated = true;
  }

  end(): void {
    this.#hasEnded = true;
  }

  #distinctReads(): Map<string, Compare> {
    const byName = new Map<string, Compare>();
    for (const compare of this.#readKeys) byName.set(nameOf(compare.key), compare);
    return byName;
  }

  get footprint(): Footprint {
    const ranges = mergedRanges(this.#readRanges);
    return { reads: [...this.#distinctReads().keys()], ranges, writes: this.writes.keys };
  }

  /**
   * For the message of a conflict: names a few of the keys that have changed since they were read. If it
   * finds none, it names the ranges that were read.
   */
  async changedKeys(): Promise<string[]> {
    const changed = async ({ key, number }: Compare): Promise<string[]> => {
      const record = await this.snapshot.latest(key);
      return (record?.modRevision ?? 0) === number ? [] : [keyText(key)];
    };
    // A failed read only leaves its key out of the list, so that its error does not replace the conflict.
    const reads = [...this.#distinctReads().values()].slice(0, MAX_RECHECKED_KEYS);
    const keys = (await Promise.allSettled(reads.map(changed))).flatMap((one) =>
      one.status === 'fulfilled' ? one.value : [],
    );
    const ranges = mergedRanges(this.#readRanges).map(({ start }) => `the range from ${startText(start)}`);
    return (keys.length > 0 ? keys : ranges).slice(0, MAX_NAMED_KEYS);
  }

  /** Sends the buffered writes, and returns false after a conflict. REQUIRES: `end` was called. */
  async commit(): Promise<boolean> {
    const { core } = this;
    if (this.#pendingCalls > 0)
      throw invalidArgument(
        "the transaction's function returned while calls were pending: await each of them",
      );
    if (this.isOutdated) return false;
    if (this.#steps !== undefined)
      for (const write of await Promise.all(this.#steps.map((step) => step()))) write();
    if (this.writes.size === 0) return true;
    core.checkOpen();
    const reads = this.#distinctReads();
    // `latest` reads past the snapshot. If it and another read have seen different revisions of one key, the
    // key has changed during the attempt, which is a conflict.
    if (
      this.#hasReadLatest &&
      this.#readKeys.some(({ key, number }) => reads.get(nameOf(key))!.number !== number)
    )
      return false;
    const compares = [...reads.values()];
    for (const { start, end } of mergedRanges(this.#readRanges))
      compares.push({
        ...revisionCompare(start, this.snapshot.at!.revision),
        end,
        target: 'unchangedSince',
      });
    let success = this.writes.operations();
    if (this.writes.requiredSize < this.writes.size && mayNotFit(success, core.limits))
      success = await withNeededCleanups(this.snapshot, success, core.limits);
    checkCount(Math.max(compares.length, success.length), core.limits);
    const delay = this.beforeSend?.(success, this.#callOptions());
    if (delay instanceof Promise) await delay;
    if (this.#guards !== undefined) return this.#commitGuarded(this.#guards, compares, success);
    const written = core.write(
      { type: 'txn', id: NO_WRITE_ID, compares, success, failure: [] },
      this.#callOptions(),
    );
    const { succeeded, revision } = core.accept('txn', written instanceof Promise ? await written : written);
    this.revision = revision;
    return succeeded;
  }

  /**
   * Commits with `CommitGuard`s. Each requires that a key, such as the claim on a queue's job, still has its
   * create revision. The `txn`'s failure branch reads those keys, to tell the two causes of a failure apart:
   * a broken guard throws its error, and an ordinary conflict returns false and is retried.
   */
  async #commitGuarded(guards: CommitGuard[], reads: Compare[], success: Write[]): Promise<boolean> {
    const { core } = this;
    const own = guards.map(
      ({ key, createRevision }): Compare => ({
        ...revisionCompare(key, createRevision),
        target: 'createRevision',
      }),
    );
    const failure = guards.map(readOfGuard);
    const command = { type: 'txn', id: NO_WRITE_ID, compares: [...own, ...reads], success, failure } as const;
    const written = (async () => core.accept('txn', await core.write(command, this.#callOptions())))();
    for (const guard of guards) guard.onCommit(written.then(({ succeeded }) => succeeded));
    const { succeeded, results } = await written;
    if (succeeded) {
      await Promise.all(guards.map((guard) => guard.afterCommit()));
      return true;
    }
    const broken = results.findIndex(
      (one) => one.type === 'range' && (one.count === 0 || one.records.length > 0),
    );
    if (broken >= 0) throw guards[broken]!.error();
    return false;
  }
}

/**
 * Returns the read that shows whether a guard's key has lost its create revision: the count is 0 if the key
 * was deleted, and a record is returned only if it was created again. The result is kept this small because a
 * client session stores only small results for retries.
 */
function readOfGuard({ key, createRevision }: CommitGuard): RangeOp {
  const selection = {
    ...PLAIN_SELECTION,
    keysOnly: true,
    counted: true,
    minCreateRevision: createRevision + 1,
  };
  return { type: 'range', key, end: undefined, revision: 0, ...selection };
}

/** Returns the part of a range that a scan has covered when it reaches `last`, or all of it. */
function upTo({ start, end }: StoredRange, reverse: boolean, last: StoredRecord | undefined): StoredRange {
  if (last === undefined) return { start, end };
  return reverse ? { start: new Uint8Array(last.key), end } : { start, end: keyAfter(last.key) };
}

/**
 * Implements the public `Store` over any channel: validates and encodes arguments, and decodes responses.
 *
 * Invariants:
 * - Calls fail only with a KvError.
 * - Options and limits are checked before anything is sent. A parameter named `extra` must be absent.
 * - A `sequential` read never returns state older than this store has already seen.
 */
import { KvError } from '../foundation/errors.ts';
import type { StoredRecord } from '../foundation/record.ts';
import type { CommandResult, Operation } from '../kv/model/command.ts';
import { NO_WRITE_ID } from '../wire/commands/operation_codec.ts';
import type { GetRequest, GetResponse, ReadOptions } from '../wire/messages/messages.ts';
import { AuthAdmin } from './auth_admin.ts';
import { checkedCodec } from './codecs.ts';
import { Counters } from './increment.ts';
import { acquireLock, QueueElection } from './locks/locks.ts';
import { MaintenanceAdmin } from './maintenance_admin.ts';
import { withSignalAndTimeout } from './requests/call_options.ts';
import { checkKey, storedKeyOf, textKey } from './requests/key_range.ts';
import { type KnownOptions, withCheckedArguments, withDeferredError } from './requests/known_options.ts';
import {
  BYTES,
  batchOperations,
  checkTtl,
  checkValue,
  type EntryCodec,
  entryOf,
  incrementOperation,
  keyOnlyEntryOf,
  putOperation,
  touchOperation,
} from './requests/operations.ts';
import { AUTH_CALLS, LEASE_CALLS, MAINTENANCE_CALLS, OPTIONS } from './requests/option_names.ts';
import { entriesOf, hasFilters, rangeRequest, readArguments, readOptionsOf } from './requests/ranges.ts';
import { txnBody, txnResponse } from './requests/txn_form.ts';
import { StoreCore, type StoreOptions } from './store_core.ts';
import { LeaseClient } from './store_leases.ts';
import { scanEntries, watchEvents } from './store_streams.ts';
import type { StoreAuth } from './types/auth_types.ts';
import type { ContendOptions, Election, Lock, StoreLeases } from './types/lease_types.ts';
import type { StoreMaintenance, StoreSnapshot } from './types/maintenance_types.ts';
import type {
  BatchOperation,
  CallOptions,
  Codec,
  CountOptions,
  IncrementOptions,
  Key,
  KeyEntry,
  KeySelection,
  PutOptions,
  RangeAnswer,
  RangeOptions,
  ReadCallOptions,
  ScanOptions,
  Store,
  TxnRequest,
  TxnResponse,
  WatchEvent,
  WatchOptions,
} from './types/store_types.ts';

/** The arguments of a read: `(options)` or `(prefix, options)`. */
type ReadArguments<O> = [first?: O | Key, options?: O];

const NO_OPTIONS: CallOptions = {};
const NONE: readonly never[] = [];
/** A shared result for reads of missing keys, which saves an allocation. */
const NO_VALUE: Promise<undefined> = Promise.resolve(undefined);

/** Creates a byte-valued store over a channel. Closing the store closes the channel. */
export function createStore(options: StoreOptions): Store {
  return new KvStore(new StoreCore(options), BYTES);
}

class KvStore<In, Out, K> implements Store<In, Out, K> {
  private readonly core: StoreCore;
  private readonly form: EntryCodec<In, Out, K>;
  private readonly toPutResult: (result: CommandResult) => { readonly revision: number };
  private readonly valueOf: (response: GetResponse) => Out | undefined;
  private readonly decodeEntry: (response: GetResponse) => KeyEntry<Out, K> | undefined;

  constructor(core: StoreCore, form: EntryCodec<In, Out, K>) {
    this.core = core;
    this.form = form;
    this.toPutResult = (result) => ({ revision: core.accept('put', result).revision });
    this.valueOf = (response) => {
      core.observeRevision(response.revision);
      return response.record === undefined
        ? undefined
        : form.decode(response.record.value, response.record.key);
    };
    this.decodeEntry = (response) => {
      core.observeRevision(response.revision);
      return response.record === undefined ? undefined : entryOf(response.record, form);
    };
  }

  get(key: Key, input: ReadCallOptions = NO_OPTIONS, extra?: unknown): Promise<Out | undefined> {
    const { core, form } = this;
    try {
      if (input === NO_OPTIONS && extra === undefined && core.channel.getValue !== undefined) {
        core.checkOpen();
        const stored = core.keyBuffer.storedKey(key, core.limits.maxKeyBytes);
        const value = core.channel.getValue(stored);
        if (value instanceof Promise) return this.decodeWhenRead(value, stored);
        return value === undefined ? NO_VALUE : Promise.resolve(form.decode(value, stored));
      }
      const options = this.checked(OPTIONS.get, input, extra);
      const response = core.channel.get(this.getRequest(key, options), options);
      if (response instanceof Promise) return response.then(this.valueOf);
      return Promise.resolve(this.valueOf(response));
    } catch (error) {
      return Promise.reject(error);
    }
  }

  private async decodeWhenRead(
    read: Promise<Uint8Array | undefined>,
    stored: Uint8Array,
  ): Promise<Out | undefined> {
    this.core.keyBuffer.detach();
    const value = await read;
    return value === undefined ? undefined : this.form.decode(value, stored);
  }

  async getEntry(
    key: Key,
    input: ReadCallOptions = NO_OPTIONS,
    extra?: unknown,
  ): Promise<KeyEntry<Out, K> | undefined> {
    const options = this.checked(OPTIONS.get, input, extra);
    const response = this.core.channel.get(this.getRequest(key, options), options);
    return this.decodeEntry(response instanceof Promise ? await response : response);
  }

  put(
    key: Key,
    value: In,
    input: PutOptions = NO_OPTIONS,
    extra?: unknown,
  ): Promise<{ readonly revision: number }> {
    const { core } = this;
    try {
      const options = this.checked(OPTIONS.put, input, extra);
      checkKey(key, core.limits.maxKeyBytes);
      const encoded = this.form.encode(value);
      checkValue(encoded, core.limits.maxValueBytes);
      const ttlMs = checkTtl(options.ttlMs);
      if (options.lease !== undefined || options.keepTtl || options.appendRevision)
        return this.putCommand(key, value, options);
      const written = core.put(key, encoded, ttlMs, options);
      return written instanceof Promise
        ? written.then(this.toPutResult)
        : Promise.resolve(this.toPutResult(written));
    } catch (error) {
      return Promise.reject(error);
    }
  }

  /** The slow path for a put with more options than `ttlMs`, which builds a full command. */
  private async putCommand(key: Key, value: In, options: PutOptions): Promise<{ readonly revision: number }> {
    const operation = putOperation({ key, value, ...options }, this.form, this.core.limits);
    return this.toPutResult(await this.core.write({ type: 'write', id: NO_WRITE_ID, operation }, options));
  }

  async delete(
    key: Key,
    input = NO_OPTIONS,
    extra?: unknown,
  ): Promise<{ revision: number; deleted: boolean }> {
    const options = this.checked(OPTIONS.delete, input, extra);
    const stored = storedKeyOf(key, this.core.limits.maxKeyBytes);
    const operation: Operation = { type: 'delete', key: stored, end: undefined, prevKv: false };
    const written = await this.core.write({ type: 'write', id: NO_WRITE_ID, operation }, options);
    const result = this.core.accept('delete', written);
    return { revision: result.revision, deleted: result.deleted > 0 };
  }

  async deleteRange(
    range: KeySelection & CallOptions,
    extra?: unknown,
  ): Promise<{ revision: number; deleted: number }> {
    const { signal, timeoutMs, ...bounds } = this.checked(OPTIONS.deleteRange, range, extra);
    const operation = { ...bounds, type: 'deleteRange' } as const;
    const { revision, results } = await this.txn({ then: [operation] }, { signal, timeoutMs });
    const [result] = results;
    return { revision, deleted: result?.type === 'delete' ? result.deleted : 0 };
  }

  async touch(key: Key, input: { readonly ttlMs: number } & CallOptions, extra?: unknown): Promise<boolean> {
    const options = this.checked(OPTIONS.touch, input, extra);
    const operation = touchOperation(key, options.ttlMs, this.core.limits);
    const written = await this.core.write({ type: 'write', id: NO_WRITE_ID, operation }, options);
    const result = this.core.accept('touch', written);
    return result.found;
  }

  async batch(
    operations: readonly BatchOperation<In>[],
    input = NO_OPTIONS,
    extra?: unknown,
  ): Promise<{ readonly revision: number }> {
    const options = this.checked(OPTIONS.batch, input, extra);
    const success = batchOperations(operations, this.form, this.core.limits);
    const written = this.core.write(
      { type: 'txn', id: NO_WRITE_ID, compares: NONE, success, failure: NONE },
      options,
    );
    const result = this.core.accept('txn', written instanceof Promise ? await written : written);
    return { revision: result.revision };
  }

  async txn(request: TxnRequest<In>, input = NO_OPTIONS, extra?: unknown): Promise<TxnResponse<Out, K>> {
    const { core, form } = this;
    const options = this.checked(OPTIONS.txn, input, extra);
    const { compares, success, failure } = txnBody(request, form, core.limits);
    const written = core.write({ type: 'txn', id: NO_WRITE_ID, compares, success, failure }, options);
    const result = core.accept('txn', written instanceof Promise ? await written : written);
    return txnResponse(request, result, form);
  }

  /** `Store` derives the type of the values from `keysOnly`. */
  scan(...args: ReadArguments<ScanOptions>): AsyncIterable<KeyEntry<never, K>>;
  scan(...args: ReadArguments<ScanOptions>): AsyncIterable<KeyEntry<Out | undefined, K>> {
    const { core, form } = this;
    return withDeferredError<KeyEntry<Out | undefined, K>>(() => {
      const options = readArguments<ScanOptions>(OPTIONS.scan, args, core.limits.strict);
      if (options.keysOnly) return scanEntries(core, options, (record) => keyOnlyEntryOf(record, form));
      return scanEntries(core, options, (record) => entryOf(record, form));
    });
  }

  range(...args: ReadArguments<RangeOptions>): Promise<RangeAnswer<never, K>>;
  async range(...args: ReadArguments<RangeOptions>): Promise<RangeAnswer<Out | undefined, K>> {
    const { core } = this;
    core.checkOpen();
    const options = readArguments<RangeOptions>(OPTIONS.range, args, core.limits.strict);
    const request = rangeRequest(options, core.limits.maxKeyBytes, core.seenRevision);
    const { revision, records, more, count } = await core.channel.range(request, options);
    core.observeRevision(revision);
    return { revision, entries: entriesOf(records, request.keysOnly, this.form), more, count };
  }

  async count(...args: ReadArguments<CountOptions>): Promise<number> {
    const options = readArguments<CountOptions>(OPTIONS.count, args, this.core.limits.strict);
    if (!hasFilters(options)) return (await this.range({ ...options, countOnly: true })).count;
    // A node counts a range without its filters, as etcd does.
    let count = 0;
    for await (const one of scanEntries(this.core, { ...options, keysOnly: true }, () => 1)) count += one;
    return count;
  }

  watch(input: WatchOptions = NO_OPTIONS, extra?: unknown): AsyncIterable<WatchEvent<Out, K>> {
    return withDeferredError(() => this.watchChecked(this.checked(OPTIONS.watch, input, extra)));
  }

  private watchChecked(options: WatchOptions): AsyncIterable<WatchEvent<Out, K>> {
    const { form } = this;
    return watchEvents(this.core, options, ({ type, record, previous }) => ({
      type,
      key: form.key(record.key),
      value: type === 'put' ? form.decode(record.value, record.key) : undefined,
      revision: record.modRevision,
      createRevision: record.createRevision,
      version: record.version,
      previous: previousEntry(previous, form),
    }));
  }

  async snapshot(input = NO_OPTIONS, extra?: unknown): Promise<StoreSnapshot> {
    const { core } = this;
    const options = this.checked(OPTIONS.snapshot, input, extra);
    if (core.channel.snapshot === undefined)
      throw new KvError('UNSUPPORTED', 'snapshots are not for threads that read');
    return core.channel.snapshot(options);
  }

  get leases(): StoreLeases {
    return withCheckedArguments<StoreLeases>(
      new LeaseClient(this.core),
      LEASE_CALLS,
      this.core.limits.strict,
    );
  }

  lock(name: Key, options?: ContendOptions, extra?: unknown): Promise<Lock> {
    return acquireLock(this.core, name, options, extra);
  }

  election(name: Key, options = NO_OPTIONS, extra?: unknown): Election<In, Out> {
    OPTIONS.election.check(options, this.core.limits.strict, extra);
    return new QueueElection(this.core, name, this.form);
  }

  get auth(): StoreAuth {
    const { channel, limits } = this.core;
    if (channel.call === undefined)
      throw new KvError('UNSUPPORTED', 'users and rights are not for threads that read');
    return withCheckedArguments<StoreAuth>(
      new AuthAdmin(channel.call, limits.maxKeyBytes),
      AUTH_CALLS,
      limits.strict,
    );
  }

  get upkeep(): StoreMaintenance {
    return this.maintenance;
  }

  get maintenance(): StoreMaintenance {
    const { channel, limits } = this.core;
    if (channel.call === undefined)
      throw new KvError('UNSUPPORTED', 'the upkeep of the store is not for threads that read');
    const admin = new MaintenanceAdmin(channel.call);
    return withCheckedArguments<StoreMaintenance>(admin, MAINTENANCE_CALLS, limits.strict);
  }

  async increment(key: Key, input: IncrementOptions = NO_OPTIONS, extra?: unknown): Promise<number> {
    const { core } = this;
    const options = this.checked(OPTIONS.increment, input, extra);
    const operation = incrementOperation(key, options, core.limits);
    core.counters ??= new Counters(core.ports.clock);
    const { counters } = core;
    const command = { type: 'write', id: NO_WRITE_ID, operation } as const;
    return counters.increment(
      operation,
      async () => core.accept('increment', await core.write(command, options)).value,
      async () =>
        withSignalAndTimeout(options, true, core.ports.timers, () =>
          counters.compareAndSet(new KvStore(core, BYTES), operation),
        ),
    );
  }

  withCodec<V>(codec: Codec<V>): Store<V, V, K> {
    return new KvStore<V, V, K>(this.core, { ...checkedCodec(codec), key: this.form.key });
  }

  withTextKeys(): Store<In, Out, string> {
    return new KvStore<In, Out, string>(this.core, { ...this.form, key: textKey });
  }

  close(): Promise<void> {
    return this.core.close();
  }

  [Symbol.asyncDispose](): Promise<void> {
    return this.core.close();
  }

  /** @throws KvError CLOSED, INVALID_ARGUMENT */
  private checked<O extends object>(known: KnownOptions, options: O, extra: unknown): O {
    this.core.checkOpen();
    if (options === NO_OPTIONS && extra === undefined) return options;
    return known.check(options, this.core.limits.strict, extra);
  }

  private getRequest(key: Key, options: ReadCallOptions): GetRequest {
    const { core } = this;
    const stored = storedKeyOf(key, core.limits.maxKeyBytes);
    return new KeyRequest(stored, readOptionsOf(options, core.seenRevision));
  }
}

function previousEntry<Out, K>(
  previous: StoredRecord | undefined,
  form: EntryCodec<never, Out, K>,
): KeyEntry<Out, K> | undefined {
  return previous === undefined ? undefined : entryOf(previous, form);
}

/**
 * The request of a get.
 *
 * It is a class because V8 may decide, after a burst of calls in flight, to allocate all later objects of a
 * literal in the old generation. Their garbage then causes several full collections a second.
 */
class KeyRequest implements GetRequest {
  readonly key: Uint8Array;
  readonly level: ReadOptions['level'];
  readonly minRevision: number;
  readonly revision: number;
  readonly atTimeMs: number | undefined;

  constructor(key: Uint8Array, options: ReadOptions) {
    this.key = key;
    this.level = options.level;
    this.minRevision = options.minRevision;
    this.revision = options.revision;
    this.atTimeMs = options.atTimeMs;
  }
}

/**
 * Implements the public `Store` over any channel: validates and encodes arguments, and decodes responses.
 *
 * Invariants:
 * - Calls fail only with a KvError.
 * - Limits are checked before anything is sent.
 * - A `sequential` read never returns state older than this store has already seen.
 */

import { KvError } from '../errors.ts';
import type { CommandResult, Operation } from '../kv/model/command.ts';
import type { StoredRecord } from '../record.ts';
import { encodePut } from '../wire/commands/command_codec.ts';
import { NO_WRITE_ID } from '../wire/commands/write_id.ts';
import type { GetRequest, GetResponse } from '../wire/messages/messages.ts';
import { AuthAdmin } from './auth_admin.ts';
import { Counters } from './increment.ts';
import type { ContenderDeps } from './locks/contender.ts';
import { acquireLock, QueueElection } from './locks/locks.ts';
import { MaintenanceAdmin } from './maintenance_admin.ts';
import { withSignalAndTimeout } from './requests/call_options.ts';
import { checkKey, storedKeyOf } from './requests/key_range.ts';
import { KeyRequest } from './requests/key_request.ts';
import {
  BYTES,
  batchOperations,
  checkTtl,
  checkValue,
  type EntryCodec,
  entryOf,
  keyOnlyEntryOf,
  putOperation,
  touchOperation,
} from './requests/operations.ts';
import {
  CALL_OPTIONS,
  DELETE_RANGE_OPTIONS,
  GET_OPTIONS,
  INCREMENT_OPTIONS,
  PUT_OPTIONS,
  RANGE_OPTIONS,
  TOUCH_OPTIONS,
} from './requests/option_names.ts';
import { entriesOf, rangeRequest, readOptionsOf } from './requests/ranges.ts';
import { textKey } from './requests/text_keys.ts';
import { txnBody, txnResponse } from './requests/txn_form.ts';
import { unexpectedResult } from './requests/unexpected_result.ts';
import { StoreCore, type StoreOptions } from './store_core.ts';
import { LeaseClient } from './store_leases.ts';
import { scanEntries, watchEvents } from './store_streams.ts';
import type { StoreAuth } from './types/auth_types.ts';
import { NEEDS_ASYNC_READ } from './types/channel.ts';
import type { StoreLeases } from './types/lease_types.ts';
import type { ContendOptions, Election, Lock } from './types/lock_types.ts';
import type { StoreMaintenance } from './types/maintenance_types.ts';
import type { StoreSnapshot } from './types/snapshot_types.ts';
import type {
  BatchOperation,
  CallOptions,
  Codec,
  CountOptions,
  IncrementOptions,
  Key,
  KeyBounds,
  KeyEntry,
  PutOptions,
  RangeAnswer,
  RangeOptions,
  ReadCallOptions,
  ScanOptions,
  ShownValue,
  Store,
  TxnRequest,
  TxnResponse,
  WatchEvent,
  WatchOptions,
} from './types/store_types.ts';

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
    this.toPutResult = (result) => {
      if (result.type !== 'put') throw unexpectedResult(result);
      core.observeRevision(result.revision);
      return { revision: result.revision };
    };
    this.valueOf = (response) => {
      core.observeRevision(response.revision);
      return response.record === undefined ? undefined : form.decode(response.record.value);
    };
    this.decodeEntry = (response) => {
      core.observeRevision(response.revision);
      return response.record === undefined ? undefined : entryOf(response.record, form);
    };
  }

  get(key: Key, options: ReadCallOptions = NO_OPTIONS): Promise<Out | undefined> {
    const { core, form } = this;
    try {
      if (options === NO_OPTIONS && core.channel.valueAtOnce !== undefined) {
        core.checkOpen();
        const value = core.channel.valueAtOnce(core.keyBuffer.storedKey(key, core.limits.maxKeyBytes));
        if (value !== NEEDS_ASYNC_READ) {
          return value === undefined ? NO_VALUE : Promise.resolve(form.decode(value));
        }
      }
      if (options !== NO_OPTIONS) GET_OPTIONS.check(options);
      const response = core.channel.get(this.getRequest(key, options), options);
      if (response instanceof Promise) return response.then(this.valueOf);
      return Promise.resolve(this.valueOf(response));
    } catch (error) {
      return Promise.reject(error);
    }
  }

  async getEntry(key: Key, options: ReadCallOptions = NO_OPTIONS): Promise<KeyEntry<Out, K> | undefined> {
    if (options !== NO_OPTIONS) GET_OPTIONS.check(options);
    const response = this.core.channel.get(this.getRequest(key, options), options);
    return this.decodeEntry(response instanceof Promise ? await response : response);
  }

  put(key: Key, value: In, options: PutOptions = NO_OPTIONS): Promise<{ readonly revision: number }> {
    const { core } = this;
    try {
      core.checkOpen();
      if (options !== NO_OPTIONS) PUT_OPTIONS.check(options);
      checkKey(key, core.limits.maxKeyBytes);
      const encoded = this.form.encode(value);
      checkValue(encoded, core.limits.maxValueBytes);
      const ttlMs = checkTtl(options.ttlMs);
      if (options.lease !== undefined) return this.putLeased(key, value, options);
      const done = core.channel.putAtOnce?.(key, encoded, ttlMs, options);
      if (done !== undefined) {
        return done instanceof Promise
          ? done.then(this.toPutResult)
          : Promise.resolve(this.toPutResult(done));
      }
      const written = core.channel.write(encodePut(key, encoded, ttlMs, 0, 0, 0), options);
      return written instanceof Promise
        ? written.then(this.toPutResult)
        : Promise.resolve(this.toPutResult(written));
    } catch (error) {
      return Promise.reject(error);
    }
  }

  /** The slow path for a put with a lease, which builds a full command. */
  private async putLeased(key: Key, value: In, options: PutOptions): Promise<{ readonly revision: number }> {
    const operation = putOperation({ key, value, ...options }, this.form, this.core.limits);
    return this.toPutResult(await this.core.write({ type: 'write', id: NO_WRITE_ID, operation }, options));
  }

  async delete(key: Key, options: CallOptions = NO_OPTIONS): Promise<{ revision: number; deleted: boolean }> {
    this.core.checkOpen();
    if (options !== NO_OPTIONS) CALL_OPTIONS.check(options);
    const stored = storedKeyOf(key, this.core.limits.maxKeyBytes);
    const operation: Operation = { type: 'delete', key: stored, end: undefined, prevKv: false };
    const result = await this.core.write({ type: 'write', id: NO_WRITE_ID, operation }, options);
    if (result.type !== 'delete') throw unexpectedResult(result);
    this.core.observeRevision(result.revision);
    return { revision: result.revision, deleted: result.deleted > 0 };
  }

  async deleteRange(range: KeyBounds & CallOptions): Promise<{ revision: number; deleted: number }> {
    DELETE_RANGE_OPTIONS.check(range);
    const { signal, timeoutMs, ...bounds } = range;
    const operation = { ...bounds, type: 'deleteRange' } as const;
    const { revision, results } = await this.txn({ then: [operation] }, { signal, timeoutMs });
    const [result] = results;
    return { revision, deleted: result?.type === 'delete' ? result.deleted : 0 };
  }

  async touch(key: Key, options: { readonly ttlMs: number } & CallOptions): Promise<boolean> {
    this.core.checkOpen();
    TOUCH_OPTIONS.check(options);
    const operation = touchOperation(key, options.ttlMs, this.core.limits);
    const result = await this.core.write({ type: 'write', id: NO_WRITE_ID, operation }, options);
    if (result.type !== 'touch') throw unexpectedResult(result);
    this.core.observeRevision(result.revision);
    return result.found;
  }

  async batch(
    operations: readonly BatchOperation<In>[],
    options: CallOptions = NO_OPTIONS,
  ): Promise<{ readonly revision: number }> {
    this.core.checkOpen();
    if (options !== NO_OPTIONS) CALL_OPTIONS.check(options);
    const success = batchOperations(operations, this.form, this.core.limits);
    const written = this.core.write(
      { type: 'txn', id: NO_WRITE_ID, compares: NONE, success, failure: NONE },
      options,
    );
    const result = written instanceof Promise ? await written : written;
    if (result.type !== 'txn') throw unexpectedResult(result);
    this.core.observeRevision(result.revision);
    return { revision: result.revision };
  }

  async txn(request: TxnRequest<In>, options: CallOptions = NO_OPTIONS): Promise<TxnResponse<Out, K>> {
    const { core, form } = this;
    core.checkOpen();
    if (options !== NO_OPTIONS) CALL_OPTIONS.check(options);
    const body = txnBody(request, form, core.limits);
    const result = await core.write({ type: 'txn', id: NO_WRITE_ID, ...body }, options);
    if (result.type !== 'txn') throw unexpectedResult(result);
    core.observeRevision(result.revision);
    return txnResponse(request, result, form);
  }

  scan<const O extends ScanOptions | Key = object>(
    options?: O,
  ): AsyncIterable<KeyEntry<ShownValue<O, Out>, K>>;
  scan(optionsOrPrefix: ScanOptions | Key = NO_OPTIONS): AsyncIterable<KeyEntry<Out | undefined, K>> {
    const { form } = this;
    const options: ScanOptions =
      typeof optionsOrPrefix === 'string' || optionsOrPrefix instanceof Uint8Array
        ? { prefix: optionsOrPrefix }
        : optionsOrPrefix;
    if (options.keysOnly) return scanEntries(this.core, options, (record) => keyOnlyEntryOf(record, form));
    return scanEntries(this.core, options, (record) => entryOf(record, form));
  }

  range<const O extends RangeOptions = object>(options?: O): Promise<RangeAnswer<ShownValue<O, Out>, K>>;
  async range(options: RangeOptions = NO_OPTIONS): Promise<RangeAnswer<Out | undefined, K>> {
    const { core } = this;
    core.checkOpen();
    if (options !== NO_OPTIONS) RANGE_OPTIONS.check(options);
    const request = rangeRequest(options, core.limits.maxKeyBytes, core.seenRevision);
    const { revision, records, more, count } = await core.channel.range(request, options);
    core.observeRevision(revision);
    return { revision, entries: entriesOf(records, request.keysOnly, this.form), more, count };
  }

  async count(options: CountOptions = NO_OPTIONS): Promise<number> {
    const { count } = await this.range({ ...options, countOnly: true });
    return count;
  }

  watch(options: WatchOptions = {}): AsyncIterable<WatchEvent<Out, K>> {
    const { form } = this;
    return watchEvents(this.core, options, ({ type, record, previous }) => ({
      type,
      key: form.key(record.key),
      value: type === 'put' ? form.decode(record.value) : undefined,
      revision: record.modRevision,
      createRevision: record.createRevision,
      version: record.version,
      previous: previousEntry(previous, form),
    }));
  }

  async snapshot(options: CallOptions = NO_OPTIONS): Promise<StoreSnapshot> {
    const { core } = this;
    core.checkOpen();
    if (core.channel.snapshot === undefined)
      throw new KvError('UNSUPPORTED', 'snapshots are not for threads that read');
    return core.channel.snapshot(options);
  }

  get leases(): StoreLeases {
    return new LeaseClient(this.core);
  }

  lock(name: Key, options?: ContendOptions): Promise<Lock> {
    return acquireLock(this.contenderDeps(), this.core.limits, name, options);
  }

  election(name: Key): Election<In, Out> {
    return new QueueElection(this.contenderDeps(), this.core.limits, name, this.form);
  }

  get auth(): StoreAuth {
    const { channel, limits } = this.core;
    if (channel.auth === undefined)
      throw new KvError('UNSUPPORTED', 'users and rights are not for threads that read');
    return new AuthAdmin(channel.auth, limits.maxKeyBytes);
  }

  get upkeep(): StoreMaintenance {
    return this.maintenance;
  }

  get maintenance(): StoreMaintenance {
    const { channel } = this.core;
    if (channel.maintenance === undefined)
      throw new KvError('UNSUPPORTED', 'the upkeep of the store is not for threads that read');
    return new MaintenanceAdmin(channel.maintenance);
  }

  increment(key: Key, options: IncrementOptions = NO_OPTIONS): Promise<number> {
    const { core } = this;
    try {
      core.checkOpen();
      if (options !== NO_OPTIONS) INCREMENT_OPTIONS.check(options);
      checkKey(key, core.limits.maxKeyBytes);
      core.counters ??= new Counters(new KvStore(core, BYTES));
      const { counters } = core;
      const { by = 1, ttlMs } = options;
      return Promise.resolve(
        withSignalAndTimeout(options, true, core.ports.timers, () => counters.add(key, by, ttlMs)),
      );
    } catch (error) {
      return Promise.reject(error);
    }
  }

  withCodec<V>(codec: Codec<V>): Store<V, V, K> {
    const { key } = this.form;
    return new KvStore<V, V, K>(this.core, {
      encode: (value) => codec.encode(value),
      decode: (bytes) => codec.decode(bytes),
      key,
    });
  }

  withTextKeys(): Store<In, Out, string> {
    const { form } = this;
    return new KvStore<In, Out, string>(this.core, {
      encode: (value) => form.encode(value),
      decode: (bytes) => form.decode(bytes),
      key: textKey,
    });
  }

  close(): Promise<void> {
    return this.core.close();
  }

  [Symbol.asyncDispose](): Promise<void> {
    return this.core.close();
  }

  private contenderDeps(): ContenderDeps {
    return { source: this.core, leases: new LeaseClient(this.core) };
  }

  private getRequest(key: Key, options: ReadCallOptions): GetRequest {
    const { core } = this;
    core.checkOpen();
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

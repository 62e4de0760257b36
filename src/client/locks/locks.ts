/** Implements the store's `lock` and `election` on top of a queue of contenders (recipes/lock_queue.ts). */

import { KvError } from '../../foundation/errors.ts';
import type { StoredRecord } from '../../foundation/record.ts';
import { userKey } from '../../kv/model/keyspace.ts';
import { checkSignal, type LockQueue, queueOf, readQueueHead, setEntryValue } from '../recipes/lock_queue.ts';
import { observeLeader } from '../recipes/observe.ts';
import { storedKeyOf } from '../requests/key_range.ts';
import { withDeferredError } from '../requests/known_options.ts';
import { type EntryCodec, type StoreLimits, valueBytes } from '../requests/operations.ts';
import { OPTIONS } from '../requests/option_names.ts';
import { streamSignal } from '../store_streams.ts';
import type { ContendOptions, Election, ElectionLeader, Leadership, Lock } from '../types/lock_types.ts';
import type { CallOptions, Key } from '../types/store_types.ts';
import { type ContenderDeps, contend, type HeldEntry } from './contender.ts';
import { recipeStore } from './recipe_channel.ts';

/** The length of the key suffix after the name: a slash and a signed hexadecimal lease id. */
const ENTRY_SUFFIX_BYTES = 18;
const LATEST_REVISION = 0;
const NO_BYTES = new Uint8Array(0);
const NO_OPTIONS: CallOptions = {};

/** @throws KvError INVALID_ARGUMENT, KEY_TOO_LARGE */
function queueForName(name: Key, { maxKeyBytes }: StoreLimits): LockQueue {
  return queueOf(userKey(storedKeyOf(name, maxKeyBytes - ENTRY_SUFFIX_BYTES)));
}

export async function acquireLock(
  deps: ContenderDeps,
  limits: StoreLimits,
  name: Key,
  input: ContendOptions = NO_OPTIONS,
  extra?: unknown,
): Promise<Lock> {
  const options = OPTIONS.lock.check(input, limits.strict, extra);
  const held = await contend(deps, queueForName(name, limits), NO_BYTES, options);
  const release = async (given = NO_OPTIONS, more?: unknown): Promise<void> =>
    held.releaseEntry(OPTIONS.release.check(given, limits.strict, more));
  return Object.assign(held, { release });
}

export class QueueElection<In, Out> implements Election<In, Out> {
  readonly #deps: ContenderDeps;
  readonly #limits: StoreLimits;
  readonly #form: EntryCodec<In, Out, unknown>;
  readonly #queue: LockQueue;

  constructor(deps: ContenderDeps, limits: StoreLimits, name: Key, form: EntryCodec<In, Out, unknown>) {
    this.#deps = deps;
    this.#limits = limits;
    this.#form = form;
    this.#queue = queueForName(name, limits);
  }

  async campaign(value: In, input: ContendOptions = NO_OPTIONS, extra?: unknown): Promise<Leadership<In>> {
    const { strict } = this.#limits;
    const options = OPTIONS.campaign.check(input, strict, extra);
    const held = await contend(this.#deps, this.#queue, this.#encodeValue(value), options);
    return Object.assign(held, {
      proclaim: async (next: In, given = NO_OPTIONS, more?: unknown) =>
        this.#proclaim(held, next, OPTIONS.proclaim.check(given, strict, more)),
      resign: async (given = NO_OPTIONS, more?: unknown) =>
        held.releaseEntry(OPTIONS.resign.check(given, strict, more)),
    });
  }

  async leader(input = NO_OPTIONS, extra?: unknown): Promise<ElectionLeader<Out> | undefined> {
    const options = OPTIONS.leader.check(input, this.#limits.strict, extra);
    const { record } = await readQueueHead(recipeStore(this.#deps.source, options), this.#queue);
    return record === undefined ? undefined : this.#toLeader(record);
  }

  observe(options = NO_OPTIONS, extra?: unknown): AsyncIterable<ElectionLeader<Out>> {
    return withDeferredError(() => {
      const { source } = this.#deps;
      const signal = streamSignal(source, OPTIONS.observe.check(options, this.#limits.strict, extra).signal);
      source.checkOpen();
      const atCall = source.channel.startRevision?.(this.#queue.start, 'linearizable', { signal });
      // After a failure the observer starts at the latest revision, and retries or throws there.
      const start = Promise.resolve(atCall).catch(() => LATEST_REVISION);
      return this.#observe(start, signal);
    });
  }

  async *#observe(
    atCall: Promise<number | undefined>,
    signal: AbortSignal,
  ): AsyncGenerator<ElectionLeader<Out>, void, undefined> {
    const store = recipeStore(this.#deps.source, { signal });
    for await (const record of observeLeader(store, this.#queue, signal, await atCall))
      yield this.#toLeader(record);
  }

  async #proclaim(held: HeldEntry, value: In, options: CallOptions): Promise<void> {
    checkSignal(held.signal);
    const { done } = await setEntryValue(
      recipeStore(this.#deps.source, options),
      held.entry,
      this.#encodeValue(value),
    );
    if (!done) throw new KvError('NOT_ELECTED', 'the office is lost');
  }

  #encodeValue(value: In): Uint8Array {
    // Copy the value: the caller may reuse its buffer while the campaign waits.
    return new Uint8Array(valueBytes(value, this.#form, this.#limits));
  }

  #toLeader(record: StoredRecord): ElectionLeader<Out> {
    return {
      // Copy the key, which the observer goes on to watch.
      key: new Uint8Array(userKey(record.key)),
      value: this.#form.decode(record.value, record.key),
      fence: record.createRevision,
      revision: record.modRevision,
      lease: record.lease,
    };
  }
}

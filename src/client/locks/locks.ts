/** Implements the store's `lock` and `election` on top of a queue of contenders (recipes/lock_queue.ts). */
import { KvError } from '../../errors.ts';
import { userKey } from '../../kv/model/keyspace.ts';
import {
  checkSignal,
  type LockQueue,
  queueOf,
  readQueueHead,
  setEntryValue,
} from '../../recipes/lock_queue.ts';
import { observeLeader } from '../../recipes/observe.ts';
import type { StoredRecord } from '../../record.ts';
import { storedKeyOf } from '../requests/key_range.ts';
import { type EntryCodec, type StoreLimits, valueBytes } from '../requests/operations.ts';
import type { ContendOptions, Election, ElectionLeader, Leadership, Lock } from '../types/lock_types.ts';
import type { CallOptions, Key } from '../types/store_types.ts';
import { type ContenderDeps, contend, type HeldEntry } from './contender.ts';
import { recipeStore } from './recipe_channel.ts';

/** The length of the key suffix after the name: a slash and a signed hexadecimal lease id. */
const ENTRY_SUFFIX_BYTES = 18;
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
  options: ContendOptions = NO_OPTIONS,
): Promise<Lock> {
  const held = await contend(deps, queueForName(name, limits), NO_BYTES, options);
  const release = (callOptions?: CallOptions): Promise<void> => held.releaseEntry(callOptions);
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

  async campaign(value: In, options: ContendOptions = NO_OPTIONS): Promise<Leadership<In>> {
    const held = await contend(this.#deps, this.#queue, this.#encodeValue(value), options);
    return Object.assign(held, {
      proclaim: (next: In, callOptions?: CallOptions) => this.#proclaim(held, next, callOptions),
      resign: (callOptions?: CallOptions) => held.releaseEntry(callOptions),
    });
  }

  async leader(options: CallOptions = NO_OPTIONS): Promise<ElectionLeader<Out> | undefined> {
    const { record } = await readQueueHead(recipeStore(this.#deps.source, options), this.#queue);
    return record === undefined ? undefined : this.#toLeader(record);
  }

  async *observe({
    signal: given,
  }: {
    readonly signal?: AbortSignal | undefined;
  } = {}): AsyncGenerator<ElectionLeader<Out>, void, undefined> {
    const { source } = this.#deps;
    source.checkOpen();
    const { signal: closed } = source.closeController;
    const signal = given === undefined ? closed : AbortSignal.any([given, closed]);
    for await (const record of observeLeader(recipeStore(source, { signal }), this.#queue, signal)) {
      yield this.#toLeader(record);
    }
  }

  async #proclaim(held: HeldEntry, value: In, options: CallOptions = NO_OPTIONS): Promise<void> {
    checkSignal(held.signal);
    const { done } = await setEntryValue(
      recipeStore(this.#deps.source, options),
      held.entry,
      this.#encodeValue(value),
    );
    if (!done) throw new KvError('NOT_ELECTED', 'the office is lost');
  }

  #encodeValue(value: In): Uint8Array {
    return valueBytes(value, this.#form, this.#limits);
  }

  #toLeader(record: StoredRecord): ElectionLeader<Out> {
    return {
      key: userKey(record.key),
      value: this.#form.decode(record.value),
      fence: record.createRevision,
      revision: record.modRevision,
      lease: record.lease,
    };
  }
}

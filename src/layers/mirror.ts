/**
 * `kvorum/mirror`: a local copy of a prefix, which a watch keeps current and which is read synchronously.
 *
 * Invariants:
 * - Reads show the prefix exactly as it was at `revision`. A new copy is loaded aside and swapped in at once.
 * - The copy is confirmed as of time T once it has reached a revision that a linearizable read, sent at T,
 *   returned. Neither a silent watch nor a cut-off node can confirm it.
 * - Every read checks the clock, except within a burst (see `#checkClock`).
 * - After it has opened, only `close` ends the mirror. It retries after every error, and reads report it.
 */

import { internalsOf, type StoreInternals } from '../client/internals.ts';
import { storedKeyOf } from '../client/requests/key_range.ts';
import { KnownOptions } from '../client/requests/known_options.ts';
import { callOptions, wholeFrom } from '../client/requests/option_names.ts';
import { decodeTuple, encodeTuple, isTuple, tupleText } from '../client/requests/tuples.ts';
import { streamSignal } from '../client/store_streams.ts';
import type { CallOptions, Codec, Store, Tuple } from '../client/types/store_types.ts';
import { AFTER_PARTS } from '../foundation/encoding/tuple_layout.ts';
import { asError, invalidArgument, KvError, messageOf } from '../foundation/errors.ts';
import { backoffMs, withJitter } from '../foundation/pacing/backoff.ts';
import { elapsedMs, type Moment, momentOf } from '../foundation/pacing/moment.ts';
import { sleep } from '../foundation/pacing/sleep.ts';
import type { Ports } from '../foundation/ports.ts';
import { MAX_TIMER_MS } from '../foundation/ports.ts';
import { withCallerStack } from '../foundation/process/caller_stack.ts';
import { emitWarning } from '../foundation/process/warnings.ts';
import { type CopyWrite, MirrorCopy } from './mirror_copy.ts';

/** The options of `mirror`. */
export interface MirrorOptions {
  /**
   * Reads fail with STALE if the copy may be older than this. At least 100, and 5,000 by default. The mirror
   * confirms its copy with four linearizable reads in this time.
   */
  readonly maxStaleMs?: number | undefined;
  /**
   * Bounds the stored keys and values, plus 128 bytes a key. Defaults to 64 MiB. Above it, reads throw
   * QUOTA_EXCEEDED until the prefix has shrunk and is reloaded.
   */
  readonly maxBytes?: number | undefined;
  /** Receives errors of listeners and decoding, and those that block reads. Default: a process warning. */
  readonly onError?: ((error: Error) => void) | undefined;
}

/** What one revision, or a reload, has changed. */
export interface MirrorChange<V, K> {
  readonly revision: number;
  /** The value is undefined for a deleted key. Keys whose value cannot be decoded are left out. */
  readonly changes: readonly { readonly key: K; readonly value: V | undefined }[];
}

/**
 * A local copy of a prefix. `get`, `has`, `size` and `entries` throw STALE beyond `maxStaleMs`. An expired
 * key vanishes when the store deletes it. Reads throw PERMISSION_DENIED if the user loses the right to read
 * the prefix. After the cluster is restored from a backup, they throw CLUSTER_MISMATCH or STALE: connect
 * again and open a new mirror.
 */
export interface Mirror<V, K = string> extends AsyncDisposable {
  /**
   * Takes the whole key, prefix included. All callers share the value, so do not modify it. Throws
   * INVALID_ARGUMENT for a key outside the prefix, and for a tuple prefix itself. A value that cannot be
   * decoded makes its own `get` and `entries` throw.
   */
  get(key: K): V | undefined;
  has(key: K): boolean;
  readonly size: number;
  /** Returns all keys and values at one revision, in key order. */
  entries(): [K, V][];
  /** The store's revision that the copy shows. */
  readonly revision: number;
  /** The copy has every write that was acknowledged longer ago than this. */
  readonly staleMs: number;
  /**
   * Calls the listener after each change. Returns a function that unsubscribes it. A listener that throws
   * does not stop the mirror.
   */
  onChange(listener: (change: MirrorChange<V, K>) => unknown): () => void;
  /** Waits until the copy has reached a revision, such as that of a write. Default timeout: 10 s. */
  until(revision: number, options?: CallOptions): Promise<void>;
  /** Stops the mirror, and leaves the store open. */
  close(): Promise<void>;
}

const OPTIONS = new KnownOptions<MirrorOptions>('mirror', {
  maxStaleMs: wholeFrom(100),
  maxBytes: wholeFrom(1),
  onError: { allowed: 'a function', accepts: (value) => typeof value === 'function' },
});
const UNTIL_OPTIONS = callOptions('until');
const DEFAULT_MAX_STALE_MS = 5_000;
const DEFAULT_MAX_BYTES = 64 * 1024 * 1024;
const WAIT_MS = 10_000;
/** Bounds how long `until` waits for a revision that changed nothing below the prefix. */
const MAX_PROGRESS_MS = 250;
const MIN_RETRY_MS = 50;
const MAX_RETRY_MS = 1_000;
/** An error that needs a remedy is retried seldom, because each attempt loads the prefix. */
const MAX_FAILED_RETRY_MS = 30_000;
const MIN_PATIENCE_MS = 1_000;
const BURST_READS = 64;
const BURST_MS = 1;
const RAW: Codec<Uint8Array> = { encode: (bytes) => bytes, decode: (bytes) => bytes };

/**
 * Loads the keys below a prefix and keeps them current. Keys are strings or tuples, as the prefix is. It
 * waits for the load, and then for as long as the copy gains on the store, but fails with TIMEOUT after 10
 * seconds in which it has not. A key below a tuple prefix that is no tuple makes the mirror fail with
 * UNSUPPORTED.
 * @throws KvError INVALID_ARGUMENT, QUOTA_EXCEEDED, or any read error
 */
export function mirror<In, Out, K>(
  store: Store<In, Out, K>,
  prefix: string,
  options?: MirrorOptions,
): Promise<Mirror<Out, string>>;
export function mirror<In, Out, K>(
  store: Store<In, Out, K>,
  prefix: Tuple,
  options?: MirrorOptions,
): Promise<Mirror<Out, Tuple>>;
export async function mirror<In, Out, K>(
  store: Store<In, Out, K>,
  prefix: MirrorKey,
  options: MirrorOptions = {},
): Promise<Mirror<Out, string> | Mirror<Out, Tuple>> {
  const checked = internalsOf(store).core.checked(OPTIONS, options, undefined);
  const raw = store.withCodec(RAW);
  if (typeof prefix === 'string')
    return new LiveMirror(store, raw.withTextKeys(), prefix, TEXT_KEYS, checked).open();
  if (isTuple(prefix)) return new LiveMirror(store, raw.withTupleKeys(), prefix, TUPLE_KEYS, checked).open();
  throw invalidArgument(`the prefix of a mirror must be a string or a tuple, not ${typeof prefix}`);
}

type MirrorKey = string | Tuple;

/** Converts between keys and the strings by which a copy holds them. */
interface KeyIds<K> {
  /** Returns undefined for a key of another kind. */
  idOf(key: K): string | undefined;
  keyOf(id: string): K;
  readonly encoding: 'utf8' | 'latin1';
}
const TEXT_KEYS: KeyIds<string> = {
  idOf: (key) => (typeof key === 'string' ? key : undefined),
  keyOf: (id) => id,
  encoding: 'utf8',
};
const TUPLE_KEYS: KeyIds<Tuple> = {
  idOf: (key) => (isTuple(key) ? Buffer.from(encodeTuple(key)).toString('latin1') : undefined),
  keyOf: (id) => decodeTuple(Buffer.from(id, 'latin1'))!,
  encoding: 'latin1',
};

class LiveMirror<V, K extends MirrorKey> implements Mirror<V, K> {
  readonly #source: Store<Uint8Array, Uint8Array, K>;
  readonly #internals: StoreInternals<never, V, unknown>;
  readonly #ports: Ports;
  readonly #prefix: K;
  readonly #prefixId: string;
  readonly #ids: KeyIds<K>;
  /** Saves `get` an indirect call. */
  readonly #hasTextKeys: boolean;
  readonly #options: MirrorOptions;
  readonly #maxStaleMs: number;
  readonly #closer = new AbortController();
  /** Aborts when the mirror or its store closes. */
  readonly #signal: AbortSignal;
  readonly #listeners = new Set<(change: MirrorChange<V, K>) => unknown>();
  readonly #waiters = new Set<() => void>();
  #loops: Promise<unknown> | undefined;
  #copy: MirrorCopy<V>;
  #revision = 0;
  #isLoaded = false;
  #needsLoad = true;
  /** Ends the current watch, which is then opened again. */
  #watch = new AbortController();
  #lastUpdateMs = 0;
  #confirmed: Moment = { monotonicMs: Number.NEGATIVE_INFINITY, wallMs: 0 };
  /** The store's revisions that the copy has yet to reach, oldest first. */
  #probes: { readonly sent: Moment; readonly revision: number }[] = [];
  /** Blocks reads until a new copy is loaded. */
  #failure: Error | undefined;
  /** Explains a STALE. */
  #lastError: unknown;
  #uncheckedReads = 0;
  #burstReads = 0;
  #burstStartMs = 0;
  #isBurstEnding = false;

  constructor(
    store: Store<never, V, unknown>,
    source: Store<Uint8Array, Uint8Array, K>,
    prefix: K,
    ids: KeyIds<K>,
    options: MirrorOptions,
  ) {
    this.#source = source;
    this.#internals = internalsOf(store);
    this.#ports = this.#internals.core.ports;
    this.#prefixId = ids.idOf(prefix)!;
    this.#prefix = ids.keyOf(this.#prefixId);
    this.#ids = ids;
    this.#hasTextKeys = typeof prefix === 'string';
    this.#options = options;
    this.#maxStaleMs = options.maxStaleMs ?? DEFAULT_MAX_STALE_MS;
    this.#copy = this.#emptyCopy();
    this.#signal = streamSignal(this.#internals.core, this.#closer.signal);
    const onClosed = (): void => this.#fail(new KvError('CLOSED', 'the mirror was closed'));
    // Node keeps a combined signal alive for as long as it has a listener.
    this.#signal.addEventListener('abort', onClosed, { once: true });
  }

  async open(): Promise<this> {
    try {
      this.#loops = this.#followForever();
      await this.#wait(() => this.#isLoaded, 'load', { timeoutMs: Number.POSITIVE_INFINITY });
      this.#loops = Promise.all([this.#loops, this.#probeForever()]);
      await this.#catchUp();
      return this;
    } catch (error) {
      await this.close();
      throw withCallerStack(error);
    }
  }

  get(key: K): V | undefined {
    if (--this.#uncheckedReads < 0) this.#checkClock();
    const id = this.#hasTextKeys && typeof key === 'string' ? key : this.#ids.idOf(key);
    const value = id === undefined ? undefined : this.#copy.values.get(id);
    if (value !== undefined) return value;
    const { errors } = this.#copy;
    this.#checkKey(key, id);
    if (errors.size > 0 && errors.has(id)) throw errors.get(id);
    return undefined;
  }

  has(key: K): boolean {
    if (--this.#uncheckedReads < 0) this.#checkClock();
    const id = this.#ids.idOf(key);
    this.#checkKey(key, id);
    return this.#copy.values.has(id) || this.#copy.errors.has(id);
  }

  get size(): number {
    this.#checkFresh();
    return this.#copy.values.size + this.#copy.errors.size;
  }

  entries(): [K, V][] {
    this.#checkFresh();
    const { values, errors } = this.#copy;
    if (errors.oldest !== undefined) throw errors.oldest.value;
    const entries: { id: string; value: V; bytes: Buffer }[] = [];
    values.forEach(
      (value, id) => void entries.push({ id, value, bytes: Buffer.from(id, this.#ids.encoding) }),
    );
    return entries
      .sort((a, b) => a.bytes.compare(b.bytes))
      .map(({ id, value }) => [this.#ids.keyOf(id), value]);
  }

  get revision(): number {
    return this.#revision;
  }

  get staleMs(): number {
    return elapsedMs(this.#ports.clock, this.#confirmed);
  }

  onChange(listener: (change: MirrorChange<V, K>) => unknown): () => void {
    if (typeof listener !== 'function')
      throw invalidArgument(`onChange takes a function, not ${typeof listener}`);
    if (this.#signal.aborted) throw this.#failure;
    // Wrapped, so that each subscription of one function ends on its own.
    const subscription = (change: MirrorChange<V, K>): unknown => listener(change);
    this.#listeners.add(subscription);
    return () => void this.#listeners.delete(subscription);
  }

  async until(revision: number, options: CallOptions = {}): Promise<void> {
    const checked = this.#internals.core.checked(UNTIL_OPTIONS, options, undefined);
    if (!wholeFrom(0).accepts(revision))
      throw invalidArgument(`until takes the revision of a write, a whole number; got ${String(revision)}`);
    await this.#wait(() => this.#revision >= revision, `reach revision ${revision}`, checked);
  }

  async close(): Promise<void> {
    this.#closer.abort();
    await this.#loops;
    this.#listeners.clear();
    this.#copy = this.#emptyCopy();
  }

  [Symbol.asyncDispose](): Promise<void> {
    return this.close();
  }

  /** Waits for as long as the copy gains on the store. @throws KvError as `#wait` */
  async #catchUp(): Promise<void> {
    for (let lagBefore = Number.POSITIVE_INFINITY; ;) {
      const before = this.#revision;
      try {
        return await this.#wait(() => this.staleMs <= this.#maxStaleMs, 'catch up with the store', {});
      } catch (error) {
        const lag = (this.#probes.at(-1)?.revision ?? Number.POSITIVE_INFINITY) - this.#revision;
        if (this.#failure !== undefined || this.#revision === before || lag >= lagBefore) throw error;
        lagBefore = lag;
      }
    }
  }

  /** A key outside the prefix may well exist, so "missing" would be a wrong answer. */
  #checkKey(key: K, id: string | undefined): asserts id is string {
    const prefixId = this.#prefixId;
    const next = id?.[prefixId.length] ?? AFTER_PARTS;
    // A tuple is not below itself, and neither is one whose last part only begins like its own.
    if (id?.startsWith(prefixId) && (this.#hasTextKeys || next !== AFTER_PARTS)) return;
    const show = (one: unknown): string => (isTuple(one) ? tupleText(one) : JSON.stringify(String(one)));
    const problem = `the key ${show(key)} is not below the mirror's prefix ${show(this.#prefix)}`;
    if (id === prefixId)
      throw invalidArgument(`${problem}: read it from the store, or mirror a shorter prefix`);
    throw invalidArgument(`${problem}: pass the whole key, as a string or a tuple like the prefix`);
  }

  /** @throws KvError STALE, CLOSED, or the error that stopped the updates */
  #checkFresh(): void {
    if (this.#failure !== undefined) throw this.#failure;
    const staleMs = Math.ceil(this.staleMs);
    const maxStaleMs = this.#maxStaleMs;
    if (staleMs <= maxStaleMs) return;
    const cause = this.#lastError;
    const problem = `the mirror was last confirmed ${staleMs} ms ago, allowed: at most ${maxStaleMs}`;
    const reason = cause === undefined ? '' : ` (${messageOf(cause)})`;
    throw new KvError('STALE', `${problem}${reason}; try again, or read from the store`, {
      cause,
      details: { staleMs, maxStaleMs },
    });
  }

  /**
   * The clock costs more than a lookup, but a timer cannot replace it: after a pause, reads may run before
   * the timer does. So only a burst of reads skips the clock, for BURST_READS at a time and never beyond the
   * current synchronous run.
   */
  #checkClock(): void {
    this.#uncheckedReads = 0;
    this.#checkFresh();
    const nowMs = this.#ports.clock.monotonicMs();
    if (nowMs - this.#burstStartMs > BURST_MS) {
      this.#burstStartMs = nowMs;
      this.#burstReads = 0;
    }
    if (++this.#burstReads <= BURST_READS) return;
    this.#uncheckedReads = BURST_READS;
    if (this.#isBurstEnding) return;
    this.#isBurstEnding = true;
    this.#ports.timers.soon(() => {
      this.#isBurstEnding = false;
      this.#uncheckedReads = 0;
      this.#burstReads = 0;
    });
  }

  async #followForever(): Promise<void> {
    for (let failures = 0; !this.#signal.aborted;) {
      const before = this.#revision;
      try {
        await this.#follow();
      } catch (error) {
        if (this.#signal.aborted) return;
        this.#lastError = error;
        const isCompacted = error instanceof KvError && error.code === 'COMPACTED';
        const isTransient = error instanceof KvError && error.retryable && this.#isLoaded;
        this.#needsLoad ||= !isTransient;
        if (!isCompacted && !isTransient) this.#fail(asError(error));
        if (this.#revision > before) failures = 0;
        const maxMs = this.#failure === undefined ? MAX_RETRY_MS : MAX_FAILED_RETRY_MS;
        const delayMs = withJitter(backoffMs(MIN_RETRY_MS, maxMs, ++failures), this.#ports.random);
        await sleep(this.#ports, delayMs, this.#signal);
      }
    }
  }

  /** Runs one watch, which begins with a new copy if one is needed. */
  async #follow(): Promise<void> {
    this.#watch = new AbortController();
    const signal = AbortSignal.any([this.#signal, this.#watch.signal]);
    const sent = momentOf(this.#ports.clock);
    const loading = this.#emptyCopy();
    const start = this.#needsLoad ? { withState: true } : { fromRevision: this.#revision + 1 };
    const progressMs = Math.min(Math.floor(this.#maxStaleMs / 8), MAX_PROGRESS_MS);
    const updates = this.#source.watchRevisions({ prefix: this.#prefix, ...start, progressMs, signal });
    for await (const update of updates) {
      if (signal.aborted) return;
      const { revision } = update;
      if (update.type === 'state') {
        loading.apply(
          update.entries.map(({ key, value, modRevision }) => this.#write(key, value, modRevision)),
        );
        if (!update.more) this.#swapIn(loading, revision, sent);
      } else if (update.type === 'changes') {
        this.#advance(revision, this.#apply(update.events, revision));
      } else if (revision > this.#revision) this.#advance(revision, []);
    }
  }

  /** Returns the changed ids. It is a separate method, so that a waiting `#follow` keeps no pooled key. */
  #apply(events: readonly { key: K; value: Uint8Array | undefined }[], revision: number): string[] {
    const writes = events.map(({ key, value }) => this.#write(key, value, revision));
    this.#copy.apply(writes);
    return writes.map(({ id }) => id);
  }

  #write(key: K, bytes: Uint8Array | undefined, revision: number): CopyWrite {
    return { id: this.#ids.idOf(key)!, storedKey: storedKeyOf(key, this.#internals.limits), bytes, revision };
  }

  #emptyCopy(): MirrorCopy<V> {
    return new MirrorCopy(this.#internals.form.decode, this.#options.maxBytes ?? DEFAULT_MAX_BYTES);
  }

  /** @param sent When the linearizable read of the copy began. */
  #swapIn(copy: MirrorCopy<V>, revision: number, sent: Moment): void {
    const changed = copy.changedSince(this.#copy);
    this.#copy = copy;
    this.#isLoaded = true;
    this.#needsLoad = false;
    this.#failure = undefined;
    this.#confirm(sent);
    this.#advance(revision, changed);
  }

  #advance(revision: number, changed: readonly string[]): void {
    this.#revision = revision;
    this.#lastUpdateMs = this.#ports.clock.monotonicMs();
    this.#confirmReached();
    const { values, errors } = this.#copy;
    for (const id of changed) if (errors.has(id)) this.#report(errors.get(id));
    if (this.#listeners.size === 0) return;
    const changes = changed
      .filter((id) => !errors.has(id))
      .map((id) => ({ key: this.#ids.keyOf(id), value: values.get(id) }));
    if (changes.length === 0) return;
    for (const listener of [...this.#listeners]) {
      if (!this.#listeners.has(listener)) continue;
      (async () => listener({ revision, changes }))().catch((error) => this.#report(error));
    }
  }

  async #probeForever(): Promise<void> {
    const { clock } = this.#ports;
    const intervalMs = this.#maxStaleMs / 4;
    const minStallMs = Math.max(2 * intervalMs, MIN_PATIENCE_MS);
    let patienceMs = minStallMs;
    let keptUpMs = clock.monotonicMs();
    while (!this.#signal.aborted) {
      const sentMs = clock.monotonicMs();
      const wasBehind = this.#probes.length > 0;
      const isAnswered = await this.#probe();
      if (!wasBehind || this.#lastUpdateMs > keptUpMs) patienceMs = minStallMs;
      if (!wasBehind || this.#lastUpdateMs > keptUpMs || this.#needsLoad) keptUpMs = clock.monotonicMs();
      else if (isAnswered && sentMs - keptUpMs > patienceMs) {
        // The store advances but the watch does not: its node may be cut off. It may also be reading a long
        // history, so each new watch gets more time.
        this.#watch.abort();
        keptUpMs = clock.monotonicMs();
        patienceMs = Math.min(2 * patienceMs, MAX_FAILED_RETRY_MS);
      }
      await sleep(this.#ports, Math.max(1, sentMs + intervalMs - clock.monotonicMs()), this.#signal);
    }
  }

  /** Reads the store's revision through the prefix, which may be all that this user can read. */
  async #probe(): Promise<boolean> {
    const sent = momentOf(this.#ports.clock);
    const call = { signal: this.#signal, timeoutMs: Math.min(this.#maxStaleMs, WAIT_MS) };
    try {
      const { revision } = await this.#source.range(this.#prefix, { limit: 1, keysOnly: true, ...call });
      this.#probes = this.#probes.filter((one) => sent.monotonicMs - one.sent.monotonicMs < this.#maxStaleMs);
      this.#probes.push({ sent, revision });
      this.#confirmReached();
      return true;
    } catch (error) {
      this.#lastError = error;
      return false;
    }
  }

  #confirmReached(): void {
    while (this.#probes.length > 0 && this.#probes[0]!.revision <= this.#revision)
      this.#confirm(this.#probes.shift()!.sent);
    for (const wake of this.#waiters) wake();
  }

  #confirm(moment: Moment): void {
    if (moment.monotonicMs >= this.#confirmed.monotonicMs) this.#confirmed = moment;
    this.#lastError = undefined;
  }

  #fail(error: Error): void {
    // Before the first load, `open` throws the error.
    const isNews = this.#failure === undefined && this.#isLoaded && !this.#signal.aborted;
    this.#failure = error;
    this.#uncheckedReads = 0;
    for (const wake of this.#waiters) wake();
    if (isNews) this.#report(error);
  }

  #report(error: unknown): void {
    const warn = (thrown: unknown): void => emitWarning(`mirror: ${messageOf(thrown)}`, 'KVORUM_MIRROR');
    (async () => (this.#options.onError ?? warn)(asError(error)))().catch(warn);
  }

  /** @throws KvError TIMEOUT, CANCELLED, CLOSED, or the error that stopped the updates */
  #wait(isDone: () => boolean, goal: string, { signal, timeoutMs }: CallOptions): Promise<void> {
    const limitMs = timeoutMs ?? WAIT_MS;
    return new Promise((resolve, reject) => {
      const end = (error?: Error): void => {
        timer?.cancel();
        this.#waiters.delete(wake);
        signal?.removeEventListener('abort', wake);
        if (error === undefined) resolve();
        else reject(error);
      };
      const wake = (): void => {
        if (signal?.aborted) end(new KvError('CANCELLED', 'the wait for the mirror was cancelled'));
        else if (this.#failure !== undefined || isDone()) end(this.#failure);
      };
      const expire = (): void => {
        const message = `the mirror did not ${goal} within ${limitMs} ms: it is at revision ${this.#revision}`;
        end(new KvError('TIMEOUT', message, { cause: this.#lastError }));
      };
      const timer = limitMs > MAX_TIMER_MS ? undefined : this.#ports.timers.after(limitMs, expire);
      this.#waiters.add(wake);
      signal?.addEventListener('abort', wake);
      wake();
    });
  }
}

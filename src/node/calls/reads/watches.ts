/**
 * A node's watches. Connects apply to the watch hub (kv/watch/watch_hub.ts) and reads history for lagging
 * watchers.
 *
 * History is read for one watcher at a time, yielding between pages. A watcher that is catching up holds back
 * automatic compaction (`lowestNeeded`). A watcher with a stalled consumer does not, and ends with COMPACTED
 * if compaction overtakes it.
 *
 * Invariant: an error in a consumer ends only its watch. It never reaches the applier, which delivers events.
 */
import { asError, isCorruptionError, KvError } from '../../../foundation/errors.ts';
import type { TimerHandle, Timers } from '../../../foundation/ports.ts';
import { keyAfter, type ScanPage } from '../../../foundation/record.ts';
import type { NodeConfig } from '../../../foundation/settings/config.ts';
import { nextTurn } from '../../../foundation/turns.ts';
import { MAX_KEY_BYTES } from '../../../kv/model/limits.ts';
import type { StateMachine } from '../../../kv/state_machine.ts';
import { WatchHistoryCollector } from '../../../kv/watch/watch_history.ts';
import { type LaggingWatcher, WatchHub } from '../../../kv/watch/watch_hub.ts';
import type { Identity } from '../../../service/identity.ts';
import {
  LEFT_BEHIND,
  type ResponseMemory,
  type WatchHandle,
  type WatchSink,
} from '../../../service/service.ts';
import type { Engine } from '../../../storage/engine/engine_port.ts';
import { heapShareBytes } from '../../../storage/process_memory.ts';
import type { WatchRequest } from '../../../wire/messages/messages.ts';
import { previousTooLarge } from '../../../wire/messages/watch_revisions.ts';
import type { StopReason } from '../../stop_reason.ts';
import type { AuthGate } from '../auth/auth_gate.ts';
import { WatchMemory } from './watch_memory.ts';

/** Maximum size of the historical events collected for one delivery. */
const MAX_HISTORY_BYTES = 1024 * 1024;
const MAX_PAGE_BYTES = 1024 * 1024;
/** The previous values of one revision may always take this much, even if `maxRangeBytes` is lower. */
const MIN_PREVIOUS_BYTES = Math.max(64 * 1024 * 1024, heapShareBytes('previousValues'));
const PAGE_RECORDS = 1_000;
/** If a pass over history stays within its budget, the next reads this many times the revisions. */
const PASS_GROWTH = 16;
const PROGRESS_INTERVAL_MS = 5_000;
/** Total queue limit across all watchers, as a multiple of the per-watcher limit. */
export const TOTAL_QUEUE_FACTOR = 16;

interface WatchesOptions {
  readonly engine: Pick<Engine, 'versions'>;
  readonly stateMachine: StateMachine;
  readonly config: NodeConfig;
  /** Limits the events queued for all watchers together, if one full queue fits in it. */
  readonly maxQueuedBytes?: number;
  readonly timers: Timers;
  /** Returns a promise for the end of the running snapshot install (snapshots.ts), if any. */
  readonly pendingInstall: () => Promise<void> | undefined;
  /** Whether this is a single node, so no peer has an intact copy of corrupt data. */
  readonly isSingleNode: () => boolean;
  /** Whether progress may be reported now. By default it always may. */
  readonly isCurrent?: () => boolean;
  readonly onFailure: (error: unknown) => void;
}

export const leftBehindError = (): KvError =>
  new KvError(
    'UNAVAILABLE',
    'this node is behind and applies no writes: resume the watch on another node, after the last revision received',
    { details: { reason: LEFT_BEHIND } },
  );

export class Watches {
  onStart: (() => void) | undefined;
  readonly #options: WatchesOptions;
  readonly #hub: WatchHub;
  readonly #open = new Map<number, OpenWatch & CatchUpPace>();
  /** Runs while there are watches. */
  #progressTimer: TimerHandle | undefined;
  /** Settles when the last watcher with a deferred revision has been resumed. */
  #lastDeferred: Promise<void> = Promise.resolve();
  #reading = false;
  #closed = false;
  /** Number of snapshot restores so far. */
  #restores = 0;
  /** The revision of the last round of progress notifications. */
  #progressRevision = 0;

  constructor(options: WatchesOptions) {
    this.#options = options;
    const { stateMachine, config, maxQueuedBytes = Number.POSITIVE_INFINITY } = options;
    this.#hub = new WatchHub({
      store: stateMachine,
      maxTotalQueueBytes: Math.min(
        config.maxWatchQueueBytes * TOTAL_QUEUE_FACTOR,
        Math.max(config.maxWatchQueueBytes, maxQueuedBytes),
      ),
      onInterest: (watching, previousWanted) => {
        stateMachine.writer.onEvents = watching
          ? (revision, events, lacksPrevious) => this.#hub.publish(revision, events, lacksPrevious)
          : undefined;
        stateMachine.writer.eventsWithPrevious = previousWanted;
        stateMachine.writer.watches = watching ? (key) => this.#hub.watches(key) : undefined;
      },
      onDeferred: (id) => this.#resumeLater(id),
      onLagging: () => this.#wake(),
    });
    // A quiet watch resumes after its last progress notification, which must not be compacted.
    stateMachine.onCompacted = () => {
      if (stateMachine.oldestWatchable > this.#progressRevision + 1) this.#sendProgress();
    };
  }

  get open(): Iterable<OpenWatch> {
    return this.#open.values();
  }

  get count(): number {
    return this.#hub.size;
  }

  /** Number of watchers that are catching up from history. */
  get laggingCount(): number {
    return this.#hub.waitingCount;
  }

  /** Total size of the events queued for slow watchers. */
  get queuedBytes(): number {
    return this.#hub.totalQueuedBytes;
  }

  /** @throws KvError COMPACTED, INVALID_ARGUMENT, KEY_TOO_LARGE */
  start(
    request: WatchRequest,
    consumer: WatchSink,
    identity?: Identity,
    responseMemory?: ResponseMemory,
  ): WatchHandle {
    if (this.#closed) throw new KvError('UNAVAILABLE', 'the node is stopping');
    const { start, end, fromRevision, prevKv, filters } = request;
    // History is read in the background, where the engine's refusal of such a bound would stop the node.
    if (Math.max(start.length, end?.length ?? 0) > MAX_KEY_BYTES + 2)
      throw new KvError('KEY_TOO_LARGE', `the start or end key of the watch exceeds ${MAX_KEY_BYTES} bytes`);
    const memory =
      responseMemory &&
      new WatchMemory({
        memory: responseMemory,
        onRetry: () => this.#hub.resume(id),
        onFailure: (error) => this.#hub.fail(id, error),
      });
    const sink: WatchSink = {
      deliver: (batch) => {
        try {
          return consumer.deliver(batch);
        } catch (cause) {
          this.#report(cause);
          this.#hub.fail(id, new KvError('INTERNAL', 'failed to deliver watch events', { cause }));
          return false;
        } finally {
          memory?.release();
        }
      },
      pauseIfFull: () => {
        const isFull = consumer.pauseIfFull?.() ?? false;
        if (isFull) memory?.release();
        return isFull;
      },
      end: (error) => {
        try {
          consumer.end(error);
        } catch (cause) {
          this.#report(cause);
        }
      },
    };
    const id = this.#hub.register({
      start,
      end,
      fromRevision,
      prevKv,
      filters,
      maxQueueBytes: this.#options.config.maxWatchQueueBytes,
      sink: {
        deliver: (revision, events) =>
          (events.length === 0 && this.#options.isCurrent?.() === false) ||
          sink.deliver({ revision, events }),
        admit: memory && ((bytes) => memory.admit(bytes)),
        end: (error) => {
          memory?.release();
          this.#open.delete(id);
          sink.end(error);
        },
      },
    });
    const handle: WatchHandle = {
      fromRevision: this.#hub.nextRevision(id) ?? fromRevision,
      resume: () => this.#hub.resume(id),
      progress: () => this.#hub.progress(id),
      cancel: () => {
        memory?.release();
        this.#open.delete(id);
        this.#hub.cancel(id);
      },
    };
    // Copies, because the request's keys may be views of a large frame.
    this.#open.set(id, {
      identity,
      start: new Uint8Array(start),
      end: end && new Uint8Array(end),
      sink,
      handle,
      passRevisions: Number.POSITIVE_INFINITY,
    });
    this.#progressTimer ??= this.#options.timers.every(PROGRESS_INTERVAL_MS, () => this.#sendProgress());
    this.onStart?.();
    return handle;
  }

  /** Returns the highest revision that can be compacted without ending a watcher that is catching up. */
  lowestNeeded(): number {
    let lowest = Number.POSITIVE_INFINITY;
    if (this.#open.size === 0) return lowest;
    for (const { fromRevision } of this.#hub.lagging()) lowest = Math.min(lowest, fromRevision - 1);
    return lowest;
  }

  /** Called before a snapshot is restored. Watchers then catch up from the snapshot's history. */
  beforeRestore(): void {
    this.#restores++;
    this.#hub.markAllLagging();
  }

  /** Ends all watches, because the node applies nothing. */
  abandon(): void {
    if (this.#open.size > 0) this.#hub.endAll(leftBehindError());
  }

  close(reason?: StopReason): void {
    if (this.#closed) return;
    this.#closed = true;
    this.#progressTimer?.cancel();
    const stopping = new KvError('UNAVAILABLE', 'the node is stopping: resume the watch on another node');
    this.#hub.endAll(reason?.(false) ?? stopping);
    this.#open.clear();
  }

  /** Hands an error to the boundary of the timers, which logs it. */
  #report(error: unknown): void {
    this.#options.timers.soon(() => {
      throw error;
    });
  }

  #sendProgress(): void {
    this.#progressRevision = this.#options.stateMachine.revision;
    for (const id of this.#open.keys()) this.#hub.progress(id);
    if (this.#open.size > 0) return;
    this.#progressTimer?.cancel();
    this.#progressTimer = undefined;
  }

  /** Resumes one watcher at a time. Two turns pass before each, because answers leave in the first. */
  #resumeLater(id: number): void {
    this.#lastDeferred = this.#lastDeferred.then(async () => {
      await nextTurn(this.#options.timers);
      await nextTurn(this.#options.timers);
      this.#hub.resume(id);
    });
  }

  #wake(): void {
    if (this.#reading || this.#closed) return;
    this.#reading = true;
    this.#catchUpAll().then(
      () => {
        this.#reading = false;
        // A watcher may have started lagging since the last check.
        if (this.#hub.lagging().length > 0) this.#wake();
      },
      (error) => {
        this.#reading = false;
        if (!this.#closed) this.#options.onFailure(error);
      },
    );
  }

  async #catchUpAll(): Promise<void> {
    // Yield first, so that `start` returns its handle before any event is delivered.
    await nextTurn(this.#options.timers);
    for (;;) {
      const lagging = this.#hub.lagging();
      if (lagging.length === 0) return;
      for (const watcher of lagging) {
        if (this.#closed) return;
        try {
          await this.#catchUp(watcher);
        } catch (error) {
          if (!(error instanceof KvError)) throw error;
          if (error.code === 'COMPACTED') this.#hub.fail(watcher.id, error);
          else if (isCorruptionError(error)) this.#hub.fail(watcher.id, this.#corruptHistoryError(error));
          else throw error;
        }
      }
    }
  }

  /**
   * Returns the error for a watcher that hit corrupt history. Only that watch fails, and its client can
   * resume on a peer.
   */
  #corruptHistoryError(cause: KvError): KvError {
    if (this.#options.isSingleNode()) return cause;
    return new KvError(
      'UNAVAILABLE',
      `history is corrupt on this node (${cause.message}): resume the watch on another node`,
      {
        cause,
      },
    );
  }

  async #catchUp(watcher: LaggingWatcher): Promise<void> {
    // A tree that awaits repair is incomplete, so reading it would silently skip events.
    await this.#awaitInstall();
    const open = this.#open.get(watcher.id);
    if (open === undefined) return;
    if (open.sink.pauseIfFull?.()) return this.#hub.pause(watcher.id);
    const restores = this.#restores;
    const { engine, stateMachine, config } = this.#options;
    const { id, fromRevision, prevKv } = watcher;
    const end = watcher.end ?? keyAfter(watcher.start);
    const toRevision = Math.min(stateMachine.revision, fromRevision + open.passRevisions - 1);
    const collector = new WatchHistoryCollector({
      fromRevision,
      toRevision,
      maxBytes: Math.min(MAX_HISTORY_BYTES, config.maxWatchQueueBytes * TOTAL_QUEUE_FACTOR),
      prevKv,
      maxPreviousBytes: Math.max(MIN_PREVIOUS_BYTES, config.maxRangeBytes),
    });
    let { start } = watcher;
    let after: { key: Uint8Array; modRevision: number } | undefined;
    for (;;) {
      const page: ScanPage = await engine.versions(
        {
          start,
          end,
          after,
          minRevision: collector.minRevision,
          maxRevision: collector.maxRevision,
          limit: PAGE_RECORDS,
          maxBytes: Math.min(MAX_PAGE_BYTES, config.maxWatchQueueBytes),
        },
        Math.max(1, fromRevision - 1),
      );
      collector.feed(page.records);
      const last = page.records.at(-1);
      if (!page.more || last === undefined) break;
      // The collector needs only a key's newest version before `fromRevision`.
      const isKeyDone = last.modRevision < fromRevision;
      if (isKeyDone) start = keyAfter(last.key);
      after = isKeyDone ? undefined : { key: new Uint8Array(last.key), modRevision: last.modRevision };
      await nextTurn(this.#options.timers);
      if (this.#closed) return;
    }
    await this.#awaitInstall();
    // After a restore, the pages may mix two states or lack history that the snapshot had compacted. Read
    // them again.
    if (this.#closed || restores !== this.#restores) return;
    const { events, completeUpTo, isNextTooLarge } = collector.finish();
    if (completeUpTo < toRevision) open.passRevisions = 2 * Math.max(1, completeUpTo + 1 - fromRevision);
    else open.passRevisions *= PASS_GROWTH;
    const state = this.#hub.catchUp(id, completeUpTo, events);
    // Earlier events go first, so that the error cannot overtake them in a listener's queue.
    if (isNextTooLarge && state === 'lagging' && events.length === 0)
      this.#hub.fail(id, previousTooLarge(completeUpTo + 1));
  }

  async #awaitInstall(): Promise<void> {
    for (let wait = this.#options.pendingInstall(); wait !== undefined; wait = this.#options.pendingInstall())
      await wait;
  }
}

/** A running watch, with what is needed to check its permission again. */
interface OpenWatch {
  readonly identity: Identity | undefined;
  readonly start: Uint8Array;
  readonly end: Uint8Array | undefined;
  readonly sink: WatchSink;
  readonly handle: WatchHandle;
}

interface CatchUpPace {
  /**
   * How many revisions the next pass over history asks for. A key's versions come newest first, so a pass
   * without a bound would read all of them to keep the oldest few.
   */
  passRevisions: number;
}

/**
 * Ends watches that have lost their permission. It wraps no watch, so delivering events costs nothing extra.
 *
 * Invariants:
 * - A watch is cancelled before the command after the revocation is applied.
 * - The client gets a denial only if it still holds after a read barrier. A lagging node may apply a
 *   revocation that was undone long ago.
 */
export class AuthWatches {
  readonly #gate: AuthGate;
  readonly #barrier: () => Promise<void>;

  /** @param barrier resolves when this node has applied every write that was acknowledged before the call */
  constructor(gate: AuthGate, barrier: () => Promise<void>) {
    this.#gate = gate;
    this.#barrier = barrier;
  }

  /** Call it after every change of users, permissions or signing keys. */
  endForbidden(watches: Iterable<OpenWatch>): void {
    for (const watch of watches) {
      try {
        this.#check(watch);
      } catch (error) {
        if (!(error instanceof KvError)) throw error;
        watch.handle.cancel();
        void this.#endReason(watch).then((reason) => watch.sink.end(reason));
      }
    }
  }

  /** A watch outlives its token's expiry, but not its signing key, its user or its permission. */
  #check({ identity, start, end }: OpenWatch): void {
    this.#gate.checkKeys(identity && { ...identity, expiresAtMs: 0 }, start, end);
  }

  /** Returns the error for a watch that failed the local permission check. */
  async #endReason(watch: OpenWatch): Promise<Error> {
    try {
      await this.#barrier();
      this.#check(watch);
    } catch (error) {
      return asError(error);
    }
    return new KvError(
      'UNAVAILABLE',
      'this node checked the watch against outdated permissions: resume the watch on another node',
    );
  }
}

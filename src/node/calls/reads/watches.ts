/**
 * A node's watches. `Watches` passes the events of applied writes to the watch hub (kv/watch/watch_hub.ts),
 * which delivers them live. For watchers that lag, it reads past events from storage.
 *
 * For example, a watch from revision 100 on a store at revision 500 begins as a lagging watcher. `Watches`
 * reads the versions of its range from 100 on and delivers them. Once the watcher has caught up, the hub
 * delivers events as they are applied.
 *
 * History is read for one range at a time, yielding between pages, and the watchers of that range share the
 * read. A watcher that is catching up holds back automatic compaction (`lowestNeeded`). A watcher whose
 * consumer is stuck does not hold compaction back, and ends with COMPACTED if its next revision is compacted.
 */
import { asError, isCorruptionError, KvError } from '../../../foundation/errors.ts';
import { nextTurn } from '../../../foundation/pacing/turns.ts';
import type { TimerHandle, Timers } from '../../../foundation/ports.ts';
import { compareKeys, keyAfter, type ScanPage } from '../../../foundation/record.ts';
import type { NodeConfig } from '../../../foundation/settings/config.ts';
import { EMPTY_BYTES, MAX_KEY_BYTES } from '../../../kv/model/limits.ts';
import type { StateMachine } from '../../../kv/state_machine.ts';
import { SharedBatches } from '../../../kv/watch/event_queue.ts';
import {
  type WatchHistory,
  WatchHistoryCollector,
  withPreviousVersions,
} from '../../../kv/watch/watch_history.ts';
import { type LaggingWatcher, WatchHub } from '../../../kv/watch/watch_hub.ts';
import { LEFT_BEHIND, type WatchHandle, type WatchSink } from '../../../service/service.ts';
import type { Engine } from '../../../storage/engine/engine_port.ts';
import { heapShareBytes } from '../../../storage/heap_account.ts';
import type { WatchRequest } from '../../../wire/messages/messages.ts';
import { previousTooLarge } from '../../../wire/messages/watch_revisions.ts';
import type { StopReason } from '../../stop_reason.ts';
import type { AuthGate } from '../auth/auth_gate.ts';
import { type OpenWatch, openWatch, type WatchHost, type WatchOptions } from './open_watch.ts';
import { DELIVERY_BYTES, TURN_BYTES, WatchDeliveries } from './watch_deliveries.ts';

/** Maximum size of the historical events collected for one delivery. */
const MAX_HISTORY_BYTES = 1024 * 1024;
const MAX_PAGE_BYTES = 1024 * 1024;
/**
 * A watch that catches up on past events with `prevKv` must load each event's previous value. The previous
 * values of one revision may take this many bytes, or `maxRangeBytes` if that is higher. If they take more,
 * the watch fails.
 */
const MIN_PREVIOUS_BYTES = Math.max(64 * 1024 * 1024, heapShareBytes('previousValues'));
const PAGE_RECORDS = 1_000;
/**
 * A lagging watch reads past events for a limited number of revisions at a time. If the events of one read
 * fit within the byte limit, the next read covers this many times as many revisions.
 */
const PASS_GROWTH = 16;
/**
 * Each read of past events counts as this many bytes towards `TURN_BYTES`, the limit on work per turn,
 * because it takes at least as long as delivering that many.
 */
const PASS_BYTES = 32 * 1024;
const PROGRESS_INTERVAL_MS = 5_000;
/** The events queued for all watchers together may take this many times `maxWatchQueueBytes`. */
export const TOTAL_QUEUE_FACTOR = 16;

interface WatchesOptions {
  readonly engine: Pick<Engine, 'versions' | 'get'>;
  readonly stateMachine: StateMachine;
  readonly config: NodeConfig;
  /**
   * Limits the bytes of events queued for all watchers together. If this is less than the limit for a single
   * watcher (`maxWatchQueueBytes`), that limit is used instead.
   */
  readonly maxQueuedBytes?: number;
  readonly timers: Timers;
  /** Returns a promise for the end of the running snapshot install (snapshots.ts), if any. */
  readonly pendingInstall: () => Promise<void> | undefined;
  /** Whether this is a single node, so no peer has an intact copy of corrupt data. */
  readonly hasNoPeers: () => boolean;
  /** Whether progress notifications may be sent at the moment. Default: always. */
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
  readonly #open = new Map<number, OpenWatch>();
  readonly #host: WatchHost;
  /** Sends periodic progress notifications. Runs only while there are watches. */
  #progressTimer: TimerHandle | undefined;
  /**
   * A progress round sends every watch a progress notification, and takes several turns if there are many
   * watches. This is 0 if no round is running, 1 if one is, and 2 if another must follow the running one.
   */
  #progressRounds = 0;
  /**
   * The work done on past events since the last yield to the event loop, counted in bytes. At `TURN_BYTES`,
   * reading continues in the next turn.
   */
  #spentBytes = 0;
  #reading = false;
  #closed = false;
  /** Number of snapshot restores so far. */
  #restores = 0;
  /** The store's revision when progress notifications were last sent to all watches. */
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
      onLagging: () => this.#wake(),
    });
    this.#host = {
      hub: this.#hub,
      deliveries: new WatchDeliveries(options.timers),
      open: this.#open,
      maxQueueBytes: config.maxWatchQueueBytes,
      isCurrent: options.isCurrent ?? (() => true),
      report: (error) => this.#report(error),
    };
    // After a reconnect, a client resumes an idle watch from the revision of its last progress notification.
    // If compaction has passed that revision, the resumed watch would fail with COMPACTED. So send all
    // watches a new notification when that happens.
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

  /** The memory of the events queued for slow watchers. */
  get queuedBytes(): number {
    return this.#hub.totalQueuedBytes;
  }

  /** @throws KvError COMPACTED, INVALID_ARGUMENT, KEY_TOO_LARGE, OVERLOADED */
  start(request: WatchRequest, consumer: WatchSink, options: WatchOptions = {}): WatchHandle {
    if (this.#closed) throw new KvError('UNAVAILABLE', 'the node is stopping');
    const { start, end } = request;
    // Reject oversized keys here. History is read in the background, where the engine's error for such a key
    // would stop the node.
    if (Math.max(start.length, end?.length ?? 0) > MAX_KEY_BYTES + 2)
      throw new KvError('KEY_TOO_LARGE', `the start or end key of the watch exceeds ${MAX_KEY_BYTES} bytes`);
    const handle = openWatch(this.#host, request, consumer, options);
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

  /**
   * Call this before a snapshot replaces the store's data. It marks all watchers as lagging, so that they
   * read the events that they missed from the snapshot's history.
   */
  beforeRestore(): void {
    this.#restores++;
    this.#hub.markAllLagging();
  }

  /**
   * Ends all watches because this node is stuck and applies no entries. Their clients resume on another node.
   */
  abandon(): void {
    if (this.#open.size > 0) this.#hub.endAll(leftBehindError());
  }

  close(reason?: StopReason): void {
    if (this.#closed) return;
    this.#closed = true;
    this.#progressTimer?.cancel();
    const stopping = new KvError('UNAVAILABLE', 'the node is stopping: resume the watch on another node');
    this.#hub.endAll(reason?.(false) ?? stopping);
  }

  /**
   * Logs an error without throwing it at the caller. It rethrows the error in a timer callback, because the
   * node's timers catch and log whatever their callbacks throw.
   */
  #report(error: unknown): void {
    this.#options.timers.soon(() => {
      throw error;
    });
  }

  #sendProgress(): void {
    this.#progressRevision = this.#options.stateMachine.revision;
    this.#progressRounds = Math.min(2, this.#progressRounds + 1);
    if (this.#progressRounds === 1) this.#continueProgress(this.#open.values());
    if (this.#open.size > 0) return;
    this.#progressTimer?.cancel();
    this.#progressTimer = undefined;
  }

  #continueProgress(watches: Iterator<OpenWatch>): void {
    let rest = watches;
    for (let bytes = 0; bytes < TURN_BYTES; bytes += DELIVERY_BYTES) {
      const next = rest.next();
      if (!next.done) next.value.progress();
      else if (--this.#progressRounds > 0) rest = this.#open.values();
      else return;
    }
    this.#options.timers.afterIo(() => this.#continueProgress(rest));
  }

  #wake(): void {
    if (this.#reading || this.#closed) return;
    this.#reading = true;
    this.#catchUpAll().then(
      () => {
        this.#reading = false;
        // Start catching up again if a watcher began to lag just as `#catchUpAll` ended. Its call of `#wake`
        // did nothing, because `#reading` was still set.
        if (this.#hub.lagging().length > 0) this.#wake();
      },
      (error) => {
        this.#reading = false;
        if (!this.#closed) this.#options.onFailure(error);
      },
    );
  }

  async #catchUpAll(): Promise<void> {
    // Wait one turn before reading past events, so that the caller who starts a watch has its handle before
    // the first event is delivered.
    await nextTurn(this.#options.timers);
    for (;;) {
      const lagging = this.#hub.lagging();
      if (lagging.length === 0) return;
      lagging.sort((a, b) => compareReads(a, b) || a.fromRevision - b.fromRevision);
      for (let at = 0; at < lagging.length;) {
        if (this.#closed) return;
        const { id } = lagging[at]!;
        try {
          at = await this.#catchUp(lagging, at);
        } catch (error) {
          if (!(error instanceof KvError)) throw error;
          if (error.code === 'COMPACTED') this.#hub.fail(id, error);
          else if (isCorruptionError(error)) this.#hub.fail(id, this.#corruptHistoryError(error));
          else throw error;
          at++;
        }
      }
    }
  }

  /**
   * Counts `bytes` of work on past events towards the limit per turn, `TURN_BYTES`. Once that is used up,
   * returns a promise for the next turn.
   */
  #spend(bytes: number): Promise<void> | undefined {
    this.#spentBytes += bytes;
    if (this.#spentBytes < TURN_BYTES) return undefined;
    this.#spentBytes = 0;
    return nextTurn(this.#options.timers);
  }

  /**
   * Returns the error that ends a watch whose past events are corrupt on this node. In a cluster that is
   * UNAVAILABLE, so that the client resumes the watch on another node. A single node returns `cause` itself.
   */
  #corruptHistoryError(cause: KvError): KvError {
    if (this.#options.hasNoPeers()) return cause;
    return new KvError(
      'UNAVAILABLE',
      `history is corrupt on this node (${cause.message}): resume the watch on another node`,
      {
        cause,
      },
    );
  }

  /**
   * Reads past events for the watcher `lagging[first]` and delivers them. `lagging` is sorted by key range,
   * so the next watchers may have the same range. They get the events from the same read, if they need any of
   * them. Returns the index of the first watcher that needs a read of its own.
   */
  async #catchUp(lagging: readonly LaggingWatcher[], first: number): Promise<number> {
    await this.#spend(PASS_BYTES);
    // Wait for any pending snapshot install before reading past events. A damaged tree that waits for a
    // snapshot is incomplete, so reading it would silently skip events.
    await this.#awaitInstall();
    const watcher = lagging[first]!;
    const open = this.#open.get(watcher.id);
    if (open === undefined) return first + 1;
    if (open.pauseIfFull()) {
      this.#hub.pause(watcher.id);
      return first + 1;
    }
    const restores = this.#restores;
    const { fromRevision } = watcher;
    const passRevisions = open.passRevisions ?? Number.POSITIVE_INFINITY;
    const toRevision = Math.min(this.#options.stateMachine.revision, fromRevision + passRevisions - 1);
    const history = await this.#readHistory(watcher, toRevision);
    await this.#awaitInstall();
    if (history === undefined) return lagging.length;
    const { events, completeUpTo, isNextTooLarge } = history;
    const nextPassRevisions =
      completeUpTo < toRevision
        ? 2 * Math.max(1, completeUpTo + 1 - fromRevision)
        : open.passRevisions && open.passRevisions * PASS_GROWTH;
    const batches = new SharedBatches();
    const bytes = Math.max(DELIVERY_BYTES, batches.of(completeUpTo, events, watcher.prevKv).bytes);
    for (let at = first; ;) {
      // Deliver nothing more if a snapshot was installed since the read of past events began. The events may
      // mix the old and the new store, or lack history that the snapshot had compacted. The watchers stay
      // lagging, so their events are read again.
      if (this.#closed || restores !== this.#restores) return lagging.length;
      const { id } = lagging[at]!;
      const served = this.#open.get(id);
      if (served !== undefined) served.passRevisions = nextPassRevisions;
      const state = this.#hub.catchUp(id, completeUpTo, events, batches);
      // `isNextTooLarge` means that the previous values (`prevKv`) of the next revision's events are too
      // large to send, so the watch must fail. Fail it only when no earlier events are left to deliver, so
      // that the client gets those events before the error.
      if (isNextTooLarge && state === 'lagging' && events.length === 0)
        this.#hub.fail(id, previousTooLarge(completeUpTo + 1));
      const turn = this.#spend(bytes);
      if (turn !== undefined) await turn;
      const next = lagging[++at];
      if (next === undefined || compareReads(next, watcher) !== 0) return at;
      if (next.fromRevision > Math.max(completeUpTo, fromRevision)) return at;
    }
  }

  /**
   * Reads the watcher's past events up to `toRevision`, or as many as fit into one delivery. Returns
   * undefined if the node closes meanwhile.
   */
  async #readHistory(watcher: LaggingWatcher, toRevision: number): Promise<WatchHistory | undefined> {
    const { engine, config, timers } = this.#options;
    const { start, fromRevision, prevKv } = watcher;
    const end = watcher.end ?? keyAfter(start);
    const maxBytes = Math.min(MAX_HISTORY_BYTES, config.maxWatchQueueBytes * TOTAL_QUEUE_FACTOR);
    const collector = new WatchHistoryCollector({ fromRevision, toRevision, maxBytes });
    let after: { key: Uint8Array; modRevision: number } | undefined;
    for (;;) {
      const page: ScanPage = await engine.versions(
        {
          start,
          end,
          after,
          minRevision: fromRevision,
          maxRevision: collector.maxRevision,
          limit: PAGE_RECORDS,
          maxBytes: Math.min(MAX_PAGE_BYTES, config.maxWatchQueueBytes),
        },
        Math.max(1, fromRevision - 1),
      );
      collector.feed(page.records);
      const last = page.records.at(-1);
      if (!page.more || last === undefined) break;
      after = { key: new Uint8Array(last.key), modRevision: last.modRevision };
      await nextTurn(timers);
      if (this.#closed) return undefined;
    }
    if (!prevKv) return collector.finish();
    const maxPreviousBytes = Math.max(MIN_PREVIOUS_BYTES, config.maxRangeBytes);
    const lookups = withPreviousVersions(collector.finish(), maxBytes, maxPreviousBytes);
    for (let step = lookups.next(); ;) {
      if (step.done) return step.value;
      const { key, modRevision } = step.value;
      await this.#spend(DELIVERY_BYTES);
      await this.#awaitInstall();
      if (this.#closed) return undefined;
      const previous = engine.get(key, modRevision - 1);
      step = lookups.next(previous instanceof Promise ? await previous : previous);
    }
  }

  async #awaitInstall(): Promise<void> {
    for (let wait = this.#options.pendingInstall(); wait !== undefined; wait = this.#options.pendingInstall())
      await wait;
  }
}

/**
 * Orders watchers by key range and `prevKv`. Watchers that compare equal need the same events, so one read
 * from storage can serve them all.
 */
const compareReads = (a: LaggingWatcher, b: LaggingWatcher): number =>
  compareKeys(a.start, b.start) ||
  compareKeys(a.end ?? EMPTY_BYTES, b.end ?? EMPTY_BYTES) ||
  Number(a.prevKv) - Number(b.prevKv);

type CheckedWatch = Pick<OpenWatch, 'identity' | 'start' | 'rangeEnd' | 'cancel' | 'end'>;

/**
 * Ends watches that have lost their permission. It checks all watches when the permissions change, instead of
 * checking each event, so delivery costs nothing extra.
 *
 * Invariants:
 * - When a command revokes a watch's permission, the watch is cancelled before the next command is applied.
 * - The client is told that it lacks permission only if that is still true after a read barrier. A lagging
 *   node may be applying a revocation that was undone long ago.
 */
export class AuthWatches {
  readonly #gate: AuthGate;
  readonly #barrier: () => Promise<void>;

  /** @param barrier resolves when this node has applied every write that was acknowledged before the call */
  constructor(gate: AuthGate, barrier: () => Promise<void>) {
    this.#gate = gate;
    this.#barrier = barrier;
  }

  /**
   * Ends each of `watches` whose user may no longer read its keys. Call this after every change of users,
   * permissions or token signing keys.
   */
  endForbidden(watches: Iterable<CheckedWatch>): void {
    for (const watch of watches) {
      try {
        this.#check(watch);
      } catch (error) {
        if (!(error instanceof KvError)) throw error;
        watch.cancel();
        void this.#endReason(watch).then((reason) => watch.end(reason));
      }
    }
  }

  /**
   * Throws if the watch's user may no longer read its keys. An expired token does not end a running watch, so
   * the expiry time is ignored. Removing the token's signing key, the user or the permission does end it.
   */
  #check({ identity, start, rangeEnd }: CheckedWatch): void {
    this.#gate.checkKeys(identity && { ...identity, expiresAtMs: 0 }, start, rangeEnd);
  }

  /**
   * Returns the error with which to end a watch that failed the permission check on this node. The check is
   * repeated after a read barrier. If it passes then, this node's permissions were stale, and the error tells
   * the client to resume the watch.
   */
  async #endReason(watch: CheckedWatch): Promise<Error> {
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

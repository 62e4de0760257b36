/**
 * A node's watches. Connects apply to the watch hub (kv/watch/watch_hub.ts), which delivers live events, and
 * reads past events from storage for the watchers that lag.
 *
 * For example, a watch from revision 100 on a store at revision 500 begins as a lagging watcher. `Watches`
 * reads the versions of its range from 100 on and delivers them. Once the watcher has caught up, the hub
 * delivers events as they are applied.
 *
 * History is read for one range at a time, yielding between pages, and the watchers of that range share the
 * read. A watcher that is catching up holds back automatic compaction (`lowestNeeded`). A watcher with a
 * stuck consumer does not, and ends with COMPACTED if its next revision is compacted.
 */
import { asError, isCorruptionError, KvError } from '../../../foundation/errors.ts';
import type { TimerHandle, Timers } from '../../../foundation/ports.ts';
import { compareKeys, keyAfter, type ScanPage } from '../../../foundation/record.ts';
import type { NodeConfig } from '../../../foundation/settings/config.ts';
import { nextTurn } from '../../../foundation/turns.ts';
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
import { heapShareBytes } from '../../../storage/process_memory.ts';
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
 * The previous values (`prevKv`) of one revision's events may take this many bytes, or `maxRangeBytes` if
 * that is higher. Beyond that, a watch that is catching up fails.
 */
const MIN_PREVIOUS_BYTES = Math.max(64 * 1024 * 1024, heapShareBytes('previousValues'));
const PAGE_RECORDS = 1_000;
/** If a history read stays within its byte limit, the next one covers this many times as many revisions. */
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
   * Limits the bytes of events queued for all watchers together. A value below one watcher's limit
   * (`maxWatchQueueBytes`) is raised to that.
   */
  readonly maxQueuedBytes?: number;
  readonly timers: Timers;
  /** Returns a promise for the end of the running snapshot install (snapshots.ts), if any. */
  readonly pendingInstall: () => Promise<void> | undefined;
  /** Whether this is a single node, so no peer has an intact copy of corrupt data. */
  readonly isSingleNode: () => boolean;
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
   * How many passes that send every watch a progress notification are running or waiting: at most one of
   * each. With many watches, a pass takes several turns.
   */
  #progressRounds = 0;
  /** The work that history reads have done since they last yielded, counted in bytes. */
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
    // A client resumes an idle watch after its last progress notification. Send a new one when that revision
    // is compacted, or the resumed watch would fail with COMPACTED.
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

  /** Called before a snapshot is restored. Watchers then catch up from the snapshot's history. */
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

  /** Logs an error without disturbing the caller: the node's timers catch and log what a callback throws. */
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
      lagging.sort((a, b) => compareReads(a, b) || a.fromRevision - b.fromRevision);
      for (let at = 0; at < lagging.length; ) {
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

  /**
   * Reads history for the watcher `lagging[first]`, and also delivers it to the following watchers of the
   * same range that need a part of it. Returns the index of the first watcher that needs another read.
   */
  async #catchUp(lagging: readonly LaggingWatcher[], first: number): Promise<number> {
    await this.#spend(PASS_BYTES);
    // A tree that awaits repair is incomplete, so reading it would silently skip events.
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
    for (let at = first; ; ) {
      // If a snapshot was installed meanwhile, the events that were read may mix two states, or lack history
      // that the snapshot had compacted. End this pass, so that they are read again.
      if (this.#closed || restores !== this.#restores) return lagging.length;
      const { id } = lagging[at]!;
      const served = this.#open.get(id);
      if (served !== undefined) served.passRevisions = nextPassRevisions;
      const state = this.#hub.catchUp(id, completeUpTo, events, batches);
      // The next revision's previous values (`prevKv`) are too large to send. Fail the watch only when no
      // earlier events are left to deliver, so that the error cannot reach the client before them.
      if (isNextTooLarge && state === 'lagging' && events.length === 0)
        this.#hub.fail(id, previousTooLarge(completeUpTo + 1));
      const turn = this.#spend(bytes);
      if (turn !== undefined) await turn;
      const next = lagging[++at];
      if (next === undefined || compareReads(next, watcher) !== 0) return at;
      if (next.fromRevision > Math.max(completeUpTo, fromRevision)) return at;
    }
  }

  /** Returns undefined if the node closes meanwhile. */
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
    for (let step = lookups.next(); ; ) {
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

/** Orders watchers by range and `prevKv`. Equal ones need the same events, so one read serves them all. */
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
   * Checks a watch's permission. The watch survives the expiry of its token, but not the removal of its
   * signing key, user or permission.
   */
  #check({ identity, start, rangeEnd }: CheckedWatch): void {
    this.#gate.checkKeys(identity && { ...identity, expiresAtMs: 0 }, start, rangeEnd);
  }

  /** Returns the error for a watch that failed the local permission check. */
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

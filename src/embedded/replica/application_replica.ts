/**
 * A replica inside an application: serves reads from its copy, once the copy is as current as a read needs.
 *
 * Invariants:
 * - A linearizable read waits for a read index that was requested after the read began (log_follower.ts).
 * - A weaker read needs the copy to have reached a read index that is at most `maxStaleMs` old.
 * - Every read sees the writes that `sawWrite` has reported.
 */

import type { ClusterClient } from '../../client/cluster/cluster_client.ts';
import { SeenRevisions } from '../../client/types/seen_revisions.ts';
import { KvError } from '../../foundation/errors.ts';
import { weighty } from '../../foundation/observability/logger.ts';
import { elapsedMs } from '../../foundation/pacing/moment.ts';
import { isOvertaken } from '../../foundation/pacing/restarted_read.ts';
import type { TimerHandle } from '../../foundation/ports.ts';
import { type MaybePromise, ownedRecord, type StoredRecord } from '../../foundation/record.ts';
import { checkedRevision } from '../../node/calls/reads/key_reads.ts';
import { RangeReads } from '../../node/calls/reads/range_reads.ts';
import { asStorageError } from '../../node/stop_reason.ts';
import type { CallOptions, LocalService } from '../../service/service.ts';
import type {
  GetRequest,
  GetResponse,
  ReadLevel,
  ReadOptions,
  ScanPageRequest,
  ScanPageResponse,
} from '../../wire/messages/messages.ts';
import { type CopyOptions, LocalCopy } from './local_copy.ts';
import { type CopyProgress, fetchPage, LogFollower } from './log_follower.ts';
import { openReplicaDirectory } from './replica_directory.ts';

const SWEEP_MS = 50;
const SWEEPS_PER_SECOND = 1_000 / SWEEP_MS;
/** How long a write waits to show in the copy. After that it returns, and the reads wait instead. */
const OWN_WRITE_MS = 500;
/** Seconds without progress until the program is warned of its watches: with a known cause, and without. */
const FAILING_SECONDS = 3;
const SILENT_SECONDS = 15;

interface ApplicationReplicaOptions extends CopyOptions {
  /** A connected client. The caller closes it after the replica. */
  readonly cluster: ClusterClient;
  readonly maxStaleMs: number;
  readonly onProgress?: ((progress: CopyProgress) => void) | undefined;
}

export class ApplicationReplica {
  readonly copy: LocalCopy;
  readonly seen = new SeenRevisions();
  readonly range: LocalService['range'];
  readonly #options: ApplicationReplicaOptions;
  readonly #follower: LogFollower;
  readonly #sweeper: TimerHandle;
  /** The last progress of the copy, and what has happened since. */
  #silence = { request: 0, index: 0, seconds: 0, isReported: false };

  /**
   * Resolves when the copy has caught up with the cluster, however long that takes while it makes progress.
   * @throws KvError LOCKED, INVALID_ARGUMENT, PERMISSION_DENIED, UNSUPPORTED(_VERSION), NO_SPACE, TIMEOUT
   */
  static async open(options: ApplicationReplicaOptions): Promise<ApplicationReplica> {
    const directory = await openReplicaDirectory(options, await fetchPage(options.cluster)).catch((error) => {
      throw asStorageError(error);
    });
    const copy = new LocalCopy(options, directory);
    const replica = new ApplicationReplica(options, copy, new LogFollower({ ...options, copy, directory }));
    try {
      await replica.#caughtUp(1);
      // The first read index is as old as the download.
      await replica.#caughtUp(replica.#follower.requestReadIndex());
      // A copy that was kept may have needed no entry.
      await copy.checkLevel();
    } catch (error) {
      await replica.close();
      throw error;
    }
    return replica;
  }

  private constructor(options: ApplicationReplicaOptions, copy: LocalCopy, follower: LogFollower) {
    const { ports, config } = options;
    this.#options = options;
    this.copy = copy;
    this.#follower = follower;
    const ranges = new RangeReads(this, copy.stateMachine.writer, ports, config.node);
    this.range = (request, call) => ranges.range(request, call);
    copy.onChange = () => {
      follower.checkReadIndexes();
      this.#publishFreshness();
    };
    let sweeps = 0;
    this.#sweeper = ports.timers.every(SWEEP_MS, () => {
      copy.sweep(ports.clock.monotonicMs());
      this.#publishFreshness();
      if (++sweeps % SWEEPS_PER_SECOND !== 0) return;
      copy.keepHouse();
      this.#warnOfSilence();
    });
  }

  /** The revision after which a watch starts, which is below that of every later write. */
  get revision(): number {
    return Math.max(this.copy.stateMachine.revision, this.seen.written);
  }

  getValue(key: Uint8Array, level: ReadLevel): MaybePromise<Uint8Array | undefined> {
    if (level !== 'linearizable' && this.#isReadable(this.seen.minRevision(level)))
      return this.#value(key, level);
    return this.#valueLater(key, level);
  }

  /** A separate method, so that a read within the call allocates no closure context. */
  #valueLater(key: Uint8Array, level: ReadLevel): MaybePromise<Uint8Array | undefined> {
    const minRevision = this.seen.minRevision(level);
    return this.whenReadable({ level, minRevision, revision: 0 }, undefined, () => this.#value(key, level));
  }

  #value(key: Uint8Array, level: ReadLevel): MaybePromise<Uint8Array | undefined> {
    const { engine, stateMachine } = this.copy;
    const found = engine.get(key, stateMachine.revision, true);
    return found instanceof Promise ? this.#valueWhenRead(found, key, level) : found?.value;
  }

  #valueWhenRead(
    read: Promise<StoredRecord | undefined>,
    key: Uint8Array,
    level: ReadLevel,
  ): Promise<Uint8Array | undefined> {
    return read.then(
      (record) => record && ownedRecord(record).value,
      restartWith({ revision: 0 }, () => this.getValue(key, level)),
    );
  }

  get(request: GetRequest, options?: CallOptions): MaybePromise<GetResponse> {
    return this.whenReadable(request, options, () => {
      const { engine, stateMachine } = this.copy;
      const { revision } = stateMachine;
      const found = engine.get(request.key, checkedRevision(request.revision, stateMachine));
      return found instanceof Promise
        ? found.then(
            (record) => ({ revision, record }),
            restartWith(request, () => this.get(request, options)),
          )
        : { revision, record: found };
    });
  }

  scan(request: ScanPageRequest, options?: CallOptions): MaybePromise<ScanPageResponse> {
    return this.whenReadable(request, options, () => {
      const { engine, stateMachine } = this.copy;
      const revision = request.continuesLatest
        ? request.revision
        : checkedRevision(request.revision, stateMachine);
      const { start, end, reverse, limit, maxBytes, keysOnly } = request;
      const page = engine.scan({ start, end, reverse, limit, maxBytes, keysOnly, revision });
      return page instanceof Promise
        ? page.then(
            (read) => ({ ...read, revision }),
            restartWith(request, () => this.scan(request, options)),
          )
        : { ...page, revision };
    });
  }

  readonly watch: LocalService['watch'] = async (request, sink) => {
    if (this.copy.failure !== undefined) throw this.copy.failure;
    return this.copy.watches.start(request, sink);
  };

  /**
   * Runs `read` as soon as the copy is current enough for the request.
   * @throws KvError STALE, TIMEOUT, or the error that has ended the replica
   */
  whenReadable<T>(
    { level, minRevision, revision }: ReadOptions,
    options: CallOptions | undefined,
    read: () => MaybePromise<T>,
  ): MaybePromise<T> {
    const { copy } = this;
    // A past revision that the copy has reads the same everywhere. Only the cluster knows if a later exists.
    const isAhead = revision > copy.stateMachine.revision;
    const needsReadIndex = isAhead || (level === 'linearizable' && revision === 0);
    if (!needsReadIndex && this.#isReadable(minRevision)) return read();
    if (copy.failure !== undefined) throw copy.failure;
    const { cluster, ports } = this.#options;
    const follower = this.#follower;
    const request = needsReadIndex || this.#freshForMs() < 0 ? follower.requestReadIndex() : 0;
    const isReady = (): boolean =>
      (!needsReadIndex && this.#isReadable(minRevision)) ||
      (request > 0 && follower.reachedRequest >= request && this.#hasRevision(minRevision));
    const isCutOff = (): boolean => !needsReadIndex && follower.error !== undefined && this.#freshForMs() < 0;
    const deadlineMs = ports.clock.monotonicMs() + (options?.timeoutMs ?? cluster.timeoutMs);
    const error = (): KvError => this.#behindError(needsReadIndex);
    const attempt = (): MaybePromise<T> => {
      if (isReady()) return read();
      if (isCutOff()) throw error();
      return copy.waiters.until(() => isReady() || isCutOff(), deadlineMs, error).then(attempt);
    };
    follower.fetchNow();
    return attempt();
  }

  /** Resolves when later reads are sure to see a write that the cluster has acknowledged. Never rejects. */
  async sawWrite(revision: number): Promise<void> {
    const { stateMachine, waiters } = this.copy;
    if (stateMachine.revision >= revision) return;
    this.#follower.fetchNow();
    const deadlineMs = this.#options.ports.clock.monotonicMs() + OWN_WRITE_MS;
    const isOver = (): boolean =>
      stateMachine.revision >= revision || this.seen.written > stateMachine.revision;
    // The write has succeeded, whatever has become of the copy.
    await Promise.allSettled([waiters.until(isOver, deadlineMs, () => this.#behindError(true))]);
    if (stateMachine.revision >= revision) return;
    this.seen.wrote(revision);
    this.#publishFreshness();
  }

  async close(): Promise<void> {
    const { copy } = this;
    // A copy that waits for disk space would never let the follower stop.
    const watchSpace = this.#options.ports.timers.every(SWEEP_MS, () => {
      if (copy.engine.noSpace) copy.end(new KvError('CLOSED', 'the store was closed'));
    });
    try {
      await this.#follower.stop();
      await copy.close();
    } finally {
      watchSpace.cancel();
      this.#sweeper.cancel();
    }
  }

  /** Waits for a request's read index. Outlasts failures of the follower for as long as a call would. */
  async #caughtUp(request: number): Promise<void> {
    const { cluster, ports } = this.#options;
    const follower = this.#follower;
    const { waiters, engine } = this.copy;
    const isCurrent = (): boolean => follower.reachedRequest >= request;
    const error = (): KvError => follower.error ?? this.#behindError(true);
    while (!isCurrent()) {
      const isStuck = (): boolean => follower.error !== undefined || engine.noSpace;
      await waiters.until(() => isCurrent() || isStuck(), Number.POSITIVE_INFINITY, error);
      const deadlineMs = ports.clock.monotonicMs() + cluster.timeoutMs;
      await waiters.until(() => isCurrent() || !isStuck(), deadlineMs, error);
    }
  }

  #isReadable(minRevision: number): boolean {
    return this.#hasRevision(minRevision) && this.#freshForMs() >= 0;
  }

  #hasRevision(minRevision: number): boolean {
    const { blocked, failure, stateMachine } = this.copy;
    const { revision } = stateMachine;
    return !blocked && failure === undefined && revision >= minRevision && revision >= this.seen.written;
  }

  /** Negative if the copy is stale. */
  #freshForMs(): number {
    const { ports, maxStaleMs } = this.#options;
    return maxStaleMs - elapsedMs(ports.clock, this.#follower.currentAt);
  }

  #publishFreshness(): void {
    const { publisher, ports } = this.#options;
    if (publisher === undefined) return;
    const untilMs = this.#hasRevision(0) ? ports.clock.wallMs() + this.#freshForMs() : 0;
    publisher.publishFreshUntil(untilMs);
  }

  /** Warns once for each outage. An error would end watches that can resume. Call it once a second. */
  #warnOfSilence(): void {
    const { logger } = this.#options;
    const { index, watches } = this.copy;
    const request = this.#follower.reachedRequest;
    const silence = this.#silence;
    if (request !== silence.request || index !== silence.index) {
      if (silence.isReported) logger.info("the replica's watches get changes again");
      this.#silence = { request, index, seconds: 0, isReported: false };
      return;
    }
    const error = this.#obstacle();
    const isDue = ++silence.seconds >= (error === undefined ? SILENT_SECONDS : FAILING_SECONDS);
    if (!isDue || silence.isReported || watches.count === 0) return;
    silence.isReported = true;
    const message = `the replica's watches get no changes until it follows the cluster again${inParentheses(error)}`;
    logger.warn(message, weighty('KVORUM_SILENT_WATCH', { error }));
  }

  /** Returns why the copy cannot follow the cluster, if that is known. */
  #obstacle(): KvError | undefined {
    const { path } = this.#options;
    const { noSpace, memoryShortage } = this.copy.engine;
    return noSpace
      ? new KvError('NO_SPACE', memoryShortage?.message ?? `not enough disk space for the replica in ${path}`)
      : this.#follower.error;
  }

  #behindError(needsReadIndex: boolean): KvError {
    const { maxStaleMs } = this.#options;
    const cause = this.#obstacle();
    const why = inParentheses(cause);
    const staleMs = Math.round(maxStaleMs - this.#freshForMs());
    if (needsReadIndex || !(staleMs > maxStaleMs))
      return new KvError('TIMEOUT', `timed out waiting for the replica to catch up${why}`, { cause });
    const message = `the replica was last known to be current ${staleMs} ms ago, but maxStaleMs is ${maxStaleMs}${why}`;
    return new KvError('STALE', message, { cause, details: { staleMs } });
  }
}

/** Returns a rejection handler that starts an overtaken read of the latest state again. */
function restartWith<T>(request: Pick<ReadOptions, 'revision'>, reread: () => T): (error: unknown) => T {
  return (error) => {
    if (!isOvertaken(error, request)) throw error;
    return reread();
  };
}

function inParentheses(cause: KvError | undefined): string {
  return cause === undefined ? '' : ` (${cause.code}: ${cause.message})`;
}

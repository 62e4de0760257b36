/**
 * Archives a cluster while the lease is held. Copies the log continuously and takes periodic snapshots.
 *
 * Invariants:
 * - The session polls the log even while the target is unwritable, because nodes retain their log for an
 *   archiver that polls.
 * - Fetched but unarchived entries are bounded by `MAX_PENDING_BYTES`.
 * - If the log is compacted before it is archived, the session warns immediately and starts a new restorable
 *   range with a snapshot.
 * - A diverging history (a restored cluster, or a node that lost its log tail) gets a new generation.
 */
import { KvError, messageOf } from '../../errors.ts';
import type { Logger } from '../../observability/logger.ts';
import type { Ports } from '../../ports.ts';
import type { LogPage } from '../../wire/client/log_page_codec.ts';
import { generationOf } from '../archive/archive_format.ts';
import type { ArchiveProgress } from '../archive/archive_lease.ts';
import type { ArchiveTarget } from '../archive/archive_target.ts';
import type { SealOptions } from '../archive/sealed_object.ts';
import { ArchivedLog } from './archived_log.ts';
import { findPosition } from './find_position.ts';
import type { LogSource } from './log_source.ts';
import { type LogPosition, LogTail } from './log_tail.ts';
import { pause } from './pause.ts';
import { pruneArchive } from './prune_archive.ts';
import { writeSnapshot } from './snapshot_writer.ts';

const MIB = 1024 * 1024;
const PAGE_BYTES = MIB;
const SEGMENT_BYTES = 8 * MIB;
const MAX_PENDING_BYTES = 64 * MIB;
/**
 * After a smaller page the session waits briefly for entries to accumulate, because each page costs a round
 * trip.
 */
const SMALL_PAGE_BYTES = 64 * 1024;
const BATCH_DELAY_MS = 200;
const MAX_WAIT_MS = 5_000;
const FIRST_RETRY_MS = 500;
const MAX_RETRY_MS = 30_000;
const PRUNE_INTERVAL_MS = 60 * 60_000;
const MAINTENANCE_INTERVAL_MS = 1_000;
/**
 * How many "log compacted" responses per member are tolerated before accepting a gap. Another member may
 * still have the entries.
 */
const COMPACTED_RETRIES_PER_MEMBER = 2;

export interface SessionOptions {
  readonly target: ArchiveTarget;
  readonly source: LogSource;
  readonly ports: Ports;
  readonly logger: Logger;
  readonly seal: SealOptions;
  /** The longest time that fetched entries are buffered before they are archived. */
  readonly logEveryMs: number;
  readonly snapshotEveryMs: number;
  /** The retention period. If undefined, nothing is deleted. */
  readonly keepMs: number | undefined;
  readonly leaseTerm: number;
  /** Checks that the lease is still held. Called before deleting anything. */
  readonly holdsLease: () => Promise<boolean>;
}

/** Returns true for a misconfigured target, key or option, which retrying cannot fix. */
export const isFatalError = (error: unknown): boolean =>
  error instanceof KvError && error.code === 'CONFIG_INVALID';

export class ArchiveSession {
  readonly #options: SessionOptions;
  readonly #log: ArchivedLog;
  #tail: LogTail | undefined;
  /** The number of consecutive "log compacted" responses. */
  #compactedResponses = 0;
  /** The monotonic time when the oldest pending entry was fetched, or undefined if none is pending. */
  #oldestPendingMs: number | undefined;
  #retryAtMs = 0;
  #failures = 0;
  #clusterIndex = 0;
  #confirmedMs = 0;
  #sourceProblem = '';
  #targetProblem = '';
  #maintenanceProblem = '';
  /** The latest snapshot of the current restorable range. If undefined, a snapshot is due immediately. */
  #snapshot: { readonly index: number; readonly atMs: number } | undefined;
  #prunedMs = Number.NEGATIVE_INFINITY;

  constructor(options: SessionOptions) {
    this.#options = options;
    this.#log = new ArchivedLog(options.target, options.seal);
  }

  get progress(): ArchiveProgress | undefined {
    const tail = this.#tail;
    if (tail === undefined) return undefined;
    return {
      generation: tail.generation,
      index: tail.archivedIndex,
      revision: tail.revision,
      clusterIndex: Math.max(this.#clusterIndex, tail.archivedIndex),
      confirmedMs: Math.max(this.#confirmedMs, tail.timeMs),
      waitingBytes: tail.waitingBytes,
      problem: [this.#targetProblem, this.#sourceProblem, this.#maintenanceProblem]
        .filter(Boolean)
        .join('; '),
    };
  }

  /**
   * Runs until the signal aborts, then archives the entries that are already fetched.
   * @throws KvError on a failure that retrying cannot fix
   */
  async run(signal: AbortSignal): Promise<void> {
    const stopping = new AbortController();
    const stop = (): void => stopping.abort();
    signal.addEventListener('abort', stop);
    if (signal.aborted) stop();
    const maintenance = this.#runMaintenance(stopping.signal);
    try {
      while (!signal.aborted) await this.#step(signal);
      await this.#archive();
    } finally {
      stop();
      signal.removeEventListener('abort', stop);
      await maintenance;
    }
  }

  async #step(signal: AbortSignal): Promise<void> {
    const { ports, logEveryMs } = this.#options;
    const nowMs = ports.clock.monotonicMs();
    const dueMs = Math.max(this.#retryAtMs, (this.#oldestPendingMs ?? nowMs) + logEveryMs) - nowMs;
    const isFull = (this.#tail?.waitingBytes ?? 0) >= MAX_PENDING_BYTES;
    try {
      const page = await this.#fetch(isFull, Math.floor(Math.min(MAX_WAIT_MS, Math.max(0, dueMs))), signal);
      this.#sourceProblem = '';
      if (!isFull) await this.#processPage(page);
      const sizeBytes = page.entries.reduce((sum, { data }) => sum + data.length, 0);
      if (sizeBytes < SMALL_PAGE_BYTES)
        await pause(ports, Math.min(BATCH_DELAY_MS, Math.max(1, dueMs)), signal);
      if (isFull) await pause(ports, Math.min(MAX_WAIT_MS, Math.max(1, dueMs)), signal);
    } catch (error) {
      if (signal.aborted) return;
      if (isFatalError(error)) throw error;
      this.#sourceProblem = this.#logProblem('the log can not be read', error, this.#sourceProblem);
      await pause(ports, FIRST_RETRY_MS, signal);
    }
    const tail = this.#tail;
    const laterMs = ports.clock.monotonicMs();
    if (tail?.hasPending !== true || laterMs < this.#retryAtMs) return;
    this.#oldestPendingMs ??= laterMs;
    if (tail.waitingBytes >= SEGMENT_BYTES || laterMs >= this.#oldestPendingMs + logEveryMs)
      await this.#archive();
  }

  #fetch(isFull: boolean, waitMs: number, signal: AbortSignal): Promise<LogPage> {
    const tail = this.#tail;
    const [from, archived] = tail === undefined ? [1, 0] : [tail.nextIndex, tail.archivedIndex];
    const maxBytes = isFull || tail === undefined ? 1 : PAGE_BYTES;
    return this.#options.source.page({ from, archived, maxBytes, waitMs }, signal);
  }

  async #processPage(page: LogPage): Promise<void> {
    this.#clusterIndex = page.appliedIndex;
    if (this.#tail === undefined) {
      await this.#resume(page);
      return;
    }
    const fit = this.#tail.appendPage(page);
    if (fit === 'follows') {
      this.#compactedResponses = 0;
      if (this.#tail.hasPending) this.#oldestPendingMs ??= this.#options.ports.clock.monotonicMs();
      else if (page.timeMs > 0) this.#confirmedMs = page.timeMs;
      return;
    }
    if (fit === 'cut' && ++this.#compactedResponses <= COMPACTED_RETRIES_PER_MEMBER * page.members) return;
    this.#compactedResponses = 0;
    // Archive the pending entries first, because they belong to the previous range.
    await this.#archive();
    if (this.#tail.hasPending) return;
    const { logger } = this.#options;
    const { archivedIndex, generation } = this.#tail;
    if (fit === 'cut') {
      logger.warn('the log was cut before it was archived: the backup has a gap, and a new snapshot begins', {
        archivedIndex,
        firstIndex: page.firstIndex,
      });
      this.#startTail({ ...this.#positionAt(page), generation });
    } else await this.#resume(page);
  }

  /** Resumes at the end of the archive, or starts a new generation. */
  async #resume(page: LogPage): Promise<void> {
    const { target, seal, logger } = this.#options;
    const found = await findPosition(target, seal.key);
    const known = found?.position;
    const canResume =
      known !== undefined &&
      known.clusterId === page.clusterId &&
      this.#tail?.generation !== known.generation;
    if (canResume) {
      await this.#log.load(known.generation);
      this.#startTail(known, found?.snapshot);
      logger.info('going on with the archive', { generation: known.generation, index: known.index });
      return;
    }
    const { name: generation } = generationOf((found?.newestNumber ?? 0) + 1, page.clusterId);
    await this.#log.load(generation);
    this.#startTail({ ...this.#positionAt(page), generation });
    logger.info('a new generation of the archive begins', { generation, clusterId: page.clusterId });
  }

  /** Starts at the cluster's current applied index. The next snapshot is at least that recent. */
  #positionAt(page: LogPage): Omit<LogPosition, 'generation'> {
    return { clusterId: page.clusterId, index: page.appliedIndex, term: 0, revision: 0, timeMs: 0 };
  }

  #startTail(position: LogPosition, snapshot?: { readonly index: number; readonly writtenMs: number }): void {
    const { clock } = this.#options.ports;
    this.#tail = new LogTail(position);
    this.#oldestPendingMs = undefined;
    const agoMs = snapshot === undefined ? 0 : Math.max(0, clock.wallMs() - snapshot.writtenMs);
    this.#snapshot = snapshot && { index: snapshot.index, atMs: clock.monotonicMs() - agoMs };
  }

  /** Archives the pending entries. On failure they stay pending for a retry. */
  async #archive(): Promise<void> {
    const { leaseTerm, ports } = this.#options;
    const tail = this.#tail;
    const waiting = tail?.pendingSegment(leaseTerm);
    if (tail === undefined || waiting === undefined) return;
    try {
      await this.#log.write(waiting.segment, waiting);
      tail.markArchived(waiting.segment);
      this.#oldestPendingMs = undefined;
      this.#failures = this.#retryAtMs = 0;
      this.#targetProblem = '';
    } catch (error) {
      this.#targetProblem = this.#logProblem('the archive can not be written', error, this.#targetProblem);
      const pauseMs = Math.min(MAX_RETRY_MS, FIRST_RETRY_MS * 2 ** this.#failures++);
      this.#retryAtMs = ports.clock.monotonicMs() + pauseMs;
    }
  }

  /** Runs snapshots, segment merging and retention concurrently with log archiving. */
  async #runMaintenance(signal: AbortSignal): Promise<void> {
    const { ports, logger, leaseTerm } = this.#options;
    let failures = 0;
    while (!signal.aborted) {
      try {
        if (this.#isSnapshotDue()) await this.#takeSnapshot(signal);
        while (!signal.aborted && (await this.#log.merge(leaseTerm))) logger.debug('merged log segments');
        await this.#prune(signal);
        failures = 0;
        this.#maintenanceProblem = '';
        await pause(ports, MAINTENANCE_INTERVAL_MS, signal);
      } catch (error) {
        if (signal.aborted) return;
        this.#maintenanceProblem = this.#logProblem(
          'a snapshot, merging or retention failed',
          error,
          this.#maintenanceProblem,
        );
        await pause(ports, Math.min(MAX_RETRY_MS, FIRST_RETRY_MS * 2 ** failures++), signal);
      }
    }
  }

  #isSnapshotDue(): boolean {
    const { ports, snapshotEveryMs } = this.#options;
    if (this.#tail === undefined) return false;
    if (this.#snapshot === undefined) return true;
    const { index, atMs } = this.#snapshot;
    return this.#tail.archivedIndex > index && ports.clock.monotonicMs() - atMs >= snapshotEveryMs;
  }

  async #takeSnapshot(signal: AbortSignal): Promise<void> {
    const { source, target, seal, leaseTerm, ports, logger } = this.#options;
    const tail = this.#tail!;
    const atMs = ports.clock.monotonicMs();
    const written = await writeSnapshot(target, seal, await source.snapshot(signal), {
      generation: tail.generation,
      leaseTerm,
      confirm: (index, term) => this.#confirmSnapshot(tail, index, term, signal),
    });
    if (this.#tail === tail) this.#snapshot = { index: written.index, atMs };
    logger.info('archived a snapshot', { revision: written.revision, index: written.index });
  }

  /** Waits until the fetched log reaches the snapshot's index, then checks that the terms match. */
  async #confirmSnapshot(tail: LogTail, index: number, term: number, signal: AbortSignal): Promise<void> {
    while (this.#tail === tail && tail.termOf(index) === 0 && !signal.aborted)
      await pause(this.#options.ports, BATCH_DELAY_MS, signal);
    if (signal.aborted) throw new KvError('CANCELLED', 'the archiver is stopping');
    if (this.#tail !== tail || tail.termOf(index) !== term)
      throw new KvError(
        'UNAVAILABLE',
        `the snapshot at entry ${index} does not belong to the log that is archived: taking another one`,
      );
  }

  async #prune(signal: AbortSignal): Promise<void> {
    const { target, keepMs, ports, holdsLease, logger } = this.#options;
    const nowMs = ports.clock.monotonicMs();
    if (keepMs === undefined || nowMs - this.#prunedMs < PRUNE_INTERVAL_MS || signal.aborted) return;
    if (!(await holdsLease())) return;
    const removed = await pruneArchive(target, { keepMs, nowMs: ports.clock.wallMs() }, signal);
    this.#prunedMs = nowMs;
    if (removed.length > 0)
      logger.info('removed what is older than it has to be', { objects: removed.length });
  }

  /** Logs an error unless it repeats the previous KvError, and returns its description. */
  #logProblem(what: string, error: unknown, before: string): string {
    const problem = `${what}: ${messageOf(error)}`;
    if (!(error instanceof KvError)) this.#options.logger.error(what, { error });
    else if (problem !== before) this.#options.logger.warn(what, { error });
    return problem;
  }
}

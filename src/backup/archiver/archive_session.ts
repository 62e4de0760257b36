/**
 * Copies a cluster's log into the archive while the lease is held. archive_maintenance.ts runs beside it.
 *
 * Invariants:
 * - The session polls the log even while the target is unwritable, because nodes retain their log for an
 *   archiver that polls.
 * - Fetched but unarchived entries are bounded by `MAX_PENDING_BYTES`.
 * - If the log is compacted before it is archived, the session warns immediately and starts a new restorable
 *   range with a snapshot.
 * - No page is accepted without proof that it continues the generation (history_anchor.ts). Any other history
 *   gets a new generation.
 */

import { KvError } from '../../foundation/errors.ts';
import { InterruptibleSleep, sleep } from '../../foundation/pacing/sleep.ts';
import type { LogPage } from '../../wire/client/log_page_codec.ts';
import type { ArchiveProgress } from '../archive/archive_lease.ts';
import { isOfTarget } from '../archive/archive_target.ts';
import type { ArchivePoint } from '../archive/coverage.ts';
import { ArchiveAudit } from './archive_audit.ts';
import {
  ArchiveMaintenance,
  FIRST_RETRY_MS,
  type LogCopier,
  logProblem,
  type MaintenanceOptions,
  retryDelayMs,
} from './archive_maintenance.ts';
import { writeSegment } from './archived_log.ts';
import { TRIES_PER_MEMBER, type Verdict } from './history_anchor.ts';
import { type OpenGeneration, openGeneration } from './open_generation.ts';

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

export interface SessionOptions extends MaintenanceOptions {
  /** The longest time that fetched entries are buffered before they are archived. */
  readonly logEveryMs: number;
}

/** Returns true for a misconfigured target, key or option, which retrying cannot fix. */
export const isFatalError = (error: unknown): boolean =>
  error instanceof KvError && error.code === 'CONFIG_INVALID';

export class ArchiveSession implements LogCopier {
  readonly #options: SessionOptions;
  readonly #audit: ArchiveAudit;
  readonly #maintenance: ArchiveMaintenance;
  readonly #stopping = new AbortController();
  readonly #batchDelay: InterruptibleSleep;
  #open: OpenGeneration | undefined;
  /** Set when the cluster does not continue the open generation. */
  #mismatch: Verdict | undefined;
  #refetchFrom: ArchivePoint | undefined;
  #isRecordDue = false;
  #isFlushDue = false;
  /** The number of consecutive "log compacted" responses. */
  #compactedResponses = 0;
  /** The monotonic time when the oldest pending entry was fetched, or undefined if none is pending. */
  #oldestPendingMs: number | undefined;
  #retryAtMs = 0;
  #failures = 0;
  #clusterIndex = 0;
  #sourceProblem = '';
  #targetProblem = '';

  constructor(options: SessionOptions) {
    this.#options = options;
    this.#batchDelay = new InterruptibleSleep(options.ports.timers);
    this.#audit = new ArchiveAudit(options);
    this.#maintenance = new ArchiveMaintenance(options, this, this.#audit);
  }

  get open(): OpenGeneration | undefined {
    return this.#mismatch === undefined ? this.#open : undefined;
  }

  get problem(): string {
    return [this.#targetProblem, this.#sourceProblem, this.#maintenance.problem].filter(Boolean).join('; ');
  }

  get progress(): ArchiveProgress | undefined {
    if (this.#open === undefined) return undefined;
    const { name: generation, end, tail, snapshotIndex } = this.#open;
    const clusterIndex = Math.max(this.#clusterIndex, end.index);
    const state = { waitingBytes: tail.waitingBytes, gaps: this.#maintenance.gaps, problem: this.problem };
    return { generation, ...end, clusterIndex, snapshotIndex, ...state };
  }

  /** False while the end of the archived log has no snapshot to be restored from. */
  get isRestorable(): boolean {
    return this.#open !== undefined && !this.#maintenance.lacksSnapshot(this.#open);
  }

  /** The failure that keeps fetched entries from being restored, or empty. REQUIRES: `run` has ended. */
  get failure(): string {
    return this.#targetProblem || (this.isRestorable ? '' : this.#maintenance.snapshotProblem);
  }

  /**
   * As `ArchiveMaintenance.hurry`, and fetches the next page now. False while the log cannot be copied: a
   * snapshot waits for that.
   */
  hurry(): boolean {
    this.#batchDelay.interrupt();
    return this.#targetProblem === '' && this.#sourceProblem === '' && this.#maintenance.hurry();
  }

  /** Archives the next entries as soon as they are all fetched, without waiting for `logEveryMs`. */
  flush(): void {
    this.#isFlushDue = true;
    this.#batchDelay.interrupt();
  }

  readonly probe = (from: number): Promise<LogPage> => this.#fetch(from, 1, 0);

  refetch(open: OpenGeneration, point: ArchivePoint): void {
    if (open === this.#open) this.#refetchFrom = point;
  }

  rewriteRecord(): void {
    this.#isRecordDue = true;
  }

  /**
   * Runs until the signal aborts, then tries once to archive the entries that are already fetched.
   * @throws KvError on a failure that retrying cannot fix
   */
  async run(signal: AbortSignal): Promise<void> {
    const stop = (): void => {
      this.#stopping.abort();
      this.#batchDelay.close();
    };
    signal.addEventListener('abort', stop);
    if (signal.aborted) stop();
    const maintenance = this.#maintenance.run(this.#stopping.signal);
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
    const { ports, logger, logEveryMs } = this.#options;
    try {
      if (this.open === undefined) await this.#openGeneration();
      else await this.#copyPage(this.open, signal);
      this.#sourceProblem = '';
    } catch (error) {
      if (signal.aborted) return;
      if (isFatalError(error)) throw error;
      if (isOfTarget(error))
        this.#targetProblem = logProblem(logger, 'cannot open the archive', error, this.#targetProblem);
      else this.#sourceProblem = logProblem(logger, 'cannot read the log', error, this.#sourceProblem);
      await sleep(ports, FIRST_RETRY_MS, signal);
    }
    const tail = this.#open?.tail;
    const nowMs = ports.clock.monotonicMs();
    if (tail === undefined || nowMs < this.#retryAtMs) return;
    if (tail.hasPending) this.#oldestPendingMs ??= nowMs;
    const isWanted = this.#isFlushDue && tail.hasPending && tail.nextIndex > this.#clusterIndex;
    const isDue = isWanted || nowMs >= (this.#oldestPendingMs ?? nowMs) + logEveryMs;
    if (isDue || tail.waitingBytes >= SEGMENT_BYTES || this.#isRecordDue) await this.#archive();
  }

  async #copyPage(open: OpenGeneration, signal: AbortSignal): Promise<void> {
    const { ports, logEveryMs } = this.#options;
    if (this.#refetchFrom !== undefined) {
      open.moveTo(this.#refetchFrom);
      this.#refetchFrom = this.#oldestPendingMs = undefined;
    }
    const nowMs = ports.clock.monotonicMs();
    const dueMs = Math.max(this.#retryAtMs, (this.#oldestPendingMs ?? nowMs) + logEveryMs) - nowMs;
    const isFull = open.tail.waitingBytes >= MAX_PENDING_BYTES;
    const waitMs = Math.floor(Math.min(MAX_WAIT_MS, Math.max(0, dueMs)));
    const page = await this.#fetch(open.tail.nextIndex, isFull ? 1 : PAGE_BYTES, waitMs);
    if (!isFull) await this.#processPage(open, page);
    const sizeBytes = page.entries.reduce((sum, { data }) => sum + data.length, 0);
    if (isFull) await sleep(ports, Math.max(1, waitMs), signal);
    else if (sizeBytes < SMALL_PAGE_BYTES)
      await this.#batchDelay.start(Math.min(BATCH_DELAY_MS, Math.max(1, dueMs)));
  }

  #fetch(from: number, maxBytes: number, waitMs: number): Promise<LogPage> {
    const open = this.open;
    // Nodes also retain the last archived entry and the witness, which prove the history after a restart.
    const needed =
      open === undefined ? 0 : Math.min(open.tail.archivedIndex, open.anchor.witnessIndex || from);
    const archived = Math.max(0, Math.min(needed, from) - 1);
    return this.#options.source.page({ from, archived, maxBytes, waitMs }, this.#stopping.signal);
  }

  async #processPage(open: OpenGeneration, page: LogPage): Promise<void> {
    const { tail, anchor } = open;
    const verdict = await anchor.compare(this.probe, { page, from: tail.nextIndex });
    const fit = verdict === 'same' ? tail.appendPage(page) : 'other';
    this.#clusterIndex = page.appliedIndex;
    if (fit === 'other') {
      this.#mismatch = verdict === 'same' ? 'other' : verdict;
      return;
    }
    if (fit === 'follows') {
      anchor.advance(page);
      this.#compactedResponses = 0;
      if (!tail.hasPending && page.timeMs > 0) open.confirm(page.timeMs);
      return;
    }
    if (++this.#compactedResponses <= TRIES_PER_MEMBER * page.members) return;
    // Archive the pending entries first, because they belong to the previous range.
    await this.#archive();
    if (tail.hasPending) return;
    this.#compactedResponses = 0;
    this.#options.logger.warn(
      'the log was truncated before it was archived: the backup has a gap; taking a new snapshot',
      {
        archivedIndex: tail.archivedIndex,
        firstIndex: page.firstIndex,
      },
    );
    anchor.skipTo(page);
    open.moveTo({ index: page.appliedIndex, revision: 0, timeMs: 0 });
    this.#isRecordDue = true;
    this.#maintenance.onGap();
  }

  /** Resumes at the end of the archive, or ends the open generation and starts a new one. */
  async #openGeneration(): Promise<void> {
    const { target, seal, logger, onProgress } = this.#options;
    const left = this.#open;
    // An archiver that was suspended must not end a generation that its successor writes.
    if (left !== undefined && !(await this.#options.holdsLease())) return;
    if (left !== undefined) {
      await this.#writePending(left);
      await left.close(target);
    }
    const {
      open,
      archive,
      verdict = this.#mismatch,
    } = await openGeneration({
      target,
      key: seal.key,
      probe: this.probe,
      left: left?.name,
      markDamaged: (archive, name, problem) => this.#audit.markDamaged(archive, name, problem),
    });
    await open.saveRecord(target);
    this.#open = open;
    this.#maintenance.onOpened(open, archive);
    this.#targetProblem = '';
    this.#mismatch = this.#refetchFrom = this.#oldestPendingMs = undefined;
    this.#clusterIndex = 0;
    if (open.tail.archivedIndex < open.end.index && this.#audit.findings === 0)
      this.#audit.report(
        `the log of generation ${open.name} after entry ${open.tail.archivedIndex} is incomplete`,
      );
    onProgress();
    const fields = { generation: open.name, clusterId: open.clusterId, index: open.tail.archivedIndex };
    if (open.isResumed) logger.info('resuming the archive', fields);
    else if (verdict === undefined) logger.info('starting a new archive generation', fields);
    else {
      const reason =
        verdict === 'other'
          ? "the cluster's history differs from the archive's"
          : "cannot verify that the cluster's log continues the archive";
      logger.warn('starting a new archive generation', { ...fields, reason });
    }
  }

  /** Archives the pending entries. On failure they stay pending for a retry. */
  async #archive(): Promise<void> {
    const { ports, logger, onProgress } = this.#options;
    if (this.#open === undefined) return;
    try {
      await this.#writePending(this.#open);
      this.#failures = this.#retryAtMs = 0;
      this.#targetProblem = '';
      onProgress();
    } catch (error) {
      this.#targetProblem = logProblem(logger, 'cannot write to the archive', error, this.#targetProblem);
      this.#retryAtMs = ports.clock.monotonicMs() + retryDelayMs(this.#failures++);
    }
  }

  async #writePending(open: OpenGeneration): Promise<void> {
    await open.saveRecord(this.#options.target, this.#isRecordDue);
    this.#isRecordDue = false;
    const waiting = open.tail.pendingSegment(this.#options.leaseTerm);
    if (waiting === undefined) return;
    await writeSegment(this.#options, waiting.segment, waiting);
    open.tail.markArchived(waiting.segment);
    this.#isFlushDue = false;
    this.#oldestPendingMs = undefined;
  }
}

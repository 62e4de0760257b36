/**
 * Audits the archive, takes snapshots, merges segments and applies retention, beside the session.
 *
 * Invariants:
 * - If the newest snapshot or the log after it is unusable, a snapshot is due at once, and `problem` says so
 *   until it is archived.
 * - A snapshot counts only if it belongs to the history of its generation.
 * - A job that fails does not keep the others from running.
 */

import { KvError, messageOf } from '../../foundation/errors.ts';
import type { Logger } from '../../foundation/observability/logger.ts';
import { backoffMs } from '../../foundation/pacing/backoff.ts';
import { InterruptibleSleep } from '../../foundation/pacing/sleep.ts';
import type { Ports } from '../../foundation/ports.ts';
import { withoutKeyNames } from '../../foundation/wording/salvage_advice.ts';
import { EMPTY_LINEAGE } from '../../wire/messages/lineage.ts';
import {
  type ArchivedSnapshot,
  damagedName,
  recordNames,
  segmentName,
  snapshotName,
} from '../archive/archive_format.ts';
import type { ListedArchive } from '../archive/archive_reader.ts';
import type { ArchivePoint } from '../archive/coverage.ts';
import { writeRecord } from '../archive/generation_record.ts';
import { type ArchiveAudit, AUDIT_INTERVAL_MS, type AuditOptions } from './archive_audit.ts';
import { mergeSegments, type SizedSegment, segmentsToMerge } from './archived_log.ts';
import { deleteFailedSnapshots, type Leftovers } from './failed_snapshots.ts';
import { HistoryAnchor, type Probe } from './history_anchor.ts';
import type { LogSource } from './log_source.ts';
import type { OpenGeneration } from './open_generation.ts';
import { pruneArchive, removableObjects } from './retention.ts';
import { writeSnapshot } from './snapshot_writer.ts';

export const FIRST_RETRY_MS = 500;
const MAX_RETRY_MS = 30_000;
const PRUNE_INTERVAL_MS = 60 * 60_000;
const MAX_POSTPONE_MS = 60 * 60_000;
const SNAPSHOT_FAILED = 'a snapshot failed';
const TICK_MS = 1_000;
const CONFIRM_POLL_MS = 200;

export interface MaintenanceOptions extends AuditOptions {
  readonly source: LogSource;
  readonly ports: Ports;
  readonly logger: Logger;
  readonly leaseTerm: number;
  /** Checks that the lease is still held. Called before pruning and before completing a snapshot. */
  readonly holdsLease: () => Promise<boolean>;
  /** Asks for the lease to be renewed, so that it shows the progress. */
  readonly onProgress: () => void;
}

/** What maintenance needs from the session. Only the session changes the open generation. */
export interface LogCopier {
  readonly open: OpenGeneration | undefined;
  readonly probe: Probe;
  /** Fetches the entries after `point` again, if the cluster still has them. */
  refetch(open: OpenGeneration, point: ArchivePoint): void;
  rewriteRecord(): void;
}

export const retryDelayMs = (failures: number): number => backoffMs(FIRST_RETRY_MS, MAX_RETRY_MS, failures);

/** Logs an error unless it repeats the previous KvError, and returns its description. */
export function logProblem(logger: Logger, what: string, error: unknown, before: string): string {
  // The description goes into the archive's lease, which is never encrypted.
  const problem = `${what}: ${withoutKeyNames(messageOf(error))}`;
  if (!(error instanceof KvError)) logger.error(what, { error });
  else if (problem !== before) logger.warn(what, { error });
  return problem;
}

function modifiedMsOf({ objects }: ListedArchive, snapshot: ArchivedSnapshot): number {
  const wanted = snapshotName(snapshot);
  return objects.find(({ name }) => name === wanted)!.modifiedMs;
}

function segmentsOf({ objects, coverage }: ListedArchive, open: OpenGeneration): SizedSegment[] {
  const sizes = new Map(objects.map(({ name, sizeBytes }) => [name, sizeBytes]));
  return coverage.stretches
    .flatMap((range) => (range.generation.name === open.name ? range.segments : []))
    .map((segment) => ({ segment, sizeBytes: sizes.get(segmentName(segment))! }));
}

export class ArchiveMaintenance {
  readonly #options: MaintenanceOptions;
  readonly #copier: LogCopier;
  readonly #audit: ArchiveAudit;
  readonly #problems = new Map<string, string>();
  /** The generation that the last audit examined, and when. */
  #audited: { readonly open: OpenGeneration | undefined; readonly atMs: number } | undefined;
  /** The snapshot from which the newest state is restored. If undefined, a snapshot is due at once. */
  #snapshot: { readonly open: OpenGeneration; readonly index: number; readonly atMs: number } | undefined;
  #isHealing = false;
  /** True from a gap in the log until the next snapshot. */
  #isAfterGap = false;
  /** The generation that was opened with work due, until a round has tried all of that. */
  #overdue: OpenGeneration | undefined;
  readonly #pause: InterruptibleSleep;
  #gaps = 0;
  #prunedMs = Number.NEGATIVE_INFINITY;

  constructor(options: MaintenanceOptions, copier: LogCopier, audit: ArchiveAudit) {
    this.#options = options;
    this.#copier = copier;
    this.#audit = audit;
    this.#pause = new InterruptibleSleep(options.ports.timers);
  }

  get problem(): string {
    const healing = this.#isHealing ? ['an archive object is missing: taking a new snapshot'] : [];
    return [...healing, ...this.#problems.values()].join('; ');
  }

  get gaps(): number {
    return this.#gaps;
  }

  /** Why the last attempt at a snapshot failed, or empty. */
  get snapshotProblem(): string {
    return this.#problems.get(SNAPSHOT_FAILED) ?? '';
  }

  /** True if the end of the generation's log cannot be restored until another snapshot is archived. */
  lacksSnapshot(open: OpenGeneration): boolean {
    return this.#snapshot?.open !== open && (open.snapshotIndex === 0 || this.#isHealing || this.#isAfterGap);
  }

  /** Makes a snapshot due, because the archived log has a gap. */
  onGap(): void {
    this.#isAfterGap = true;
    this.#overdue = this.#copier.open;
    this.#snapshot = undefined;
  }

  /** Notes whether work is due already. It needs only the listing from which the generation was opened. */
  onOpened(open: OpenGeneration, archive: ListedArchive): void {
    const { ports, snapshotEveryMs, keepMs } = this.#options;
    const { objects, coverage } = archive;
    const wallMs = ports.clock.wallMs();
    const range = coverage.stretches.findLast(({ generation }) => generation.name === open.name);
    const newest = range?.snapshots.at(-1);
    const isWhole =
      newest !== undefined && newest.index >= open.snapshotIndex && range!.to.index >= open.end.index;
    const nowMs = Math.min(wallMs, open.end.confirmedMs);
    const isDue =
      !isWhole ||
      wallMs - modifiedMsOf(archive, newest) >= snapshotEveryMs ||
      segmentsToMerge(segmentsOf(archive, open)) !== undefined ||
      (keepMs !== undefined && removableObjects(objects, { keepMs, nowMs }, coverage).length > 0);
    this.#overdue = isDue ? open : undefined;
  }

  /** Starts overdue work now, and returns whether any is left. A job that fails is not waited for again. */
  hurry(): boolean {
    if (this.#overdue === undefined) return false;
    this.#pause.interrupt();
    return true;
  }

  async run(signal: AbortSignal): Promise<void> {
    const jobs = [
      ['checking or merging the archive failed', () => this.#runAudit(signal)],
      [SNAPSHOT_FAILED, () => this.#takeSnapshot(signal)],
      ['retention failed', () => this.#prune(signal)],
    ] as const;
    const { logger, onProgress } = this.#options;
    signal.addEventListener('abort', () => this.#pause.close(), { once: true });
    for (let failures = 0; !signal.aborted;) {
      const before = this.problem;
      const overdue = this.#overdue;
      for (const [what, job] of jobs) {
        if (signal.aborted) return;
        try {
          await job();
          this.#problems.delete(what);
        } catch (error) {
          if (signal.aborted) return;
          this.#problems.set(what, logProblem(logger, what, error, this.#problems.get(what) ?? ''));
        }
      }
      if (this.#overdue === overdue) this.#overdue = undefined;
      if (this.problem !== before) onProgress();
      failures = this.#problems.size === 0 ? 0 : failures + 1;
      await this.#pause.start(failures === 0 ? TICK_MS : retryDelayMs(failures - 1));
    }
  }

  async #runAudit(signal: AbortSignal): Promise<void> {
    const { open } = this.#copier;
    const atMs = this.#options.ports.clock.monotonicMs();
    const audited = this.#audited;
    if (audited !== undefined && audited.open === open && atMs - audited.atMs < AUDIT_INTERVAL_MS) return;
    // Read before the listing, which must then contain it.
    const archivedIndex = (audited?.open === open ? open?.tail.archivedIndex : open?.end.index) ?? 0;
    const findings = this.#audit.findings;
    const archive = await this.#audit.run(signal);
    this.#gaps = archive.coverage.gaps.length;
    if (open !== undefined) this.#checkNewestState(archive, open, archivedIndex, findings);
    await this.#repairRecords(archive, open);
    this.#audited = { open, atMs };
    if (open !== undefined) await this.#merge(archive, open, signal);
  }

  /** @param findings The audit's count before this round. */
  #checkNewestState(
    archive: ListedArchive,
    open: OpenGeneration,
    archivedIndex: number,
    findings: number,
  ): void {
    const { clock } = this.#options.ports;
    const range = archive.coverage.stretches.findLast(({ generation }) => generation.name === open.name);
    const newest = range?.snapshots.at(-1);
    const isWhole = range !== undefined && range.to.index >= archivedIndex;
    // An archiver that was killed right after its first snapshot has not recorded it in the lease.
    if (isWhole) open.snapshotIndex ||= newest!.index;
    const isFirstLook = this.#audited?.open !== open;
    if (isFirstLook && isWhole && newest!.index >= open.snapshotIndex && this.#audit.findings === 0) {
      const atMs = clock.monotonicMs() - Math.max(0, clock.wallMs() - modifiedMsOf(archive, newest!));
      this.#snapshot = { open, index: newest!.index, atMs };
      return;
    }
    const expected = this.#snapshot?.open === open ? this.#snapshot : undefined;
    if (expected === undefined && !(isFirstLook && open.isResumed)) return;
    if (isWhole && newest!.index >= (expected?.index ?? archivedIndex)) {
      this.#snapshot = expected ?? { open, index: newest!.index, atMs: clock.monotonicMs() };
      return;
    }
    if ((isFirstLook ? 0 : findings) === this.#audit.findings)
      this.#audit.report(`the newest snapshot of generation ${open.name} or the log after it is missing`);
    this.#snapshot = undefined;
    this.#isHealing = true;
    this.#options.onProgress();
    if (range !== undefined && !isWhole) this.#copier.refetch(open, range.to);
  }

  async #repairRecords({ records, objects }: ListedArchive, open: OpenGeneration | undefined): Promise<void> {
    const { target, ports } = this.#options;
    for (const [generation, copies] of records) {
      const [record] = copies;
      if (
        generation === open?.name ||
        record === undefined ||
        copies.length === recordNames(generation).length
      )
        continue;
      this.#audit.report(`a copy of the record of generation ${generation} is missing or damaged`);
      await writeRecord(target, generation, record);
    }
    if (open === undefined || this.#audited?.open !== open) return;
    const names = recordNames(open.name);
    const isWhole = records.get(open.name)?.length === names.length;
    if (!isWhole) this.#audit.report(`a copy of the record of generation ${open.name} is missing or damaged`);
    const expiredMs = ports.clock.wallMs() - this.#audit.refreshAfterMs;
    if (!isWhole || objects.some(({ name, modifiedMs }) => names.includes(name) && modifiedMs < expiredMs))
      this.#copier.rewriteRecord();
  }

  async #merge(archive: ListedArchive, open: OpenGeneration, signal: AbortSignal): Promise<void> {
    let segments: SizedSegment[] | undefined = segmentsOf(archive, open);
    try {
      while (segments !== undefined && !signal.aborted)
        segments = await mergeSegments(this.#options, segments);
    } catch (error) {
      const name = damagedName(error);
      if (name === undefined) throw error;
      await this.#audit.markDamaged(archive, name, messageOf(error));
    }
  }

  async #takeSnapshot(signal: AbortSignal): Promise<void> {
    const { source, target, seal, leaseTerm, ports, logger, snapshotEveryMs } = this.#options;
    const { open } = this.#copier;
    const atMs = ports.clock.monotonicMs();
    const last = this.#snapshot;
    if (open === undefined) return;
    // The first audit of a generation finds its newest snapshot, unless it fails.
    if (this.#audited?.open !== open && this.#problems.size === 0) return;
    // A short run archives its own entries only at its end.
    const endIndex = this.#overdue === open ? open.tail.nextIndex - 1 : open.tail.archivedIndex;
    if (last?.open === open && (endIndex <= last.index || atMs - last.atMs < snapshotEveryMs)) return;
    this.#checkLeftovers(await this.#deleteFailedSnapshots(open));
    const { revision, index } = await writeSnapshot(target, seal, await source.snapshot(signal), {
      generation: open.name,
      leaseTerm,
      confirm: (snapshot, term) => this.#confirmSnapshot(open, snapshot, term, signal),
    }).catch(async (error: unknown) => {
      // At once, because the parts may have filled the disk that the log needs.
      await this.#deleteFailedSnapshots(open);
      throw error;
    });
    // A gap may have opened after the snapshot was confirmed.
    this.#isAfterGap = open.tail.startIndex > index;
    if (!this.#isAfterGap) this.#snapshot = { open, index, atMs };
    open.snapshotIndex = index;
    this.#isHealing = false;
    this.#options.onProgress();
    logger.info('archived a snapshot', { revision, index });
  }

  #deleteFailedSnapshots(open: OpenGeneration): Promise<Leftovers | undefined> {
    return deleteFailedSnapshots(this.#options, open).catch((error: unknown) => {
      this.#options.logger.debug('cannot list the parts of failed snapshots', { error });
      return undefined;
    });
  }

  /**
   * Doubles the delay before the next attempt with each failed snapshot that stays in the archive.
   * @throws KvError UNAVAILABLE until that delay has passed
   */
  #checkLeftovers(leftovers: Leftovers | undefined): void {
    if (leftovers === undefined) return;
    const { count, newestMs, reason } = leftovers;
    const delayMs = backoffMs(FIRST_RETRY_MS, MAX_POSTPONE_MS, count);
    // The storage system's clock may be ahead.
    if (Math.abs(this.#options.ports.clock.wallMs() - newestMs) >= delayMs) return;
    const next = new Date(newestMs + delayMs).toISOString();
    throw new KvError(
      'UNAVAILABLE',
      `failed snapshots cannot be deleted (${reason}); ${count} remain, next attempt at ${next}`,
    );
  }

  /** Waits until the fetched log reaches the snapshot, then checks that both belong to one history. */
  async #confirmSnapshot(
    open: OpenGeneration,
    { index, timeMs }: ArchivedSnapshot,
    term: number,
    signal: AbortSignal,
  ): Promise<void> {
    const copier = this.#copier;
    while (copier.open === open && open.tail.termOf(index) === 0 && !signal.aborted)
      await this.#pause.start(CONFIRM_POLL_MS);
    if (signal.aborted) throw new KvError('CANCELLED', 'the archiver is stopping');
    const { clusterId } = open;
    const own = new HistoryAnchor({
      clusterId,
      index,
      term,
      lineage: EMPTY_LINEAGE,
      witness: { index, timeMs },
    });
    const belongs =
      copier.open === open &&
      open.tail.termOf(index) === term &&
      (await own.compare(copier.probe)) !== 'other' &&
      (await open.anchor.compare(copier.probe)) === 'same';
    if (!belongs)
      throw new KvError(
        'UNAVAILABLE',
        `the snapshot at entry ${index} does not match the archived log: taking another one`,
      );
    // A successor deletes the parts that it finds without a manifest.
    if (!(await this.#options.holdsLease()))
      throw new KvError('CANCELLED', 'the archiver has lost the lease');
  }

  async #prune(signal: AbortSignal): Promise<void> {
    const { target, keepMs, ports, holdsLease, logger } = this.#options;
    const atMs = ports.clock.monotonicMs();
    const storeMs = this.#copier.open?.end.confirmedMs ?? 0;
    // Nothing is deleted while the newest state cannot be restored.
    if (keepMs === undefined || storeMs === 0 || this.#snapshot === undefined) return;
    if (atMs - this.#prunedMs < PRUNE_INTERVAL_MS || !(await holdsLease())) return;
    // One clock that is ahead must not expire the past.
    const nowMs = Math.min(ports.clock.wallMs(), storeMs);
    const removed = await pruneArchive(target, { keepMs, nowMs }, signal);
    this.#audit.forget(removed);
    this.#prunedMs = atMs;
    if (removed.length > 0) logger.info('removed expired backup objects', { objects: removed.length });
  }
}

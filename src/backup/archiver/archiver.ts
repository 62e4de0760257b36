/**
 * Archives a cluster while holding the archive lease, and stands by otherwise.
 *
 * The cluster lock is weaker than the lease: the archivers of two clusters share no lock, so both may write
 * until one rereads the lease at its next renewal, and stands by.
 *
 * Invariants:
 * - One archiver writes at a time. The lease ensures this, or a cluster lock if the target lacks conditional
 *   writes.
 * - An unreachable target or cluster is retried until the signal aborts.
 * - It reports success only if every fetched entry can be restored.
 */

import { createHash } from 'node:crypto';
import { KvError, messageOf } from '../../foundation/errors.ts';
import { sleep } from '../../foundation/pacing/sleep.ts';
import type { Random, TimerHandle } from '../../foundation/ports.ts';
import { EMPTY_LINEAGE, findFork } from '../../wire/messages/lineage.ts';
import { parseGeneration } from '../archive/archive_format.ts';
import { ArchiveLease, type ArchiveProgress, type ArchiveStatus } from '../archive/archive_lease.ts';
import { type ArchiveTarget, deleteIfAllowed, isOfTarget, OF_TARGET } from '../archive/archive_target.ts';
import { readWantedIndex } from '../archive/archive_wait.ts';
import { readRecords } from '../archive/generation_record.ts';
import { ClockRecorder } from '../clock_record.ts';
import { ArchiveSession, isFatalError, type SessionOptions } from './archive_session.ts';

const RETRY_MS = 2_000;
/** Without conditional writes: how long another archiver's write of the same lease may take to arrive. */
const LEASE_SETTLE_MS = 2_000;
const CLOCK_CHECK_MS = 1_000;
const WANTED_CHECK_MS = 500;
/** The grace period for requests in flight when the archiver stops. */
const STOP_GRACE_MS = 20_000;

const HOUR_MS = 3_600_000;
export const ARCHIVER_DEFAULTS = {
  snapshotEveryMs: 6 * HOUR_MS,
  keepMs: 7 * 24 * HOUR_MS,
  logEveryMs: 5_000,
  leaseTtlMs: 60_000,
  rereadBytesPerDay: 45 * 1024 ** 3,
} as const;

/** Returns the name under which nodes track the progress of an archive. */
export const archiveIdOf = ({ displayName }: ArchiveTarget): string =>
  createHash('sha256').update(displayName).digest('hex').slice(0, 16);

/** Returns the name of the cluster lock that archivers use if the target lacks conditional writes. */
export const lockNameOf = (target: ArchiveTarget): string => `kvorum/backup/${archiveIdOf(target)}`;

export interface HeldLock {
  /** Aborts when the lock is lost. */
  readonly signal: AbortSignal;
  release(): Promise<void>;
}

export interface ArchiverOptions
  extends Omit<SessionOptions, 'leaseTerm' | 'holdsLease' | 'onProgress' | 'onDamage'> {
  /** Unique to each run of the archiver. */
  readonly id: string;
  /** Archivers whose id begins with this are known to have ended, so their lease is not waited for. */
  readonly endedIdPrefix?: string | undefined;
  /** HOST:PID, for display only. */
  readonly holder: string;
  readonly leaseTtlMs: number;
  /**
   * Acquires a cluster lock. Used for targets without conditional writes, where the lease is not exclusive.
   */
  readonly lock: (signal: AbortSignal) => Promise<HeldLock>;
}

/** `standby` means that another archiver holds the lease. */
type ArchiverState = 'starting' | 'standby' | 'archiving' | 'stopped';

export class Archiver {
  readonly #options: ArchiverOptions;
  readonly #lease: ArchiveLease;
  #session: ArchiveSession | undefined;
  #state: ArchiverState = 'starting';
  /** The last logged problem, used to suppress repeats. */
  #lastProblem = '';
  /** Why stopping now would leave the backup incomplete, or empty. */
  #failure = '';
  /** True if the last session ended before its newest writes had a snapshot. */
  lacksSnapshot = false;
  #damageCount = 0;
  /** The generation that this archiver last compared with its own cluster while standing by. */
  #compared: { readonly generation: string; readonly isOther: boolean } | undefined;
  /** Aborted to renew the lease before its time. */
  #renewal = new AbortController();

  constructor(options: ArchiverOptions) {
    this.#options = options;
    const { target, ports, id, holder, leaseTtlMs: ttlMs } = options;
    this.#lease = new ArchiveLease({
      target,
      clock: ports.clock,
      id,
      holder,
      ttlMs,
      endedIdPrefix: options.endedIdPrefix,
      onDamage: this.#onDamage,
    });
  }

  get state(): ArchiverState {
    return this.#state;
  }

  /** Undefined unless this archiver is active. */
  get progress(): ArchiveProgress | undefined {
    return this.#session?.progress;
  }

  /** Why the cluster is not archived as it should be, or empty. */
  get problem(): string {
    return this.#session?.problem || this.#lastProblem;
  }

  /** How often an object of the archive was found gone or damaged. */
  get damageCount(): number {
    return this.#damageCount;
  }

  /** Starts the work that earlier archivers have left overdue, and returns whether any is left. */
  hurry(): boolean {
    return this.#session?.hurry() ?? false;
  }

  /**
   * Runs until the signal aborts.
   * @throws KvError CONFIG_INVALID, PERMISSION_DENIED or NOT_FOUND if the target is unusable, or UNAVAILABLE
   * if it stops while a failure keeps the backup incomplete
   */
  async run(signal: AbortSignal): Promise<void> {
    const { target, ports } = this.#options;
    let closeTimer: TimerHandle | undefined;
    const close = (): void => {
      closeTimer = ports.timers.after(STOP_GRACE_MS, () => target.close());
    };
    signal.addEventListener('abort', close, { once: true });
    try {
      const isConditional = await this.#probe(signal);
      while (!signal.aborted) await this.#tryOnce(isConditional, signal);
      if (this.#failure !== '')
        throw new KvError('UNAVAILABLE', `the backup may be incomplete: ${this.#failure}`, {
          details: OF_TARGET,
        });
    } finally {
      this.#state = 'stopped';
      signal.removeEventListener('abort', close);
      closeTimer?.cancel();
      target.close();
    }
  }

  async #probe(signal: AbortSignal): Promise<boolean> {
    const { target, ports, logger } = this.#options;
    while (!signal.aborted) {
      try {
        const { isConditional, undeletable } = await probeTarget(target, ports.random);
        if (!isConditional)
          logger.warn(
            'the backup location lacks conditional writes: a cluster lock excludes other archivers of this cluster, but not those of other clusters',
          );
        if (undeletable !== undefined)
          logger.warn('cannot delete from the backup: it will grow without limit', {
            reason: undeletable,
          });
        this.#failure = '';
        return isConditional;
      } catch (error) {
        if (!(error instanceof KvError) || !error.retryable) throw error;
        this.#logProblem('the backup location is unreachable', error);
        this.#failure = this.#lastProblem;
        await sleep(ports, RETRY_MS, signal);
      }
    }
    return true;
  }

  async #tryOnce(isConditional: boolean, signal: AbortSignal): Promise<void> {
    const { ports, logger, leaseTtlMs, lock } = this.#options;
    let heldLock: HeldLock | undefined;
    try {
      if (!isConditional) heldLock = await lock(signal);
      const other = await this.#lease.tryAcquire(isConditional);
      if (other !== undefined) {
        if (this.#state !== 'standby')
          logger.info('standing by: another archiver holds the lease', {
            holder: other.holder,
            term: other.term,
          });
        this.#state = 'standby';
        this.lacksSnapshot = false;
        this.#failure = '';
        await this.#checkArchivedCluster(other, signal);
        await sleep(ports, leaseTtlMs / 4, signal);
        return;
      }
      if (!isConditional) {
        // Of two archivers that wrote the same term, the later one keeps it.
        await sleep(ports, LEASE_SETTLE_MS, signal);
        if (!(await this.#lease.renew(undefined))) return;
      }
      this.#lastProblem = '';
      logger.info('archiving', { term: this.#lease.term });
      await this.#archive(heldLock, signal);
    } catch (error) {
      if (signal.aborted) return;
      if (isFatalError(error)) throw error;
      this.#logProblem('archiving is interrupted', error);
      if (isOfTarget(error)) this.#failure = this.#lastProblem;
      await sleep(ports, RETRY_MS, signal);
    } finally {
      // A lock that cannot be released expires.
      await heldLock?.release().catch((error) => logger.warn('the lock cannot be released', { error }));
    }
  }

  /** Standing by is a problem if the lease holder archives another cluster. */
  async #checkArchivedCluster({ progress, holder }: ArchiveStatus, signal: AbortSignal): Promise<void> {
    const { source, target } = this.#options;
    if (progress !== undefined && progress.generation !== this.#compared?.generation) {
      const { generation, index } = progress;
      const request = { from: index + 1, archived: Math.max(0, index - 1), maxBytes: 1, waitMs: 0 };
      const { clusterId, lineage = EMPTY_LINEAGE } = await source.page(request, signal);
      const [record] = await readRecords(target, generation);
      const isForked = findFork(record?.lineage ?? EMPTY_LINEAGE, lineage) !== undefined;
      this.#compared = {
        generation,
        isOther: isForked || clusterId !== parseGeneration(generation)?.clusterId,
      };
    }
    if (this.#compared?.isOther !== true) this.#lastProblem = '';
    else {
      const message = `${holder} archives another cluster to ${target.displayName}: give each cluster its own backup location`;
      this.#logProblem('this cluster is not archived', new KvError('CLUSTER_MISMATCH', message));
    }
  }

  readonly #onDamage = (problem: string): void => {
    this.#damageCount++;
    this.#options.logger.warn('an object of the archive is missing or damaged', { problem });
    this.#lease.noteDamage(problem);
    this.#renewal.abort();
  };

  async #archive(heldLock: HeldLock | undefined, signal: AbortSignal): Promise<void> {
    const { ports, logger, leaseTtlMs } = this.#options;
    const sessionAbort = new AbortController();
    const stopSession = (): void => sessionAbort.abort();
    const stopSignal = AbortSignal.any([signal, sessionAbort.signal, heldLock?.signal ?? signal]);
    const holdsLease = async (): Promise<boolean> => {
      if (this.#lease.term > 0 && (await this.#lease.renew(this.progress))) return true;
      logger.warn('another archiver has taken the lease');
      stopSession();
      return false;
    };
    const session = new ArchiveSession({
      ...this.#options,
      leaseTerm: this.#lease.term,
      holdsLease,
      onDamage: this.#onDamage,
      onProgress: () => this.#renewal.abort(),
    });
    stopSignal.addEventListener('abort', () => this.#renewal.abort(), { once: true });
    // The writes that the previous holder has left are overdue.
    if (this.#state === 'standby') session.flush();
    this.#session = session;
    this.#state = 'archiving';
    const renewing = this.#renew(holdsLease, leaseTtlMs / 4, stopSignal);
    const recording = this.#recordClock(session, stopSignal);
    const serving = this.#serveWaiters(session, stopSignal);
    try {
      await session.run(stopSignal);
    } finally {
      stopSession();
      await Promise.all([renewing, recording, serving]);
      this.#session = undefined;
      this.#state = 'starting';
      this.#failure = session.failure;
      // If the release fails, the archive's end is not recorded, and the next archiver waits for the lease.
      await this.#lease.release(session.progress).catch((error) => {
        this.#logProblem('cannot release the lease', error);
        this.#failure ||= this.#lastProblem;
      });
    }
    const { isRestorable, progress } = session;
    this.lacksSnapshot = !isRestorable && progress !== undefined;
    if (this.#failure !== '')
      logger.warn('archiving ended with a failure', { ...progress, problem: this.#failure });
    else if (isRestorable) logger.info('archived everything that was fetched', { ...progress });
    else if (this.lacksSnapshot)
      logger.warn('the newest writes cannot be restored until an archiver completes a snapshot', {
        ...progress,
      });
    if (!signal.aborted) await sleep(ports, RETRY_MS, signal);
  }

  async #recordClock(session: ArchiveSession, signal: AbortSignal): Promise<void> {
    const { source, ports } = this.#options;
    const statuses = source.statuses?.bind(source, signal);
    if (statuses === undefined) return;
    const provenGeneration = async (): Promise<string | undefined> => {
      const { open, probe } = session;
      return (await open?.anchor.compare(probe)) === 'same' ? open?.name : undefined;
    };
    const recorder = new ClockRecorder({ ...this.#options, statuses, provenGeneration });
    while (!signal.aborted) {
      await recorder.update();
      await sleep(ports, CLOCK_CHECK_MS, signal);
    }
  }

  /** Flushes for a store that waits for its last writes (archive_wait.ts). */
  async #serveWaiters(session: ArchiveSession, signal: AbortSignal): Promise<void> {
    const { target, ports, logger } = this.#options;
    while (!signal.aborted) {
      const { index = 0, clusterIndex = 0 } = session.progress ?? {};
      try {
        const wanted = clusterIndex > index ? await readWantedIndex(target) : 0;
        if (wanted > index && wanted <= clusterIndex) session.flush();
      } catch (error) {
        // The session reports an outage of the target.
        logger.debug('cannot read which entry is wanted', { error });
      }
      await sleep(ports, WANTED_CHECK_MS, signal);
    }
  }

  async #renew(holdsLease: () => Promise<boolean>, everyMs: number, stopSignal: AbortSignal): Promise<void> {
    while (!stopSignal.aborted) {
      this.#renewal = new AbortController();
      try {
        if (!(await holdsLease())) return;
        this.#lastProblem = '';
      } catch (error) {
        // Keep running: while the target is down, no other archiver can acquire the lease either.
        this.#logProblem('cannot renew the lease', error);
      }
      await sleep(this.#options.ports, everyMs, this.#renewal.signal);
    }
  }

  #logProblem(what: string, error: unknown): void {
    const problem = `${what}: ${messageOf(error)}`;
    if (problem !== this.#lastProblem) this.#options.logger.warn(what, { error });
    this.#lastProblem = problem;
  }
}

interface TargetCapabilities {
  /** True if a conditional PUT fails when the object exists. Some stores ignore or reject the condition. */
  readonly isConditional: boolean;
  /** Why deletes fail, or undefined if they work. */
  readonly undeletable: string | undefined;
}

/**
 * Checks at startup that a target supports writing, reading, listing, deleting and conditional writes.
 * @throws KvError if the target cannot hold an archive
 */
export async function probeTarget(target: ArchiveTarget, random: Random): Promise<TargetCapabilities> {
  const name = `probe/${Buffer.from(random.bytes(8)).toString('hex')}`;
  const isConditional = await writeProbe(target, name);
  const found = await target.get(name);
  const names: string[] = [];
  for await (const object of target.list('probe/')) names.push(object.name);
  if (found === undefined || !names.includes(name))
    throw new KvError('UNAVAILABLE', `${target.displayName} did not return the data that was just written`);
  return { isConditional, undeletable: await deleteIfAllowed(target, name) };
}

/** Writes the object. Returns whether the target enforces conditional writes. */
async function writeProbe(target: ArchiveTarget, name: string): Promise<boolean> {
  const bytes = Buffer.from('probe\n');
  try {
    if (await target.putIfAbsent(name, bytes))
      return !(await target.putIfAbsent(name, Buffer.from('second\n')));
  } catch (error) {
    if (!(error instanceof KvError) || error.code !== 'INVALID_ARGUMENT') throw error;
    // If the condition was not what the store rejected, this fails too.
    await target.put(name, bytes);
    return false;
  }
  throw new KvError(
    'UNAVAILABLE',
    `${target.displayName} rejected a conditional write of a new object as if it already existed`,
  );
}

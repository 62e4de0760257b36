/**
 * One member's part of a reclaim: removes compacted history from every file of this node's directory.
 *
 * Compaction only hides old versions, and their bytes stay in tables and log segments. The job first waits
 * until the node has applied the log up to the point at which the reclaim began. It then removes snapshot
 * files and the old copies that repairs have set aside, starts a new log segment, rewrites the tables, and
 * deletes the older segments. reclaim_service.ts starts the job and reports its status.
 *
 * With the scope `space`, as for `etcdctl defrag`, the job only frees disk space and promises no erasure.
 *
 * Invariants:
 * - Each step is safe for a node at any time, so a crash during the job needs no special recovery.
 * - If a step fails, the later steps still run, because they may free the disk space that the failed step
 *   lacked.
 * - Entries that a continuous backup has not archived are never truncated.
 * - Unless its scope is `space`, a job ends without a problem only if all removals are durable.
 */

import { KvError, messageOf } from '../../../foundation/errors.ts';
import { INTERNAL_IDENTITY } from '../../../service/identity.ts';
import { throwIfFailed } from '../../../service/service.ts';
import { SYSTEM_ENTRY } from '../../../storage/disk/data_directory.ts';
import { removeSnapshotFiles } from '../../../storage/snapshot/snapshot_files.ts';
import {
  COPY_TYPES,
  NO_PROGRESS,
  type ReclaimPoll,
  type ReclaimStatus,
} from '../../../wire/client/reclaim_codec.ts';
import { backUpAppliedState } from '../../directory/applied_state_backup.ts';
import type { SpaceGauge } from '../../directory/space_gauge.ts';
import type { Uses } from '../../replication/replicator.ts';
import type { CommandSubmitter } from '../command_submitter.ts';
import type { ArchiveHold } from '../reads/log_pages.ts';
import { directoryBytes, removeEntries, setAsideEntries } from './directory_files.ts';

/**
 * A reclaim job waits for several things, such as for entries to be applied or for a follower to catch up. It
 * gives up a wait after this long without progress.
 */
const PATIENCE_MS = 30_000;
/**
 * How long a reclaim waits without progress if it only frees disk space (scope `space`). The wait is short
 * because that scope serves `etcdctl defrag`, which times out after five seconds.
 */
const SHORT_PATIENCE_MS = 1_000;
const FULL_DISK_MS = 10_000;
/** A continuous backup polls the members one after another, each for up to this long. */
const BACKUP_VISIT_MS = 5_000;
const BACKUP_PATIENCE_MS = 120_000;
/**
 * If replicas follow this node, a reclaim waits this long before it truncates the log, so that they can fetch
 * the last entries. A replica that misses a truncated entry must copy the whole store.
 */
const REPLICA_MS = 1_000;
const SNAPSHOT_CHECK_MS = 200;
const NO_PROGRESS_MINUTES = 10;

type Host = Uses<
  | 'applier'
  | 'engine'
  | 'log'
  | 'pendingInstall'
  | 'raft'
  | 'snapshots'
  | 'stateMachine'
  | 'storage'
  | 'waiters'
>;

export interface JobParts {
  readonly submitter: CommandSubmitter;
  readonly gauge: SpaceGauge;
  readonly hold: ArchiveHold;
}

/**
 * Waits until `isDone` returns true, and returns whether it did. Gives up after `limitMs` without progress,
 * where progress means that the result of `position` has changed.
 *
 * Use this instead of a plain timer. An idle embedded node slows its timers, and a node does not count as
 * idle during this wait.
 * @throws KvError UNAVAILABLE when the node stops
 */
export async function waitUpTo(
  { waiters, clock }: Host,
  limitMs: number,
  isDone: () => boolean,
  position = (): number => 0,
): Promise<boolean> {
  const timeout = new KvError('TIMEOUT', 'no progress');
  for (let last: number | undefined; !isDone() && position() !== last;) {
    last = position();
    await waiters
      .until(isDone, clock.monotonicMs() + limitMs, () => timeout)
      .catch((error: unknown) => {
        if (error !== timeout) throw error;
      });
  }
  return isDone();
}

export class ReclaimJob {
  status: ReclaimStatus = { ...NO_PROGRESS, step: 'waiting' };
  readonly #replicator: Host;
  readonly #parts: JobParts;
  readonly #request: ReclaimPoll;
  readonly #erases: boolean;
  readonly #patienceMs: number;
  readonly #problems = new Set<string>();
  #progressedAtMs: number;
  #installedCount = 0;

  constructor(replicator: Host, parts: JobParts, request: ReclaimPoll) {
    this.#replicator = replicator;
    this.#parts = parts;
    this.#request = request;
    this.#erases = request.scope !== 'space';
    this.#patienceMs = this.#erases ? PATIENCE_MS : SHORT_PATIENCE_MS;
    this.#progressedAtMs = replicator.clock.monotonicMs();
  }

  get hasEnded(): boolean {
    return this.status.step === 'ended';
  }

  /**
   * Whether this job succeeded but must run again, because the node has since installed a snapshot. The peer
   * that sent the snapshot may not have erased its own history yet, so the snapshot may have brought the
   * erased history back.
   */
  get isOutdated(): boolean {
    return this.hasEnded && this.status.problem === '' && this.#hasInstalled;
  }

  get #hasInstalled(): boolean {
    const { snapshots } = this.#replicator;
    return snapshots.installing || snapshots.installedCount !== this.#installedCount;
  }

  /** A message if the job is stuck, for example on a stalled disk. Otherwise undefined. */
  get stuckStep(): string | undefined {
    if (this.#replicator.clock.monotonicMs() - this.#progressedAtMs < NO_PROGRESS_MINUTES * 60_000)
      return undefined;
    return `the step "${this.status.step}" has made no progress for ${NO_PROGRESS_MINUTES} minutes`;
  }

  /** Runs all steps of the reclaim on this node. Never rejects: failures are reported in `status.problem`. */
  async run(): Promise<void> {
    const { waiters, logger, config } = this.#replicator;
    const { hold } = this.#parts;
    await this.#step('waiting', () => this.#runSteps());
    const isKnown = {
      replicas: hold.hasReplicas,
      backups: hold.slowest() !== undefined,
      audit: config.audit.directory !== undefined,
    };
    const problem = [...this.#problems].join('; ');
    this.#update({ step: 'ended', problem, copies: COPY_TYPES.filter((type) => isKnown[type]) });
    const { beforeBytes, afterBytes } = this.status;
    if (problem === '') logger.info('reclaimed disk space', { beforeBytes, afterBytes });
    else logger.warn('failed to reclaim all disk space', { problem });
    waiters.check();
  }

  async #runSteps(): Promise<void> {
    const { log, snapshots } = this.#replicator;
    const { disk, path } = this.#replicator.options;
    await this.#catchUp();
    this.#installedCount = snapshots.installedCount;
    this.#update({ beforeBytes: await directoryBytes(disk, path) });
    if (this.#erases) await this.#step('files', () => this.#removeSetAside());
    await this.#step('files', () => this.#removeSnapshotFiles());
    // Start a new log segment. If no follower, replica or backup needs the older segments, truncate them at
    // once, to free disk space for rewriting the tables.
    let segment: number | undefined;
    await this.#step('log', async () => {
      segment = await log.seal();
      if (segment !== undefined && this.#isUnneeded(segment)) await this.#cutBefore(segment);
    });
    await this.#step('tables', () => this.#rewriteTables());
    await this.#step('log', async () => this.#dropLog(segment ?? (await log.seal())));
    await this.#step('files', () => this.#parts.gauge.trim());
    this.#update({ afterBytes: await directoryBytes(disk, path) });
    if (this.#erases && this.#hasInstalled) this.#problems.add('it has installed a snapshot meanwhile');
  }

  async #step(step: ReclaimStatus['step'], work: () => Promise<void>): Promise<void> {
    this.#update({ step });
    try {
      this.#replicator.checkOpen();
      await work();
    } catch (error) {
      this.#problems.add(messageOf(error) || 'unknown error');
    }
  }

  #update(change: Partial<ReclaimStatus>): void {
    this.status = { ...this.status, ...change };
    this.#progressedAtMs = this.#replicator.clock.monotonicMs();
  }

  get #isIntact(): boolean {
    const { snapshots, pendingInstall } = this.#replicator;
    return !snapshots.installing && pendingInstall() === undefined;
  }

  #checkIntact(): void {
    this.#replicator.checkOpen();
    if (!this.#isIntact) throw new KvError('UNAVAILABLE', 'it is installing a snapshot or waiting for one');
  }

  async #catchUp(): Promise<void> {
    const { applier, snapshots } = this.#replicator;
    const { index } = this.#request;
    const isReady = (): boolean => applier.appliedIndex >= index && this.#isIntact;
    if (await waitUpTo(this.#replicator, PATIENCE_MS, isReady, () => applier.appliedIndex)) return;
    const { space } = snapshots.installer;
    if (space.shortage !== undefined) throw space.errorOf(space.shortage);
    this.#checkIntact();
    throw new KvError('TIMEOUT', `it lags behind: it has applied entry ${applier.appliedIndex} of ${index}`);
  }

  async #removeSetAside(): Promise<void> {
    const { disk, path } = this.#replicator.options;
    const names = await setAsideEntries(disk, path);
    if (names.length === 0) return;
    this.#checkIntact();
    if (this.#request.scope === 'all') await removeEntries(disk, path, names);
    else this.#problems.add(`${names.join(', ')} stayed with the history: delete what you do not need`);
  }

  /**
   * Returns the result of `work`. While waiting for it, calls `check` every `everyMs`, which can abort the
   * wait by throwing.
   */
  async #watch<T>(work: Promise<T>, everyMs: number, check: () => void): Promise<T> {
    let isSettled = false;
    void Promise.allSettled([work]).then(() => {
      isSettled = true;
      this.#replicator.waiters.check();
    });
    while (!(await waitUpTo(this.#replicator, everyMs, () => isSettled))) check();
    return work;
  }

  /** Flushes the memtables. Gives up on a full disk, where the engine would retry forever. */
  async #checkpoint(): Promise<void> {
    const { engine, applier } = this.#replicator;
    this.#checkIntact();
    const flush = engine.checkpoint(applier.appliedIndex, applier.appliedTerm, applier.capture);
    await this.#watch(flush, FULL_DISK_MS, () => {
      if (engine.noSpace)
        throw engine.memoryShortage ?? new KvError('NO_SPACE', 'no disk space to flush the memtables');
    });
    this.#checkIntact();
  }

  async #rewriteTables(): Promise<void> {
    const { engine, stateMachine, snapshots } = this.#replicator;
    // Choose the revision up to which history is dropped. A reclaim that erases history goes up to the
    // compact revision. One that only frees disk space, like etcd's defragmentation, keeps the events at the
    // compact revision, so that a watch from that revision still works.
    const revision = this.#erases ? stateMachine.compactRevision : stateMachine.oldestWatchable - 1;
    await this.#checkpoint();
    const rewriting = engine.reclaim(revision, {
      onProgress: (progress) => this.#update({ step: 'tables', ...progress }),
    });
    stateMachine.onCompacted?.();
    const isRewritten = await this.#watch(rewriting, SNAPSHOT_CHECK_MS, () => {
      // Old tables cannot be deleted while an outgoing snapshot uses them, so drop the snapshots that are not
      // being read. `dropUnread` returns true if a snapshot in use still holds old tables. If nothing is left
      // to rewrite by then, report that the job is waiting for snapshots.
      if (snapshots.dropUnread() && this.status.leftBytes === 0)
        this.status = { ...this.status, step: 'snapshots' };
    });
    if (!isRewritten && this.#erases)
      this.#problems.add('RocksDB cannot erase on request: move the data to storage.tree "tables"');
  }

  #isUnneeded(segment: number): boolean {
    const index = this.#replicator.log.lastIndexBefore(segment);
    return (
      this.#isArchived(index) && this.#followersBelow(index).length === 0 && !this.#parts.hold.hasReplicas
    );
  }

  #isArchived(index: number): boolean {
    return (
      index < this.#replicator.log.firstIndex() || (this.#parts.hold.slowest()?.archived ?? index) >= index
    );
  }

  #followersBelow(index: number): { readonly match: number; readonly recentlyActive: boolean }[] {
    const { raft } = this.#replicator;
    if (raft.role !== 'leader') return [];
    return raft.status().progress.filter(({ id, match }) => id !== raft.id && match < index);
  }

  /**
   * Deletes the log before `segment`, after waiting for the followers, replicas and backups that need it.
   * @param segment The first segment to keep, or undefined if there was no disk space to create it.
   */
  async #dropLog(segment: number | undefined): Promise<void> {
    const { log, applier } = this.#replicator;
    if (segment === undefined) throw new KvError('NO_SPACE', 'no disk space for a new log segment');
    const isApplied = (): boolean => applier.appliedIndex >= log.lastIndexBefore(segment);
    await waitUpTo(this.#replicator, this.#patienceMs, isApplied, () => applier.appliedIndex);
    const index = log.lastIndexBefore(segment);
    if (!(await this.#awaitFollowers(index))) {
      if (!this.#erases) return;
      // Keep the log while a follower is loading a snapshot. The follower needs the entries that come after
      // the snapshot, and would need another snapshot if they were truncated.
      if (this.#replicator.snapshots.isSending)
        throw new KvError('UNAVAILABLE', 'the log stays for a follower that is loading a snapshot');
    }
    if (this.#parts.hold.hasReplicas) await waitUpTo(this.#replicator, REPLICA_MS, () => false);
    if (this.#erases && !this.#isArchived(index)) await this.#awaitBackups(index);
    await this.#cutBefore(segment);
    if ((await log.purge(segment)) || !this.#erases) return;
    this.#problems.add(
      this.#isArchived(index)
        ? `the log up to entry ${index} cannot be removed yet`
        : `the log stays, because a continuous backup has not archived entry ${index}: let the backup run; if it no longer exists, delete log.archived while the store is closed`,
    );
  }

  /**
   * Waits until the followers have the log up to `index`, so that truncation does not force a snapshot on
   * them. Does not wait for unreachable followers. Returns false if a lagging follower responds but makes no
   * progress.
   */
  async #awaitFollowers(index: number): Promise<boolean> {
    const replicator = this.#replicator;
    const lagging = () => this.#followersBelow(index);
    // Raft's quorum check periodically clears a follower's `recentlyActive` flag, even for a healthy
    // follower. So a follower counts as unreachable only if its flag stays false for `silenceMs`.
    const silenceMs = Math.min(replicator.electionTimeoutMs, this.#patienceMs);
    const isDone = (): boolean => lagging().length === 0;
    const isHeard = (): boolean => isDone() || lagging().some(({ recentlyActive }) => recentlyActive);
    let last = { position: -1, atMs: 0 };
    while (
      !(await waitUpTo(replicator, silenceMs, isDone)) &&
      (await waitUpTo(replicator, silenceMs, isHeard))
    ) {
      const position = lagging().reduce((sum, { match }) => sum + match, 0);
      const atMs = replicator.clock.monotonicMs();
      if (position !== last.position) last = { position, atMs };
      else if (atMs - last.atMs >= this.#patienceMs) return false;
    }
    return true;
  }

  async #awaitBackups(index: number): Promise<void> {
    const { hold, submitter } = this.#parts;
    this.#update({ step: 'backup' });
    // A continuous backup makes the node retain the log from the last command that it has archived, including
    // that command. So log a command that does nothing (closing session 0). Once the backup has archived that
    // command, the entries up to `index` can be deleted.
    const nothing = { type: 'closeSession', session: 0 } as const;
    throwIfFailed(await submitter.submitInternal(nothing, { identity: INTERNAL_IDENTITY }));
    const goneMs = 2 * BACKUP_VISIT_MS * this.#replicator.applier.appliedConfiguration.members.length;
    const isOver = (): boolean => this.#isArchived(index) || (hold.slowest()?.silentMs ?? 0) > goneMs;
    await waitUpTo(this.#replicator, BACKUP_PATIENCE_MS, isOver, () => hold.slowest()?.archived ?? 0);
    this.#update({ step: 'log' });
  }

  async #cutBefore(segment: number): Promise<void> {
    const { engine, log, applier, storage } = this.#replicator;
    const neededIndex = Math.max(log.lastIndexBefore(segment), this.#request.index);
    if ((engine.durable?.index ?? 0) < neededIndex) await this.#checkpoint();
    this.#checkIntact();
    const applied = engine.durable;
    if (applied === undefined) return;
    await backUpAppliedState(storage.stateBackup, applier.appliedConfiguration, applied.index, applied);
    this.#checkIntact();
    await storage.stateBackup.removeBefore(applied.index);
    this.#checkIntact();
    const archived = Math.max(log.firstIndex() - 1, this.#parts.hold.slowest()?.archived ?? applied.index);
    await log.cut(Math.min(log.lastIndexBefore(segment), applied.index, archived));
  }

  async #removeSnapshotFiles(): Promise<void> {
    const { disk, path } = this.#replicator.options;
    await removeSnapshotFiles(disk, `${path}/snapshots`);
    const name = (await disk.list(`${path}/snapshots`)).find((entry) => !SYSTEM_ENTRY.test(entry));
    if (name !== undefined && this.#erases)
      this.#problems.add(`snapshots/${name} is not the node's own: move or delete it`);
  }
}

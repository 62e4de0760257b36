/**
 * The continuous backup of `startServer`. Every member runs an archiver on its own node, and the archive's
 * lease selects the one that writes.
 *
 * Invariants:
 * - A member that is cut off from the majority gives the lease up, because it would archive nothing.
 * - A member that stands by retains the log that is not archived yet, so it takes over without a gap.
 * - A member writes to an archive only after `checkArchive` has accepted it for its cluster.
 * - A member that stops waits until the holder has archived its writes, or takes a free lease and archives
 *   them itself. That needs no majority, because an applied entry is committed.
 */

import { existsSync } from 'node:fs';
import { resolve } from 'node:path';
import { parseGeneration } from '../backup/archive/archive_format.ts';
import { readArchiveStatus } from '../backup/archive/archive_lease.ts';
import { archiveIdOf, lockNameOf } from '../backup/archiver/archiver.ts';
import { type ArchiverView, addArchiverMetrics } from '../backup/archiver/archiver_metrics.ts';
import {
  type BackupRun,
  checkedBackup,
  goalOf,
  NodeLogSource,
  prepareBackup,
  reportUnarchived,
  type Sharing,
} from '../embedded/embedded_backup.ts';
import type { BackupOptions } from '../embedded/open_options.ts';
import { KvError, messageOf } from '../foundation/errors.ts';
import { type Logger, processWarnings } from '../foundation/observability/logger.ts';
import type { Metrics } from '../foundation/observability/metrics/registry.ts';
import { sleep } from '../foundation/pacing/sleep.ts';
import { keepProcessAlive } from '../foundation/process/close_on_exit.ts';
import type { KvorumNode } from '../node/node.ts';
import { MemberStore, type MemberStoreOptions } from './member_store.ts';
import { canServeReads } from './probes.ts';

/** A standby reads the lease four times in this time, so it takes over within ten seconds of a kill. */
const LEASE_TTL_MS = 6_000;
const LEADER_POLL_MS = 200;
/** The other members may have stopped already. */
const LAST_READ_MS = 1_000;

/**
 * Returns a function that stops the backup, and rejects unless the member's writes are archived. Call it
 * before the node stops.
 */
export type StartBackup = (
  node: KvorumNode,
  member: MemberStoreOptions,
  metrics: Metrics,
) => () => Promise<void>;

/** Call this before the node founds or joins a cluster. @throws KvError as `checkedBackup` */
export async function memberBackup(
  given: BackupOptions,
  path: string,
  own: Logger,
  joins: boolean,
): Promise<StartBackup> {
  const settings = { path, logger: own, options: own === processWarnings ? {} : { logger: own } };
  const { target, logger, stop } = await checkedBackup(
    given,
    settings,
    joins && !existsSync(`${path}/node.json`),
  );
  await stop();
  // Resolve the paths now, because the application may change its working directory.
  const keyFile = given.encryptKeyFile && { encryptKeyFile: resolve(given.encryptKeyFile) };
  const options = { ...given, to: target.displayName, ...keyFile };

  let run: BackupRun | undefined;
  let problem = '';
  const view = (): ArchiverView => {
    const { state = 'standby', progress, damageCount = 0, problem: own } = run?.archiver() ?? {};
    return { state, progress, damageCount, problem: own || problem };
  };

  return (node, member, metrics) => {
    const { ports } = member;
    addArchiverMetrics(metrics, view, () => ports.clock.wallMs());
    const { health, applier } = node.parts.replication;
    const firstIndex = applier.appliedIndex;
    const hasEnded = (): boolean => health.facts.isRemoved || health.facts.failureCode !== undefined;
    // A member that has ended reports that itself.
    const warn: Logger['warn'] = (...line) => void (hasEnded() || logger.warn(...line));
    const quiet: Logger = {
      debug: logger.debug.bind(logger),
      info: logger.info.bind(logger),
      warn,
      error: logger.error.bind(logger),
    };
    // The application's store closes before the backup does, and may have other keys.
    const locks = new MemberStore({ ...member, keys: undefined, codec: undefined });
    const prepareRun = (): Promise<BackupRun> =>
      prepareBackup(options, { ...settings, options: { logger: quiet } });
    const startRun = async (sharing: Pick<Sharing, 'lock'>): Promise<BackupRun> => {
      const next = await prepareRun();
      await next.check(path).catch((error: unknown) => next.stop().then(() => Promise.reject(error)));
      next.start(node, { ...sharing, leaseTtlMs: LEASE_TTL_MS });
      return next;
    };
    const abortRun = async (): Promise<void> => {
      await run?.abort();
      run = undefined;
    };
    const reachesMajority = async (timeoutMs?: number): Promise<boolean> =>
      node.service.summary().leader !== 0 && (await canServeReads(node.service, timeoutMs));

    async function supervise(signal: AbortSignal): Promise<void> {
      const source = new NodeLogSource(node, archiveIdOf(target));
      let [archivedIndex, currentAtMs] = [1, 0];
      while (!signal.aborted && !hasEnded()) {
        const isCurrent = await reachesMajority();
        if (isCurrent) currentAtMs = ports.clock.monotonicMs();
        try {
          if (isCurrent && view().state !== 'archiving') {
            // A node retains its log for a backup that polls it, and the archiving member polls only its own.
            const request = { from: archivedIndex, archived: archivedIndex - 1, maxBytes: 1, waitMs: 0 };
            await source.page(request, new AbortController().signal);
            run ??= await startRun({
              lock: (signal) => locks.store.lock(lockNameOf(target), { signal, ttlMs: LEASE_TTL_MS }),
            });
            const progress = (await readArchiveStatus(run.target))?.progress;
            if (progress && parseGeneration(progress.generation)?.clusterId === node.identity.clusterId)
              archivedIndex = Math.max(1, progress.index);
          } else if (ports.clock.monotonicMs() > currentAtMs + LEASE_TTL_MS) await abortRun();
          problem = '';
        } catch (error) {
          if (messageOf(error) !== problem) warn('this member cannot archive', { error });
          problem = messageOf(error);
        }
        await sleep(ports, isCurrent ? LEASE_TTL_MS / 4 : LEADER_POLL_MS, signal);
      }
      if (hasEnded()) await abortRun();
    }

    /** @throws the reason why the member's writes are not archived */
    async function finish(): Promise<void> {
      // After this read, the node has applied every acknowledged write.
      const isCurrent = await reachesMajority(LAST_READ_MS);
      const goal = goalOf(node);
      const isKilled = health.facts.isStopping && !hasEnded();
      const hasServed = isCurrent || goal.index > firstIndex || goal.revision !== 0;
      if (isKilled || !hasServed) return abortRun();
      if (isCurrent && view().state === 'archiving') return run?.stop();
      // The run may be waiting for a majority, in a read or for the lock.
      await abortRun();
      if (!hasEnded() && goal.revision === 0) {
        // Without the lock, which needs a majority. Archivers that race for the lease write the same entries.
        run = await startRun({});
        return run.stop();
      }
      // This node cannot serve its last writes to an archiver.
      const waiter = await prepareRun();
      const isAlone = node.service.knownMembers().length < 2 && !health.facts.isRemoved;
      if (!(await waiter.awaitOthers(goal, () => isAlone).finally(waiter.abort)))
        throw new KvError('UNAVAILABLE', 'the only member has failed');
    }

    const stopping = new AbortController();
    const running = supervise(stopping.signal).catch((error: unknown) =>
      logger.error('the backup has stopped', { error }),
    );
    return () =>
      keepProcessAlive(async () => {
        stopping.abort();
        try {
          await running.then(finish);
        } catch (error) {
          throw reportUnarchived({ target, logger }, error);
        } finally {
          await locks.close();
        }
      });
  };
}

/**
 * The continuous backup of `startServer`. Every member runs an archiver on its own node, and the archive's
 * lease selects the one that writes.
 *
 * Invariants:
 * - A member that is cut off from the majority gives the lease up, because it would archive nothing.
 * - A member that stands by retains the log that is not archived yet, so it takes over without a gap.
 * - A member writes to an archive only after `checkArchive` has accepted it for its cluster.
 */

import { existsSync } from 'node:fs';
import { resolve } from 'node:path';
import { parseGeneration } from '../backup/archive/archive_format.ts';
import { readArchiveStatus } from '../backup/archive/archive_lease.ts';
import { ARCHIVER_DEFAULTS, archiveIdOf, lockNameOf } from '../backup/archiver/archiver.ts';
import { type ArchiverView, addArchiverMetrics } from '../backup/archiver/archiver_metrics.ts';
import { type BackupRun, checkedBackup, NodeLogSource, prepareBackup } from '../embedded/embedded_backup.ts';
import type { BackupOptions } from '../embedded/open_options.ts';
import { keepProcessAlive } from '../foundation/close_on_exit.ts';
import { messageOf } from '../foundation/errors.ts';
import { type Logger, processWarnings } from '../foundation/observability/logger.ts';
import type { Metrics } from '../foundation/observability/metrics/registry.ts';
import { sleep } from '../foundation/sleep.ts';
import type { KvorumNode } from '../node/node.ts';
import { MemberStore, type MemberStoreOptions } from './member_store.ts';
import { canServeReads } from './probes.ts';

const MIN_LEASE_TTL_MS = 8_000;
const LEADER_POLL_MS = 200;
/** The other members may have stopped already. */
const LAST_READ_MS = 1_000;

/** Returns a function that stops the backup, after archiving what it can. Call it before the node stops. */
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
  const { logEveryMs = ARCHIVER_DEFAULTS.logEveryMs } = given;
  const ttlMs = Math.min(Math.max(4 * logEveryMs, MIN_LEASE_TTL_MS), ARCHIVER_DEFAULTS.leaseTtlMs);

  let run: BackupRun | undefined;
  let problem = '';
  const view = (): ArchiverView => {
    const { state = 'standby', progress, damageCount = 0, problem: own } = run?.archiver() ?? {};
    return { state, progress, damageCount, problem: own || problem };
  };

  async function supervise(node: KvorumNode, member: MemberStoreOptions, signal: AbortSignal): Promise<void> {
    const { ports } = member;
    const { health } = node.parts.replication;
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
    const startRun = async (): Promise<BackupRun> => {
      const next = await prepareBackup(options, { ...settings, options: { logger: quiet } });
      await next.check(path).catch((error: unknown) => next.stop().then(() => Promise.reject(error)));
      next.start(node, {
        leaseTtlMs: ttlMs,
        lock: (signal) => locks.store.lock(lockNameOf(target), { signal, ttlMs }),
      });
      return next;
    };
    const source = new NodeLogSource(node, archiveIdOf(target));
    let [archivedIndex, currentAtMs] = [1, 0];
    // The last round follows the signal, so that the node has applied every acknowledged write.
    for (let isLast = false; !isLast && !hasEnded();) {
      isLast = signal.aborted;
      const hasLeader = node.service.summary().leader !== 0;
      const isCurrent = hasLeader && (await canServeReads(node.service, isLast ? LAST_READ_MS : undefined));
      if (isCurrent) currentAtMs = ports.clock.monotonicMs();
      try {
        if (isCurrent && view().state !== 'archiving') {
          // A node retains its log for a backup that polls it, and the archiving member polls only its own.
          const request = { from: archivedIndex, archived: archivedIndex - 1, maxBytes: 1, waitMs: 0 };
          await source.page(request, new AbortController().signal);
          run ??= await startRun();
          const progress = signal.aborted ? undefined : (await readArchiveStatus(run.target))?.progress;
          if (progress && parseGeneration(progress.generation)?.clusterId === node.identity.clusterId)
            archivedIndex = Math.max(1, progress.index);
        } else if (ports.clock.monotonicMs() > currentAtMs + ttlMs) {
          await run?.abort();
          run = undefined;
        }
        problem = '';
      } catch (error) {
        if (messageOf(error) !== problem) warn('this member cannot archive', { error });
        problem = messageOf(error);
      }
      await sleep(ports, isCurrent ? ttlMs / 4 : LEADER_POLL_MS, signal);
    }
    await (hasEnded() ? run?.abort() : run?.stop());
    await locks.close();
  }

  return (node, member, metrics) => {
    addArchiverMetrics(metrics, view, () => member.ports.clock.wallMs());
    const stopping = new AbortController();
    const running = supervise(node, member, stopping.signal).catch((error: unknown) =>
      logger.error('the backup has stopped', { error }),
    );
    return () => {
      stopping.abort();
      return keepProcessAlive(() => running);
    };
  };
}

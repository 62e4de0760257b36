/**
 * Constructs a node's background tasks (background/) and its disk reserve. Each of them knows only the few
 * figures and actions that it needs, and gets them here from the replicator.
 */

import { keepsAllHistory } from '../kv/compaction.ts';
import { hasNoPeers } from '../raft/configuration.ts';
import { memberHealthMetrics, priorityMetrics } from '../service/member_metrics.ts';
import { DirectoryLostError } from '../storage/disk/disk.ts';
import { largestMemtableBytes } from '../storage/process_memory.ts';
import { ClusterSpace, RECLAIMING_METRIC } from './background/cluster_space.ts';
import type { HistoryLimits } from './background/history_limits.ts';
import { FollowerRetention, Housekeeping } from './background/housekeeping.ts';
import { LeaderDuties } from './background/leader_duties.ts';
import { LeaderPlacement } from './background/leader_placement.ts';
import { MaintenanceDuties } from './background/maintenance_duties.ts';
import { MemberReplacement } from './background/member_replacement.ts';
import { MemberSilence, type MemberStatuses } from './background/member_tracking.ts';
import type { MaintenanceService } from './calls/maintenance_service.ts';
import type { Membership } from './calls/membership.ts';
import { QuotaCounter } from './calls/quota_service.ts';
import { ArchiveHold } from './calls/reads/log_pages.ts';
import type { Watches } from './calls/reads/watches.ts';
import { backUpAppliedState } from './directory/applied_state_backup.ts';
import { DiskReserve } from './directory/disk_reserve.ts';
import { largestUnitBytes } from './replication/fitted_sizes.ts';
import type { Replicator } from './replication/replicator.ts';

/** Required working space, as a multiple of the largest unit in which disk space is allocated and freed. */
const WORKING_SPACE_FACTOR = 3;
/** Timeout for a replacement. A joint change takes two log entries and blocks no other calls. */
const REPLACE_TIMEOUT_MS = 10_000;

export function makeDiskReserve(replicator: Replicator): DiskReserve {
  const { config, logger, ports, engine, log, stateMachine, health, applier, raft, readyLoop, waiters } =
    replicator;
  const { disk, path } = replicator.options;
  const { storage } = config;
  const reserve = new DiskReserve({
    disk,
    path,
    maxBytes: 2 * largestMemtableBytes(storage) + storage.tableSizeBytes,
    // Memtables that exceed the log are flushed, and serve only as a cache.
    dataBytes: () => Math.min(health.dataBytes, engine.stats().tree.sizeBytes + 2 * log.sizeBytes()),
    neededBytes: () => {
      const { sizeBytes, largestFileBytes = 0 } = engine.stats().tree;
      // Covers a flush plus either a two-table merge or log space that is freed only in whole segments.
      const unitBytes = Math.max(largestUnitBytes(storage), largestFileBytes);
      return (
        WORKING_SPACE_FACTOR * Math.min(unitBytes, sizeBytes + log.sizeBytes()) + storage.preallocateBytes
      );
    },
    compactionTempBytes: () => engine.stats().tree.compactionTempBytes ?? 0,
    applier,
    gate: engine.spaceGate,
    isFull: () => engine.noSpace || log.diskFull,
    isBusy: () => {
      const { frozenMemtables, tree } = engine.stats();
      const dropsHistory = raft.role === 'leader' && !keepsAllHistory(config.node);
      const hasHistory = stateMachine.compactRevision < stateMachine.revision;
      return frozenMemtables > 0 || tree.isCompacting === true || (dropsHistory && hasHistory);
    },
    nowMs: () => ports.clock.monotonicMs(),
    onExhausted: (isExhausted) => {
      health.setSpaceExhausted(isExhausted);
      waiters.check();
    },
    warn: (message, error) =>
      error instanceof DirectoryLostError ? readyLoop.fail(error) : logger.warn(message, { error }),
  });
  health.metrics.push(() =>
    engine.spaceGate.isShort && !reserve.isExhausted ? { [RECLAIMING_METRIC]: 1 } : {},
  );
  return reserve;
}

export function makeArchiveHold(
  { options, config, clock, logger, log }: Replicator,
  reserve: DiskReserve,
): ArchiveHold {
  return new ArchiveHold({
    disk: options.disk,
    path: options.path,
    clock,
    maxBytes: config.backup.retainLogBytes,
    logBytes: () => log.sizeBytes(),
    spareBytes: () => reserve.spareBytes,
    warn: (message, fields) => logger.warn(message, fields),
  });
}

export function makeHousekeeping(
  { storage, config, clock, engine, log, raft, applier, snapshots }: Replicator,
  reserve: DiskReserve,
  hold: ArchiveHold,
  onFailure: (error: unknown) => void,
): Housekeeping {
  const backup = storage.stateBackup;
  const retention = new FollowerRetention();
  return new Housekeeping({
    engine,
    log,
    applier,
    config: config.storage,
    clock,
    isLowOnSpace: () => reserve.released,
    spareBytes: () => reserve.spareBytes,
    archivedUpTo: () => hold.retainAfterIndex(),
    hasReplicas: () => hold.hasReplicas,
    followersNeedAfter: () => retention.lowest(raft, snapshots.latest()?.index ?? 0),
    beforeCut: (index, applied) => backUpAppliedState(backup, applier.appliedConfiguration, index, applied),
    onFailure,
  });
}

export function makeClusterSpace(
  { raft, clock, logger, readyLoop }: Replicator,
  reserve: DiskReserve,
  statuses: MemberStatuses,
): ClusterSpace {
  return new ClusterSpace({
    raft,
    clock,
    reserve,
    statuses,
    schedule: () => readyLoop.schedule(),
    info: (message, fields) => logger.info(message, fields),
  });
}

export function makeLeaderDuties(
  replicator: Replicator,
  reserve: DiskReserve,
  space: ClusterSpace,
  watches: Watches,
  history: HistoryLimits,
): LeaderDuties {
  const { clock, logger, engine, stateMachine, storeClock, raft, readyLoop, pinnedRevisions } = replicator;
  return new LeaderDuties({
    engine,
    stateMachine,
    clock,
    storeClock,
    graceMs: replicator.options.embedded === true ? 0 : replicator.electionTimeoutMs,
    history,
    isSingleNode: () => hasNoPeers(raft.status().configuration, raft.id),
    soleVoterTerm: () => (replicator.isSingleNode() ? raft.term : undefined),
    settledIndex: () =>
      raft.role === 'leader' && replicator.applier.appliedIndex === raft.lastIndex
        ? raft.lastIndex
        : undefined,
    isLowOnSpace: () => space.isShort,
    spareBytes: () => reserve.spareBytes,
    lowestPin: () => Math.min(pinnedRevisions.lowest(), watches.lowestNeeded()),
    propose: (command) => readyLoop.propose(command, replicator.deadline()),
    warn: (message, error) => logger.warn(message, { error }),
  });
}

export function makeMaintenanceDuties(
  replicator: Replicator,
  maintenance: MaintenanceService,
  clusterSpace: ClusterSpace,
  members: { run(): void },
): MaintenanceDuties {
  const { config, clock, timers, engine, stateMachine, raft, readyLoop, pinnedRevisions, pendingInstall } =
    replicator;
  const warn = (message: string, fields: Record<string, unknown>): void =>
    replicator.logger.warn(message, fields);
  const quotas = new QuotaCounter({
    engine,
    stateMachine,
    pinnedRevisions,
    timers,
    pendingInstall,
    isLeader: () => raft.role === 'leader' && !readyLoop.failed,
    propose: (command) => readyLoop.propose(command, replicator.deadline()),
    warn,
  });
  return new MaintenanceDuties({
    nodeId: raft.id,
    stateMachine,
    clock,
    clusterSpace,
    changeAlarm: (action, alarm) => maintenance.changeAlarmAsCluster(action, alarm),
    hashIntervalMs: config.node.hashIntervalMs,
    compare: () => maintenance.clusterHash(),
    countQuotas: () => quotas.run(),
    members,
    warn,
  });
}

/** The leader's automatic member management: it replaces dead voters and moves leadership by priority. */
export function makeMemberDuties(
  replicator: Replicator,
  membership: Membership,
  statuses: MemberStatuses,
): { run(): void } {
  const { config, clock, logger, raft, readyLoop, health } = replicator;
  const silence = new MemberSilence();
  const placement = new LeaderPlacement({
    raft,
    clock,
    silence,
    statuses,
    priority: config.membership.priority,
    schedule: () => readyLoop.schedule(),
    info: (message, facts) => logger.info(message, facts),
  });
  const replacement = new MemberReplacement({
    raft,
    clock,
    silence,
    statuses,
    logger,
    config: config.membership,
    electionMs: replicator.electionTimeoutMs,
    replace: (id, by) => membership.replace(id, by, clock.monotonicMs() + REPLACE_TIMEOUT_MS),
    onReplaced: (change) => replicator.options.onReplaced?.(change),
  });
  membership.rankSuccessor = (id) => placement.rank(id);
  health.metrics.push(() => ({
    ...priorityMetrics(config.membership.priority),
    ...memberHealthMetrics(replacement.memberConditions()),
  }));
  return {
    run() {
      silence.update(raft.status(), clock.monotonicMs());
      replacement.run();
      placement.run();
    },
  };
}

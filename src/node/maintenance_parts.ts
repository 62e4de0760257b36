/**
 * Wires up the maintenance components: the service (maintenance_service.ts), the leader's background tasks
 * (leader_duties.ts, maintenance_duties.ts), housekeeping and the disk reserve (disk_reserve.ts).
 */

import { keepsAllHistory } from '../kv/compaction.ts';
import { DirectoryLostError } from '../storage/disk/disk.ts';
import { asCluster } from '../wire/commands/as_user.ts';
import { encodeCommand } from '../wire/commands/command_codec.ts';
import { ClusterSpace, RECLAIMING_METRIC } from './background/cluster_space.ts';
import { FollowerRetention, Housekeeping, type HousekeepingOptions } from './background/housekeeping.ts';
import { LeaderDuties, type LeaderDutiesOptions } from './background/leader_duties.ts';
import { MaintenanceDuties } from './background/maintenance_duties.ts';
import { MemberStatuses } from './background/member_tracking.ts';
import { Repair, type RepairOptions } from './background/repair.ts';
import type { Forwarding } from './calls/forwarding.ts';
import { type MaintenanceOptions, MaintenanceService } from './calls/maintenance_service.ts';
import type { Membership } from './calls/membership.ts';
import { QuotaCounter } from './calls/quota_service.ts';
import { ArchiveHold, LogPages } from './calls/reads/log_pages.ts';
import { AppliedStateBackup, backUpAppliedState } from './directory/applied_state_backup.ts';
import { DiskReserve } from './directory/disk_reserve.ts';
import type { NodeStorage } from './directory/node_storage.ts';
import { makeMemberDuties } from './member_duties.ts';
import type { NodeOptions } from './node_options.ts';
import { largestUnitBytes } from './replication/fitted_sizes.ts';
import type { ReplicationParts } from './replication/replication_parts.ts';
import { FeatureGate, type FeatureGateOptions } from './upgrade/feature_gate.ts';
import { SUPPORTED_LEVEL } from './upgrade/features.ts';

/** Required working space, as a multiple of the largest unit in which disk space is allocated and freed. */
const WORKING_SPACE_FACTOR = 3;

interface MaintenanceParts {
  readonly maintenance: MaintenanceService;
  readonly maintenanceDuties: MaintenanceDuties;
  readonly clusterSpace: ClusterSpace;
}

type Wiring = Pick<
  MaintenanceOptions,
  'rpc' | 'pinnedRevisions' | 'pendingInstall' | 'checkOpen' | 'write'
> & {
  readonly diskReserve: DiskReserve;
  readonly forwarding: Forwarding;
  readonly membership: Membership;
};

export function makeMaintenance(
  options: NodeOptions,
  storage: NodeStorage,
  replication: ReplicationParts,
  wiring: Wiring,
): MaintenanceParts {
  const { ports, config, logger, disk, path } = options;
  const { applier, waiters, raft, snapshots } = replication;
  const { engine, stateMachine, identity } = storage;
  const { requestTimeoutMs, hashIntervalMs } = config.node;
  const { clock, timers } = ports;
  const shared = { ...wiring, engine, stateMachine, applier, waiters, raft, snapshots, clock, timers };
  const warn = (message: string, fields: Record<string, unknown>): void => logger.warn(message, fields);
  const { log, lineage } = storage;
  const { retainLogBytes: maxBytes } = config.backup;
  const { diskReserve } = wiring;
  const hold = new ArchiveHold({
    ...{ disk, path, clock, maxBytes, warn },
    logBytes: () => log.sizeBytes(),
    spareBytes: () => diskReserve.spareBytes,
  });
  const { storeClock } = replication;
  const logPages = new LogPages({ ...shared, storeClock, log, lineage, hold, clusterId: identity.clusterId });
  const maintenance = new MaintenanceService({
    ...{ ...shared, hold, logPages },
    requestTimeoutMs,
    writeAsCluster: (command) => {
      const bytes = encodeCommand(stateMachine.auth.enabled ? asCluster(command) : command);
      const deadlineMs = clock.monotonicMs() + requestTimeoutMs;
      if (raft.role === 'leader') return replication.readyLoop.propose(bytes, deadlineMs);
      return wiring.forwarding.write(bytes, deadlineMs);
    },
  });
  const quotaCount = new QuotaCounter({
    ...shared,
    isLeader: () => raft.role === 'leader' && !replication.readyLoop.failed,
    propose: (command) => replication.readyLoop.propose(command, clock.monotonicMs() + requestTimeoutMs),
    warn,
  });
  const statuses = new MemberStatuses({
    clock,
    fetchStatuses: () =>
      wiring.forwarding.clusterStatus(replication.health.status(), clock.monotonicMs() + requestTimeoutMs),
  });
  const clusterSpace = new ClusterSpace({
    raft,
    clock,
    isLowOnSpace: () => diskReserve.isExhausted,
    isReclaiming: () => diskReserve.isReclaiming,
    statuses,
    schedule: () => replication.readyLoop.schedule(),
    info: (message, fields) => logger.info(message, fields),
  });
  const maintenanceDuties = new MaintenanceDuties({
    nodeId: identity.nodeId,
    stateMachine,
    clock,
    clusterSpace,
    changeAlarm: (action, alarm) => maintenance.changeAlarmAsCluster(action, alarm),
    hashIntervalMs,
    compare: () => maintenance.clusterHash(),
    countQuotas: () => quotaCount.run(),
    members: makeMemberDuties(options, replication, wiring.membership, statuses),
    warn,
  });
  return { maintenance, maintenanceDuties, clusterSpace };
}

export function makeLeaderDuties(
  { ports, config, logger, embedded }: NodeOptions,
  { engine, stateMachine }: NodeStorage,
  { readyLoop, storeClock }: ReplicationParts,
  wiring: Pick<LeaderDutiesOptions, 'isSingleNode' | 'lowestPin' | 'isLowOnSpace' | 'spareBytes'>,
): LeaderDuties {
  const { clock } = ports;
  const { tickMs, electionTicks } = config.raft;
  return new LeaderDuties({
    ...{ ...wiring, engine, stateMachine, clock, storeClock },
    graceMs: embedded === true ? 0 : electionTicks * tickMs,
    history: config.node,
    propose: (command) => readyLoop.propose(command, clock.monotonicMs() + config.node.requestTimeoutMs),
    warn: (message, error) => logger.warn(message, { error }),
  });
}

export function makeHousekeeping(
  { disk, path, config }: NodeOptions,
  { engine, log }: NodeStorage,
  { raft, applier, snapshots }: ReplicationParts,
  wiring: Pick<HousekeepingOptions, 'isLowOnSpace' | 'archivedUpTo' | 'onFailure'>,
): Housekeeping {
  const backup = new AppliedStateBackup(disk, path);
  const retention = new FollowerRetention();
  return new Housekeeping({
    ...{ ...wiring, engine, log, applier },
    config: config.storage,
    followersNeedAfter: () => retention.lowest(raft, snapshots.latest()?.index ?? 0),
    beforeCut: (index, applied) => backUpAppliedState(backup, applier.appliedConfiguration, index, applied),
  });
}

export function makeDiskReserve(
  { disk, path, config, logger, ports }: NodeOptions,
  { engine, log, stateMachine }: NodeStorage,
  { health, applier, raft, readyLoop, waiters }: ReplicationParts,
): DiskReserve {
  const { storage } = config;
  const reserve = new DiskReserve({
    disk,
    path,
    maxBytes: 2 * storage.memtableSizeBytes + storage.tableSizeBytes,
    dataBytes: () => health.dataBytes,
    neededBytes: () => {
      const { sizeBytes, largestFileBytes = 0 } = engine.stats().tree;
      // Covers a flush plus either a two-table merge or log space that is freed only in whole segments.
      const unitBytes = Math.max(largestUnitBytes(storage), largestFileBytes);
      return (
        WORKING_SPACE_FACTOR * Math.min(unitBytes, sizeBytes + log.sizeBytes()) + storage.preallocateBytes
      );
    },
    compactionTempBytes: () => engine.stats().tree.compactionTempBytes ?? 0,
    writtenBytes: () => applier.appliedBytes,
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

export function makeRepair(
  { ports, logger }: NodeOptions,
  storage: NodeStorage,
  replication: ReplicationParts,
  wiring: Pick<RepairOptions, 'rpc' | 'transferLeadership' | 'onFailure'>,
): Repair {
  return new Repair({
    ...{ ...wiring, ...replication, timers: ports.timers, logger },
    log: storage.log,
    store: storage.snapshots,
    restore: replication.readyLoop.restore,
    onState: (damaged) => replication.health.setDamaged(damaged),
  });
}

export function makeFeatureGate(
  { ports, config, logger, version }: NodeOptions,
  { engine, stateMachine, firstLevel }: NodeStorage,
  replication: ReplicationParts,
  wiring: Pick<FeatureGateOptions, 'rpc' | 'pendingInstall'>,
): FeatureGate {
  return new FeatureGate({
    ...{ ...wiring, ...replication, engine, stateMachine, logger, clock: ports.clock },
    own: { release: version, level: SUPPORTED_LEVEL, firstLevel },
    finish: config.upgrade.finish,
    requestTimeoutMs: config.node.requestTimeoutMs,
    propose: (command, deadlineMs) =>
      replication.readyLoop.propose(
        encodeCommand(stateMachine.auth.enabled ? asCluster(command) : command),
        deadlineMs,
      ),
  });
}

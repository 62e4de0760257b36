/** Puts together what looks after the store: the calls (maintenance_service.ts), the leader's duties (leader_duties.ts, upkeep_duties.ts), the reserve (disk_reserve.ts). */

import { asCluster } from '../wire/commands/as_user.ts';
import { encodeCommand } from '../wire/commands/command_codec.ts';
import { ArchiveHold } from './background/archive_hold.ts';
import { ClusterRoom } from './background/cluster_room.ts';
import { LeaderDuties, type LeaderDutiesOptions } from './background/leader_duties.ts';
import { MemberStatuses } from './background/member_statuses.ts';
import { Repair, type RepairOptions } from './background/repair.ts';
import { UpkeepDuties } from './background/upkeep_duties.ts';
import type { Forwarding } from './calls/forwarding.ts';
import { Upkeep, type UpkeepOptions } from './calls/maintenance_service.ts';
import type { Membership } from './calls/membership.ts';
import { QuotaCount } from './calls/quota_count.ts';
import { LogPages } from './calls/reads/log_pages.ts';
import { Ballast } from './directory/disk_reserve.ts';
import type { ReplicaStorage } from './directory/node_storage.ts';
import { makeMemberDuties } from './member_duties.ts';
import type { NodeOptions } from './node_options.ts';
import { largestPiece } from './replication/fitted_sizes.ts';
import type { Consensus } from './replication/replication_parts.ts';
import { FeatureGate, type FeatureGateOptions } from './upgrade/feature_gate.ts';
import { KNOWN_LEVEL } from './upgrade/features.ts';

/** So many of the largest pieces in which room is taken and given back must fit beside the data. */
const WORKING_PIECES = 3;

export interface UpkeepParts {
  readonly upkeep: Upkeep;
  readonly upkeepDuties: UpkeepDuties;
}

type Wiring = Pick<UpkeepOptions, 'rpc' | 'pins' | 'replaced' | 'checkOpen' | 'write'> & {
  readonly isShortOfRoom: () => boolean;
  readonly forwarding: Forwarding;
  readonly membership: Membership;
};

export function makeUpkeep(
  options: NodeOptions,
  storage: ReplicaStorage,
  consensus: Consensus,
  wiring: Wiring,
): UpkeepParts {
  const { ports, config, logger, disk, path } = options;
  const { applier, conditions, raft, snapshots } = consensus;
  const { engine, stateMachine, identity } = storage;
  const { requestTimeoutMs, hashIntervalMs } = config.node;
  const { clock, timers } = ports;
  const shared = { ...wiring, engine, stateMachine, applier, conditions, raft, snapshots, clock, timers };
  const warn = (message: string, facts: Record<string, unknown>): void => logger.warn(message, facts);
  const { log } = storage;
  const { retainLogBytes: maxBytes } = config.backup;
  const hold = new ArchiveHold({ disk, path, clock, maxBytes, logBytes: () => log.sizeBytes(), warn });
  const { storeClock } = consensus;
  const logPages = new LogPages({ ...shared, storeClock, log, hold, clusterId: identity.clusterId });
  const upkeep = new Upkeep({
    ...{ ...shared, hold, logPages },
    requestTimeoutMs,
    writeAsCluster: (command) => {
      const bytes = encodeCommand(stateMachine.auth.enabled ? asCluster(command) : command);
      const deadlineMs = clock.monotonicMs() + requestTimeoutMs;
      if (raft.role === 'leader') return consensus.replica.propose(bytes, deadlineMs);
      return wiring.forwarding.write(bytes, deadlineMs);
    },
  });
  const quotaCount = new QuotaCount({
    ...shared,
    leads: () => raft.role === 'leader' && !consensus.replica.failed,
    propose: (command) => consensus.replica.propose(command, clock.monotonicMs() + requestTimeoutMs),
    warn,
  });
  const statuses = new MemberStatuses({
    clock,
    ask: () =>
      wiring.forwarding.clusterStatus(consensus.health.status(), clock.monotonicMs() + requestTimeoutMs),
  });
  const room = new ClusterRoom({
    raft,
    clock,
    isShortOfRoom: wiring.isShortOfRoom,
    statuses,
    schedule: () => consensus.replica.schedule(),
    info: (message, facts) => logger.info(message, facts),
  });
  const upkeepDuties = new UpkeepDuties({
    nodeId: identity.nodeId,
    stateMachine,
    clock,
    room,
    changeAlarm: (action, alarm) => upkeep.changeOwnAlarm(action, alarm),
    hashIntervalMs,
    compare: () => upkeep.clusterHash(),
    countQuotas: () => quotaCount.run(),
    members: makeMemberDuties(options, consensus, wiring.membership, statuses),
    warn,
  });
  return { upkeep, upkeepDuties };
}

export function makeLeaderDuties(
  { ports, config, logger, embedded }: NodeOptions,
  { engine, stateMachine }: ReplicaStorage,
  { replica, storeClock }: Consensus,
  wiring: Pick<LeaderDutiesOptions, 'alone' | 'lowestPin'> & { readonly ballast: Ballast },
): LeaderDuties {
  const { clock } = ports;
  const { tickMs, electionTicks } = config.raft;
  return new LeaderDuties({
    ...{ ...wiring, engine, stateMachine, clock, storeClock },
    leaseGraceMs: embedded === true ? 0 : electionTicks * tickMs,
    history: config.node,
    isShortOfRoom: () => wiring.ballast.released,
    spareBytes: () => wiring.ballast.spareBytes,
    propose: (command) => replica.propose(command, clock.monotonicMs() + config.node.requestTimeoutMs),
    warn: (message, error) => logger.warn(message, { error }),
  });
}

export function makeBallast(
  { disk, path, config, logger }: NodeOptions,
  { engine, log }: ReplicaStorage,
  { health, applier }: Consensus,
): Ballast {
  const { storage } = config;
  return new Ballast({
    disk,
    path,
    maxBytes: 2 * storage.memtableSizeBytes + storage.tableSizeBytes,
    dataBytes: () => health.dataBytes,
    neededBytes: () => {
      const { sizeBytes, largestFileBytes = 0 } = engine.stats().tree;
      // A merge of two tables beside a flush; or a flush beside what the log gives back only by whole segments.
      const piece = Math.max(largestPiece(storage), largestFileBytes);
      return WORKING_PIECES * Math.min(piece, sizeBytes + log.sizeBytes()) + storage.preallocateBytes;
    },
    borrowedBytes: () => engine.stats().tree.borrowedBytes ?? 0,
    writtenBytes: () => applier.appliedBytes,
    gate: engine.room,
    isFull: () => engine.noSpace || log.diskFull,
    onReleased: (released) => health.reserveReleased(released),
    warn: (message, error) => logger.warn(message, { error }),
  });
}

export function makeRepair(
  { ports, logger }: NodeOptions,
  storage: ReplicaStorage,
  consensus: Consensus,
  wiring: Pick<RepairOptions, 'rpc' | 'stepAside' | 'onFailure'>,
): Repair {
  return new Repair({
    ...{ ...wiring, ...consensus, timers: ports.timers, logger },
    log: storage.log,
    store: storage.snapshots,
    restore: consensus.replica.restore,
    onState: (damaged) => consensus.health.damaged(damaged),
  });
}

export function makeFeatureGate(
  { ports, config, logger, version }: NodeOptions,
  { engine, stateMachine, firstLevel }: ReplicaStorage,
  consensus: Consensus,
  wiring: Pick<FeatureGateOptions, 'rpc' | 'replaced'>,
): FeatureGate {
  return new FeatureGate({
    ...{ ...wiring, ...consensus, engine, stateMachine, logger, clock: ports.clock },
    own: { release: version, level: KNOWN_LEVEL, firstLevel },
    finish: config.upgrade.finish,
    requestTimeoutMs: config.node.requestTimeoutMs,
    propose: (command, deadlineMs) =>
      consensus.replica.propose(
        encodeCommand(stateMachine.auth.enabled ? asCluster(command) : command),
        deadlineMs,
      ),
  });
}

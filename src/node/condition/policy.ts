/**
 * Turns the node's condition (assess.ts) into decisions. The node's parts read these decisions instead of
 * interpreting the facts themselves, so that the reaction to each trouble is defined in one place.
 *
 * For example, when `space` is `reclaiming`, `policyOf` sets `freesSpace`. Housekeeping reads that, and stops
 * retaining log for absent followers. `handOver` decides when a leader transfers its leadership.
 */
import type { NodeId } from '../../raft/types.ts';
import { isDamaged } from '../../service/condition.ts';
import type { Assessment } from './assess.ts';
import type { Facts } from './facts.ts';
import { successors } from './successor.ts';

/**
 * How long a leader with a full disk waits before it retries a leadership transfer. It exceeds an election
 * timeout, after which Raft aborts the previous transfer.
 */
const FULL_RETRY_MS = 3_000;
/**
 * A leader waits this long before it transfers leadership to a voter with a higher priority. Each failed
 * attempt doubles the wait, because writes stop during a transfer.
 */
const MIN_TENURE_MS = 30_000;
const MAX_TENURE_MS = 16 * MIN_TENURE_MS;
/**
 * A leader transfers its leadership to a voter with a higher priority only once that voter has been running
 * for this long. A node that has just restarted may fail again.
 */
const MIN_UPTIME_MS = 30_000;

export interface Policy {
  /**
   * What a leader does with a write that may grow the store. Other writes, such as deletes, are always
   * admitted.
   */
  readonly growingWrites: 'admit' | 'wait' | 'refuse';
  /**
   * Whether the node expects its log writes to succeed. Only then may an embedded write be logged and applied
   * synchronously. If the disk turns out to be full, a write then waits briefly for space before it fails.
   */
  readonly expectsRoom: boolean;
  /** Whether space is ample, so that the node may spend some on optional work, such as an early flush. */
  readonly spendsSpace: boolean;
  /**
   * Whether the node empties its reserve file, to get the disk space for deletes or for an incoming snapshot.
   */
  readonly spendsReserve: boolean;
  /**
   * Whether disk space is so short that the node drops its snapshots, and the log that it retains for
   * followers and backups.
   */
  readonly freesSpace: boolean;
  /**
   * Whether a leader compacts the revision history to free disk space. A delete alone frees nothing, because
   * the key's old versions stay in the history until they are compacted.
   */
  readonly dropsHistory: boolean;
  readonly raisesSpaceAlarm: boolean;
  /**
   * Whether the node tells its clients to use other nodes, because it has failed, lags, is slow or lacks its
   * data. Such a node also answers a forwarded write as soon as the leader has, without waiting to apply it.
   */
  readonly divertsClients: boolean;
  /**
   * Whether the node lags and has stopped applying entries. It then ends its watches and refuses calls that
   * require a leader.
   */
  readonly isLeftBehind: boolean;
  /**
   * Whether watches get progress notifications. A lagging node sends none, because a client takes one as
   * proof that its watch is up to date.
   */
  readonly reportsProgress: boolean;
  /**
   * Whether the node's own disk is slow or stalled while the others work without it. Only that costs its
   * readiness: a process that gets little processor time may just be running a busy application.
   */
  readonly blamesDisk: boolean;
  /**
   * Whether this node's scans may delay the cluster's history compaction (pin_reports.ts). A node that cannot
   * apply entries stays at one revision, so its scans would delay compaction forever.
   */
  readonly pinsHistory: boolean;
}

export function policyOf({ condition, majoritySpace, hasSlowDisk }: Assessment): Policy {
  const { life, data, space, refused, pace, lag, candidacy } = condition;
  const freesSpace = space === 'reclaiming' || space === 'full';
  const dropsHistory = freesSpace || majoritySpace !== 'ample';
  const expectsRoom = life === 'running' && !isDamaged(condition) && space !== 'full' && refused !== 'write';
  const divertsClients =
    life === 'failed' || lag !== 'current' || candidacy === 'aside' || data === 'missing';
  return {
    // If only the leader's disk is full, writes wait instead of failing, because the leader is about to
    // transfer its leadership to a voter that has space.
    growingWrites: majoritySpace === 'full' ? 'refuse' : dropsHistory ? 'wait' : 'admit',
    expectsRoom,
    spendsSpace: space === 'ample',
    spendsReserve: freesSpace || refused === 'snapshot',
    freesSpace,
    dropsHistory,
    raisesSpaceAlarm: majoritySpace === 'full',
    divertsClients,
    isLeftBehind: lag === 'stuck',
    reportsProgress: lag === 'current' && data !== 'missing',
    blamesDisk: candidacy === 'aside' && (hasSlowDisk || pace === 'stalled'),
    pinsHistory: expectsRoom && data === 'whole' && lag !== 'stuck',
  };
}

interface HandOver {
  readonly to: NodeId;
  readonly reason: 'space' | 'priority';
  /** For the log: this node's priority and its successor's, if they are the reason. */
  readonly fields?: { readonly priority: number; readonly itsPriority: number | undefined };
}

/** Returns the voter that a leader should hand over to now, and why. */
export function handOver(facts: Facts, { condition, majoritySpace }: Assessment): HandOver | undefined {
  const { isLeader, handOvers, priority, configuration } = facts;
  if (!isLeader) return undefined;
  const waitedMs = facts.tenureMs - facts.handOverAtMs;
  if (condition.space === 'full') {
    if (majoritySpace === 'full' || (handOvers > 0 && waitedMs < FULL_RETRY_MS)) return undefined;
    const next = successors(facts).find(({ fitness }) => fitness === 'ready' || fitness === 'healthy');
    return next && { to: next.id, reason: 'space' };
  }
  const isDue = waitedMs >= Math.min(MAX_TENURE_MS, MIN_TENURE_MS * 2 ** handOvers);
  if (!isDue || configuration.votersOutgoing.length > 0) return undefined;
  const next = successors(facts).find(
    ({ fitness, report }) =>
      fitness === 'ready' && report && report.priority > priority && report.uptimeMs >= MIN_UPTIME_MS,
  );
  return (
    next && { to: next.id, reason: 'priority', fields: { priority, itsPriority: next.report?.priority } }
  );
}

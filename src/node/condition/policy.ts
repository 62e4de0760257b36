/** What a node does in each condition. Its parts read these decisions and do not judge the facts. */
import type { NodeId } from '../../raft/types.ts';
import { isDamaged, isHealthy } from '../../service/condition.ts';
import type { Assessment } from './assess.ts';
import type { Facts } from './facts.ts';
import { successors } from './successor.ts';

/** Longer than an election timeout, after which Raft aborts a transfer. */
const FULL_RETRY_MS = 3_000;
/** Priorities move the leadership no more often than this. Each failure doubles it, because writes stall. */
const MIN_TENURE_MS = 30_000;
const MAX_TENURE_MS = 16 * MIN_TENURE_MS;
/** A node that has just restarted may fail again. */
const MIN_UPTIME_MS = 30_000;

export interface Policy {
  /** What a leader does with a write that may grow the store. It admits all others. */
  readonly growingWrites: 'admit' | 'wait' | 'refuse';
  /** Whether the node's own writes can succeed, so that they may skip the queue or wait for room. */
  readonly expectsRoom: boolean;
  /** Whether the node may use space to save work, and may put off giving space back. */
  readonly spendsSpace: boolean;
  /** Whether it empties its reserve file. */
  readonly spendsReserve: boolean;
  /** Whether it gives up its snapshots, and the log that it keeps for others. */
  readonly freesSpace: boolean;
  /** Whether a leader drops the history, without which deletes free nothing. */
  readonly dropsHistory: boolean;
  readonly raisesSpaceAlarm: boolean;
  /** Whether it tells its clients to use other nodes, and answers forwarded writes before it applies them. */
  readonly divertsClients: boolean;
  /** Whether it ends its watches and refuses calls that require a leader. */
  readonly isLeftBehind: boolean;
  /** Whether its watches get progress notifications, which pass for a sign that they are current. */
  readonly reportsProgress: boolean;
  /** Whether a follower could take over if only its leader's links are at fault. */
  readonly mayLead: boolean;
  /** Whether its scans may hold up the cluster's compaction. Those of a stuck node would do so for ever. */
  readonly pinsHistory: boolean;
}

export function policyOf({ condition, majoritySpace }: Assessment): Policy {
  const { life, data, space, refused, lag, candidacy } = condition;
  const freesSpace = space === 'reclaiming' || space === 'full';
  const dropsHistory = freesSpace || majoritySpace !== 'ample';
  const expectsRoom = life === 'running' && !isDamaged(condition) && space !== 'full' && refused !== 'write';
  const divertsClients = lag !== 'current' || candidacy === 'aside' || data === 'missing';
  return {
    // A full leader whose majority has space is about to hand over.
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
    mayLead: isHealthy({ ...condition, lag: 'current' }),
    pinsHistory: expectsRoom && data === 'whole' && lag !== 'stuck',
  };
}

/** Returns the voter that a leader should hand over to now, and why. */
export function handOver(
  facts: Facts,
  { condition, majoritySpace }: Assessment,
): { readonly to: NodeId; readonly reason: 'space' | 'priority' } | undefined {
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
  return next && { to: next.id, reason: 'priority' };
}

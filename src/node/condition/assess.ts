/**
 * Turns the facts into the node's condition. Each threshold here has its reason
 * (docs/operations/self_protection.md has the resulting table).
 *
 * Invariants:
 * - Assessing the same facts again changes nothing.
 * - A node stands aside only for a quorum of other voters that are much faster. Equally slow nodes thus move
 *   nothing, and neither does a node that the quorum needs.
 */
import { electionResult } from '../../raft/configuration.ts';
import { type Condition, HEALTHY, isHealthy, lacksSpace } from '../../service/condition.ts';
import type { Complaint, Facts, PeerFacts, PeerReport, SpaceReading } from './facts.ts';

const MIB = 1024 * 1024;
/** Writes resume with this share of `neededBytes` to spare, so that they do not flap with each new table. */
const RESUME_SHARE = 0.25;
/** Throttling starts when the space beyond `neededBytes` drops below this multiple of it. */
const THROTTLE_FACTOR = 2;
/** This share of `neededBytes` must be free at all times, for the log and a flush. */
const HEADROOM_SHARE = 2 / 3;
/** Reclaiming ends after this long without a gain in free space: if idle, and if still busy. */
const IDLE_FREEING_MS = 1_000;
const BUSY_FREEING_MS = 10_000;

const STALL_MS = 3_000;
/** A stall ends after `CALM_MS` with waits below `PROMPT_MS`, and not between two slow syncs. */
const PROMPT_MS = 1_000;
const CALM_MS = 2_000;
/** A stalled node stands aside for peers whose longest wait is shorter by this factor. */
const STALL_FACTOR = 3;
/** A node is slow from this delay on, at `SLOW_FACTOR` times its peers'. It recovers at half of either. */
export const SLOW_MS = 50;
const SLOW_FACTOR = 4;
/** A 0.6.0 node samples its disk latency, so it may report up to this much too little. */
const SAMPLING_ERROR_MS = 450;
/** A follower is behind once its reads have taken `PROMPT_MS` for this long. An election is shorter. */
const BEHIND_MS = 2_000;

/** The account of disk space. It changes only with a new reading. */
export interface SpaceAccount {
  readonly state: Condition['space'];
  readonly reading: SpaceReading | undefined;
  /** Bytes that can be written before space is low. */
  readonly spareBytes: number;
  /** The same without the space that the reserve file and a running merge still hold. */
  readonly writableBytes: number;
  /** How much to slow writes, from 0 to 1. */
  readonly pressure: number;
  /** While reclaiming: the most free space so far, when it was reached, and when the store was last busy. */
  readonly progress: { readonly freeBytes: number; readonly gainedMs: number; readonly busyMs: number };
}

export interface Assessment {
  readonly condition: Condition;
  readonly space: SpaceAccount;
  /** On a leader, the best state of `space` that a majority of voters has. Silent ones count as ample. */
  readonly majoritySpace: 'ample' | 'reclaiming' | 'full';
  /** Whether this node may be slower than its peers, and needs their reports to tell. */
  readonly isSuspect: boolean;
  /** The last times at which a wait for the disk was long, and at which reads were prompt. */
  readonly waitedAtMs: number;
  readonly currentAtMs: number;
  readonly lastIndexAtStall: number;
}

const progressFrom = (atMs: number, freeBytes: number) => ({ freeBytes, gainedMs: atMs, busyMs: atMs });

export const UNASSESSED: Assessment = {
  condition: HEALTHY,
  space: {
    ...{ state: 'ample', reading: undefined, pressure: 0, progress: progressFrom(0, 0) },
    ...{ spareBytes: Number.POSITIVE_INFINITY, writableBytes: Number.POSITIVE_INFINITY },
  },
  ...{ majoritySpace: 'ample', isSuspect: false, waitedAtMs: 0, currentAtMs: 0, lastIndexAtStall: 0 },
};

export function assess(facts: Facts, previous: Assessment): Assessment {
  const { nowMs, waitMs } = facts;
  const was = previous.condition;
  const space = assessSpace(facts, previous.space);

  const waitedAtMs = waitMs >= PROMPT_MS ? nowMs : previous.waitedAtMs;
  const hangs = waitMs >= Math.max(STALL_MS, 2 * facts.electionTimeoutMs);
  const isStalled = hangs || (was.pace === 'stalled' && nowMs - waitedAtMs < CALM_MS);
  const lastIndexAtStall = was.pace === 'stalled' ? previous.lastIndexAtStall : facts.lastIndex;
  const leniency = was.candidacy === 'aside' ? 2 : 1;
  const isDelayed = facts.leastDelayMs * leniency >= SLOW_MS;
  const isSlow =
    (isDelayed &&
      hasQuorum(facts, ({ report }) => report && isQuicker(report, facts.leastDelayMs * leniency))) ||
    hasQuorum(facts, ({ complaint }) => complaint && hasFasterLinks(complaint, facts));
  const yieldsToQuorum =
    hangs && hasQuorum(facts, ({ report }) => report && waitsLess(report, waitMs, lastIndexAtStall));
  const isAside = isSlow || yieldsToQuorum || (isStalled && was.candidacy === 'aside');

  const currentAtMs = facts.readMs < PROMPT_MS ? nowMs : previous.currentAtMs;
  const isBehind = nowMs - currentAtMs >= BEHIND_MS;
  // A node that stands aside may know no leader, and then cannot time a read.
  const isStuck =
    (isBehind && facts.sinceApplyMs >= STALL_MS) || (isAside && isStalled && facts.blockedMs >= PROMPT_MS);

  const condition: Condition = {
    life: lifeOf(facts),
    data: dataOf(facts),
    space: space.state,
    refused: facts.hasRefusedWrite ? 'write' : facts.hasRefusedSnapshot ? 'snapshot' : 'nothing',
    pace: isStalled ? 'stalled' : isSlow ? 'slow' : 'prompt',
    lag: isStuck ? 'stuck' : isBehind ? 'behind' : 'current',
    candidacy: isAside ? 'aside' : 'eligible',
  };
  const majoritySpace = facts.isLeader ? majoritySpaceOf(facts, space.state === 'full') : 'ample';
  const isSuspect = isDelayed || (isStalled && !isAside);
  return { condition, space, majoritySpace, isSuspect, waitedAtMs, currentAtMs, lastIndexAtStall };
}

function lifeOf({ failureCode, isRemoved, isStopping }: Facts): Condition['life'] {
  if (failureCode !== undefined) return 'failed';
  return isRemoved ? 'removed' : isStopping ? 'stopping' : 'running';
}

function dataOf({ isDamaged, isEmptied, peers }: Facts): Condition['data'] {
  if (isDamaged) return peers.length > 0 ? 'repairing' : 'damaged';
  return isEmptied ? 'missing' : 'whole';
}

/** Whether the peers that pass `test` could elect a leader without this node. */
function hasQuorum({ configuration, peers }: Facts, test: (peer: PeerFacts) => boolean | undefined): boolean {
  const passing = peers.filter(test);
  return electionResult(configuration, new Map(passing.map(({ id }) => [id, true]))) === 'won';
}

/** A slow node still serves, so it gives way only to healthy peers. Their reads may be slow because it is. */
function isQuicker({ condition, mostDelayMs, longestWaitMs }: PeerReport, ownDelayMs: number): boolean {
  const delayMs = mostDelayMs ?? (longestWaitMs ?? Number.POSITIVE_INFINITY) + SAMPLING_ERROR_MS;
  const isFit = isHealthy(condition.lag === 'behind' ? { ...condition, lag: 'current' } : condition);
  return isFit && SLOW_FACTOR * delayMs <= ownDelayMs;
}

/**
 * Whether a follower would get this leader's load across much sooner. A busy leader only seems far away, and
 * one with a higher priority may be far away on purpose.
 */
function hasFasterLinks({ priority, tripMs, probeMs, probeBytes }: Complaint, own: Facts): boolean {
  const leastMs = Math.max(priority < own.priority ? PROMPT_MS : SLOW_MS, 2 * SLOW_FACTOR * own.mostDelayMs);
  return tripMs >= leastMs && SLOW_FACTOR * probeMs * Math.max(1, own.queuedBytes / probeBytes) <= tripMs;
}

function waitsLess(
  { longestWaitMs, ageMs, appliedIndex }: PeerReport,
  ownWaitMs: number,
  index: number,
): boolean {
  // Its disk may have hung since it answered.
  if (longestWaitMs !== undefined) return STALL_FACTOR * (longestWaitMs + ageMs) < ownWaitMs;
  // Releases before 0.6.0 report no waits, but apply only what is on their disks.
  return appliedIndex >= index && STALL_FACTOR * STALL_MS < ownWaitMs;
}

/**
 * Freeing space needs space: a delete must be logged and flushed, and a merge writes new files before it
 * removes old ones. So a store reclaims once only `neededBytes` remain, and is full when that frees no more.
 */
function assessSpace({ space: reading, mayFreeAtMs }: Facts, before: SpaceAccount): SpaceAccount {
  let { state, progress } = before;
  const wasShort = state === 'reclaiming' || state === 'full';
  if (wasShort && mayFreeAtMs > progress.gainedMs) {
    state = 'reclaiming';
    progress = progressFrom(mayFreeAtMs, before.reading?.freeBytes ?? 0);
  }
  if (reading === undefined || reading === before.reading) return { ...before, state, progress };
  const { atMs, freeBytes, reserveBytes, neededBytes, hasFailedWrite } = reading;
  const spareBytes = Math.max(0, freeBytes + reserveBytes + reading.temporaryBytes - neededBytes);
  const writableBytes = Math.min(spareBytes, freeBytes - HEADROOM_SHARE * neededBytes);
  const account = { reading, spareBytes, writableBytes, pressure: 0, progress };
  const isShort =
    wasShort || reading.isReserveSpent
      ? writableBytes < RESUME_SHARE * neededBytes
      : writableBytes <= 0 || (hasFailedWrite && reserveBytes > 0);
  if (!isShort) {
    const share = Math.min(spareBytes / (THROTTLE_FACTOR * neededBytes), freeBytes / neededBytes);
    return share >= 1 ? { ...account, state: 'ample' } : { ...account, state: 'tight', pressure: 1 - share };
  }
  if (state === 'full') return { ...account, state };
  if (!wasShort || freeBytes >= progress.freeBytes + MIB) progress = progressFrom(atMs, freeBytes);
  // Work that has itself run out of space frees nothing.
  else if (reading.isFreeing && !hasFailedWrite) progress = { ...progress, busyMs: atMs };
  const isInVain = atMs - progress.busyMs >= IDLE_FREEING_MS || atMs - progress.gainedMs >= BUSY_FREEING_MS;
  return { ...account, progress, state: isInVain ? 'full' : 'reclaiming' };
}

/** A leader that hears from no other voter considers only its own disk. */
function majoritySpaceOf(
  { configuration: { voters }, peers }: Facts,
  isFull: boolean,
): Assessment['majoritySpace'] {
  const others = peers.flatMap(({ id, report }) => (report && voters.includes(id) ? report.condition : []));
  const full = others.filter(lacksSpace).length + Number(isFull);
  if (others.length === 0 ? isFull : full >= voters.length / 2) return 'full';
  const short = others.filter((one) => lacksSpace(one) || one.space === 'reclaiming').length;
  return short >= voters.length / 2 ? 'reclaiming' : 'ample';
}

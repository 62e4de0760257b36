/**
 * Connects the pure health logic in condition/ to the running node. Every `SAMPLE_MS`, the monitor samples
 * the facts that no part of the node reports by itself, such as disk delays and the peers' status. It also
 * carries out the decisions: it transfers leadership, throttles the engine, and logs each change of the
 * condition.
 *
 * For example, the leader's disk stalls. The monitor samples the growing wait and polls the peers, and
 * assess.ts finds that a quorum of them is much faster. The monitor then makes Raft "stand aside": the node
 * gives up its leadership and does not campaign until it has recovered.
 *
 * Invariant: a gap between two samples counts as at most `MAX_STEP_MS`, so that a pause of this process is
 * not blamed on the peers or the disk. The peers may have answered or been paused too, and the disk may have
 * finished long ago.
 */
import { KvError } from '../../foundation/errors.ts';
import type { NodeId } from '../../raft/types.ts';
import { type Condition, conditionOf } from '../../service/condition.ts';
import { paceOf, priorityOf, spaceOf } from '../../service/member_metrics.ts';
import type { NodeStatus } from '../../wire/messages/messages.ts';
import type { Assessment } from '../condition/assess.ts';
import type { PeerFacts, PeerReport } from '../condition/facts.ts';
import { handOver } from '../condition/policy.ts';
import { successors } from '../condition/successor.ts';
import type { DiskBudget } from '../replication/disk_budget.ts';
import type { Uses } from '../replication/replicator.ts';
import { Delays } from './delays.ts';

export const SAMPLE_MS = 200;
const MAX_STEP_MS = 500;
const POLL_MS = 1_000;
const STALE_MS = 5_000;

const HAND_OVER_MESSAGES = {
  space: 'disk full: transferring leadership to a node with free disk space',
  priority: 'transferring leadership to a node with a higher priority',
};
const FULL =
  'the disk is full: writes are rejected until space is freed; deletes are accepted while reserved space remains';

/**
 * The health problems that the monitor logs when they begin and end. Each row holds a test for the problem, a
 * log level, the message for when the problem begins, and the message for when it ends. An empty message is
 * not logged.
 */
const TROUBLES: readonly [(condition: Condition) => boolean, 'warn' | 'error', string, string][] = [
  [
    ({ space, refused }) => space === 'full' || refused === 'write',
    'error',
    FULL,
    'disk space is available again: accepting writes',
  ],
  [({ pace }) => pace === 'stalled', 'warn', 'the disk does not answer', 'the disk answers again'],
  [
    ({ pace, candidacy }) => pace === 'stalled' && candidacy === 'aside',
    'error',
    'the disk does not answer: this node will not lead until it does',
    '',
  ],
  [
    ({ pace }) => pace === 'slow',
    'warn',
    "this node's disk or processor is much slower than the others': it will not lead meanwhile",
    '',
  ],
  [({ candidacy }) => candidacy === 'aside', 'warn', '', 'this node may lead again'],
  [
    ({ lag }) => lag !== 'current',
    'warn',
    'this node is behind the leader: its clients are told to use other nodes',
    'this node is no longer behind the leader',
  ],
];

type Host = Uses<
  | 'applier'
  | 'engine'
  | 'health'
  | 'log'
  | 'logRoom'
  | 'pendingInstall'
  | 'raft'
  | 'reads'
  | 'readyLoop'
  | 'snapshots'
  | 'waiters'
>;

interface Parts {
  readonly fetchStatus: (id: NodeId) => Promise<NodeStatus>;
  readonly watches: { abandon(): void };
}

/**
 * Tracks this node's periodic requests for one peer's status. `askedMs` is when the latest request was sent.
 * `answer` is the peer's latest reply, and its `atMs` is when the request was sent, not when the reply
 * arrived.
 */
interface Poll {
  askedMs: number;
  isRunning: boolean;
  answer?: { readonly atMs: number; readonly report: Omit<PeerReport, 'ageMs'> } | undefined;
}

export class Monitor {
  readonly #host: Host;
  readonly #parts: Parts;
  readonly #delays: Delays;
  readonly #polls = new Map<NodeId, Poll>();
  #sampledAtMs: number;
  #term = 0;

  constructor(host: Host, parts: Parts) {
    this.#host = host;
    this.#parts = parts;
    this.#delays = new Delays(host, SAMPLE_MS);
    this.#sampledAtMs = host.clock.monotonicMs();
    host.health.onAssessed = (before) => this.#carryOut(before);
  }

  /**
   * Measures this node's disk and processor delays. A leader, or a node that may be too slow, also requests
   * its peers' status. Then transfers leadership if a peer should lead instead, such as one with a higher
   * priority. Call it every `SAMPLE_MS`.
   */
  run(): void {
    const { clock, health, raft, readyLoop, logger } = this.#host;
    const gapMs = clock.monotonicMs() - this.#sampledAtMs;
    if (gapMs < SAMPLE_MS / 2) return this.refresh();
    this.#sampledAtMs += gapMs;
    const elapsedMs = Math.min(gapMs, MAX_STEP_MS);
    const nowMs = health.facts.nowMs + elapsedMs;
    health.note({ nowMs, ...this.#delays.sample(nowMs, elapsedMs), ...this.#cluster(elapsedMs) });
    const { facts, assessment } = health;
    if (facts.isLeader || assessment.isSuspect) for (const { id } of facts.peers) this.#poll(id);
    const next = handOver(facts, assessment);
    if (next === undefined || !raft.transferLeadership(next.to)) return;
    health.note({ handOvers: facts.handOvers + 1, handOverAtMs: facts.tenureMs });
    logger.info(HAND_OVER_MESSAGES[next.reason], { node: next.to, ...next.fields });
    readyLoop.schedule();
  }

  /** Requests the peers' status ahead of time, because writes wait for news of their disk space. */
  pollNow(): void {
    for (const { id } of this.#host.health.facts.peers) this.#poll(id, true);
  }

  /** Call it with every tick of Raft, to measure how late timers fire. */
  tick(): void {
    this.#delays.noteTimer();
  }

  /**
   * Copies Raft's current role, configuration and follower progress into `health.facts`, from which the node
   * judges its health. Unlike `run`, it measures no delays.
   */
  refresh(): void {
    this.#host.health.note(this.#cluster(0));
  }

  #cluster(elapsedMs: number) {
    const { raft, health, clock, engine, snapshots } = this.#host;
    const { role, term, lastIndex, configuration, progress } = raft.status();
    const isLeader = role === 'leader';
    const goesOn = isLeader && health.facts.isLeader && term === this.#term;
    this.#term = term;
    const peerOf = (id: NodeId): PeerFacts => {
      const {
        match = 0,
        state = 'probe',
        recentlyActive = false,
      } = progress.find((one) => one.id === id) ?? {};
      const silentMs = (health.facts.peers.find((one) => one.id === id)?.silentMs ?? 0) + elapsedMs;
      const { atMs = Number.NEGATIVE_INFINITY, report } = this.#polls.get(id)?.answer ?? {};
      const ageMs = clock.monotonicMs() - atMs;
      return {
        id,
        match,
        state,
        isActive: recentlyActive,
        silentMs: goesOn && !recentlyActive ? silentMs : 0,
        report: report && ageMs <= STALE_MS ? { ...report, ageMs } : undefined,
      };
    };
    const peers = configuration.members.flatMap(({ id }) => (id === raft.id ? [] : peerOf(id)));
    for (const id of this.#polls.keys()) if (!peers.some((peer) => peer.id === id)) this.#polls.delete(id);
    return {
      isLeader,
      lastIndex,
      configuration,
      peers,
      isEmptied: engine.isDiscarded,
      ...(goesOn
        ? { tenureMs: health.facts.tenureMs + elapsedMs }
        : { tenureMs: 0, handOvers: 0, handOverAtMs: 0 }),
      hasRefusedAppend: this.#host.logRoom.budget.isRefusing,
      hasRefusedSnapshot: snapshots.installer.space.shortage !== undefined,
    };
  }

  /**
   * Requests a peer's status, at most once in `POLL_MS` unless it is urgent. Peers are polled independently,
   * so that a silent one does not delay the reports of the others.
   */
  #poll(id: NodeId, isUrgent = false): void {
    const { clock, logger, logRoom } = this.#host;
    const atMs = clock.monotonicMs();
    const poll = this.#polls.get(id) ?? { askedMs: Number.NEGATIVE_INFINITY, isRunning: false };
    if (poll.isRunning || (!isUrgent && atMs - poll.askedMs < POLL_MS)) return;
    this.#polls.set(id, Object.assign(poll, { askedMs: atMs, isRunning: true }));
    const end = (answer: Poll['answer']) => Object.assign(poll, { answer, isRunning: false });
    this.#parts.fetchStatus(id).then(
      (status) => {
        end({ atMs, report: reportOf(status, logRoom.budget) });
        if (isUrgent) this.refresh();
      },
      (error: unknown) => {
        end(undefined);
        if (!(error instanceof KvError)) logger.warn("failed to get a peer's status", { peer: id, error });
      },
    );
  }

  #carryOut(before: Assessment): void {
    const { health, engine, raft, readyLoop, waiters, logger, logRoom } = this.#host;
    const { facts, condition, policy, assessment } = health;
    engine.spaceGate.pressure = assessment.space.pressure;
    engine.spaceGate.isShort = policy.freesSpace;
    if (condition.life !== 'running') return;
    for (const [holds, level, start, end] of TROUBLES) {
      if (holds(condition) === holds(before.condition)) continue;
      const { waitMs, leastDelayMs } = facts;
      const fields = { waitedMs: Math.round(waitMs), delayMs: Math.round(leastDelayMs), role: raft.role };
      if (!holds(condition)) end && logger.info(end);
      else if (start === FULL) logger.error(logRoom.spaceError(FULL).message);
      else if (start) logger[level](start, fields);
    }
    if (condition.candidacy === 'eligible') raft.standAgain();
    else if (!raft.standsAside) {
      raft.standAside(successors(facts).flatMap(({ id, fitness }) => (fitness === 'troubled' ? [] : id)));
      readyLoop.schedule();
    }
    if (policy.isLeftBehind) this.#parts.watches.abandon();
    waiters.check();
  }
}

function reportOf(status: NodeStatus, budget: DiskBudget): Omit<PeerReport, 'ageMs'> {
  const { uptimeMs, appliedIndex, commitIndex } = status;
  const condition = conditionOf(status);
  const { roomBytes, usableBytes } = spaceOf(status);
  const space = { limitBytes: budget.limitOfPeer(appliedIndex, roomBytes), usableBytes };
  return {
    condition,
    priority: priorityOf(status),
    uptimeMs,
    appliedIndex,
    commitIndex,
    ...paceOf(status),
    ...space,
  };
}

/**
 * Replaces a voter that has been unresponsive for a set time with a caught-up learner. The leader decides
 * from its own observations.
 *
 * For example, a cluster has voters 1, 2 and 3, and learner 4 as a spare. When node 3 has been silent for
 * `membership.replaceAfterMs`, the leader proposes one change that removes 3 and promotes 4. The cluster can
 * then survive another failure without an operator.
 *
 * An unresponsive member may be dead or only partitioned, so all of these must hold when the change is
 * proposed:
 * - A majority of voters is responsive and caught up. Anything less suggests a partition, which a membership
 *   change would make worse.
 * - The learner is responsive, caught up and healthy, and has a minimum uptime.
 * - A majority of the new voters reports intact data, because the removed member's copy is given up.
 * - The leader has led for `newLeaderWaitMs` and observed the whole outage in its own term.
 * - No other membership change is in progress.
 *
 * Invariants:
 * - Only one replacement runs at a time.
 * - It is a single joint change (raft/leader.ts), so the number of voters never drops.
 */

import { KvError, messageOf } from '../../foundation/errors.ts';
import { weighty } from '../../foundation/observability/logger.ts';
import type { Member, NodeId } from '../../raft/types.ts';
import { type Condition, isHealthy } from '../../service/condition.ts';
import type { MemberHealth } from '../../service/member_metrics.ts';
import type { PeerFacts } from '../condition/facts.ts';
import { followsClosely } from '../condition/successor.ts';
import type { Uses } from '../replication/replicator.ts';

/** A member must be silent for longer than this to count as unresponsive. */
const UNRESPONSIVE_AFTER_MS = 3_000;
/**
 * A learner must have been running for this long before it may replace an unresponsive voter. This keeps a
 * node that crashes repeatedly from being promoted.
 */
const MIN_SPARE_UPTIME_MS = 10_000;
const RETRY_MS = 10_000;
const WARN_INTERVAL_MS = 60_000;

const isSound = (condition: Condition): boolean =>
  isHealthy(condition.pace === 'slow' ? { ...condition, pace: 'prompt' } : condition);

type Host = Uses<'health' | 'raft' | 'stateMachine'>;
/**
 * Proposes at once to remove the voter `id` and promote the learner `by`. Resolves when that is committed.
 */
type Replace = (id: NodeId, by: NodeId) => Promise<void>;

export class MemberReplacement {
  readonly #host: Host;
  readonly #propose: Replace;
  #lastAttemptMs = Number.NEGATIVE_INFINITY;
  /**
   * The most recently logged reason why an unresponsive voter cannot be replaced. Kept so that the same
   * reason is not logged twice in a row.
   */
  #lastProblem = '';
  #lastWarnedMs = Number.NEGATIVE_INFINITY;

  constructor(host: Host, propose: Replace) {
    this.#host = host;
    this.#propose = propose;
  }

  /**
   * Lists the unresponsive members, and the learners that are ready to replace a voter. Empty unless this
   * node is leader.
   */
  memberConditions(): MemberHealth[] {
    const { isLeader, peers, configuration } = this.#host.health.facts;
    if (!isLeader) return [];
    const isReplacing = this.#host.config.membership.replaceAfterMs > 0;
    const silent = peers.filter(this.#isSilent).map(({ id, silentMs }) => {
      const isDue = isReplacing && configuration.voters.includes(id);
      return { id, silentMs, replacedInMs: isDue ? this.#dueInMs(silentMs) : undefined };
    });
    return [...silent, ...(isReplacing ? this.#spares().map(({ id }) => ({ id, isSpare: true })) : [])];
  }

  /**
   * Replaces a voter that has been silent for too long with a learner, if that is safe. The leader calls this
   * right after it has updated `health.facts`.
   */
  run(): Promise<void> | undefined {
    const { health, clock, config } = this.#host;
    if (config.membership.replaceAfterMs === 0) return undefined;
    const { peers, configuration } = health.facts;
    const memberOf = (peer: PeerFacts | undefined) => configuration.members.find(({ id }) => id === peer?.id);
    const [silent] = peers
      .filter((peer) => configuration.voters.includes(peer.id) && this.#isSilent(peer))
      .sort((a, b) => b.silentMs - a.silentMs);
    const dead = memberOf(silent);
    if (silent === undefined || dead === undefined || this.#dueInMs(silent.silentMs) > 0) {
      this.#lastProblem = '';
      return undefined;
    }
    if (clock.monotonicMs() - this.#lastAttemptMs < RETRY_MS) return undefined;
    const spare = memberOf(this.#spares()[0]);
    const problem =
      this.#quorumProblem() ??
      (spare === undefined ? 'no learner has caught up with the leader' : this.#dataProblem(dead, spare));
    this.#warnBlocked(dead, problem);
    if (spare === undefined || problem !== '') return undefined;
    this.#lastAttemptMs = clock.monotonicMs();
    return this.#replace(dead, spare, silent.silentMs);
  }

  #dueInMs(silentMs: number): number {
    const { replaceAfterMs, newLeaderWaitMs } = this.#host.config.membership;
    return Math.max(0, replaceAfterMs - silentMs, newLeaderWaitMs - this.#host.health.facts.tenureMs);
  }

  readonly #isSilent = ({ silentMs }: PeerFacts): boolean =>
    silentMs > Math.max(UNRESPONSIVE_AFTER_MS, 2 * this.#host.health.facts.electionTimeoutMs);

  /** The peers among `ids` that respond and are caught up. */
  #working(ids: readonly NodeId[]): PeerFacts[] {
    const { facts } = this.#host.health;
    return facts.peers.filter(
      (peer) => ids.includes(peer.id) && !this.#isSilent(peer) && followsClosely(facts, peer),
    );
  }

  /**
   * Returns the learners that are ready to replace a dead voter, highest match index first. A learner that
   * reports itself as slow qualifies too, because it is still better than a dead voter.
   */
  #spares(): PeerFacts[] {
    return this.#working(this.#host.health.facts.configuration.learners)
      .filter(({ report }) => report && report.uptimeMs >= MIN_SPARE_UPTIME_MS && isSound(report.condition))
      .sort((a, b) => b.match - a.match);
  }

  /** Returns the reason why a membership change is unsafe now, or undefined if it is safe. */
  #quorumProblem(): string | undefined {
    const { voters, votersOutgoing } = this.#host.health.facts.configuration;
    if (votersOutgoing.length > 0) return 'another membership change is in progress';
    const working = this.#working(voters).length + Number(voters.includes(this.#host.raft.id));
    if (working > voters.length / 2) return undefined;
    return `only ${working} of ${voters.length} voters are reachable and caught up`;
  }

  /**
   * Checks that a majority of the voters would have intact data after `spare` replaces `dead`. Returns '' if
   * so, or else a description of the problem. A caught-up log does not prove intact data, because a node that
   * is repairing its corrupt store still acknowledges entries.
   */
  #dataProblem(dead: Member, spare: Member): string {
    const { health, raft, stateMachine } = this.#host;
    const { configuration, peers } = health.facts;
    const voters = [...configuration.voters.filter((id) => id !== dead.id), spare.id];
    const conditionOf = (id: NodeId) =>
      id === raft.id ? health.condition : peers.find((peer) => peer.id === id)?.report?.condition;
    const hasAlarm = (id: NodeId): boolean =>
      stateMachine.alarms.list.some(({ type, member }) => type === 'corrupt' && member === id);
    const intact = voters.filter((id) => conditionOf(id)?.data === 'whole' && !hasAlarm(id));
    if (intact.length > voters.length / 2) return '';
    return `only ${intact.length} of the ${voters.length} new voters report intact data`;
  }

  /** Warns, at a limited rate, that an unresponsive voter cannot be replaced. An operator may need to act. */
  #warnBlocked({ id, peerAddress }: Member, problem: string): void {
    const nowMs = this.#host.clock.monotonicMs();
    if (problem === '' || problem === this.#lastProblem || nowMs - this.#lastWarnedMs < WARN_INTERVAL_MS)
      return;
    this.#lastProblem = problem;
    this.#lastWarnedMs = nowMs;
    const fields = { node: id, address: peerAddress, reason: problem };
    this.#host.logger.warn('cannot replace an unresponsive member', weighty('KVORUM_DATA_AT_RISK', fields));
  }

  async #replace(member: Member, by: Member, silentMs: number): Promise<void> {
    const { logger, options } = this.#host;
    const fields = {
      node: member.id,
      address: member.peerAddress,
      by: by.id,
      byAddress: by.peerAddress,
      silentSeconds: Math.round(silentMs / 1_000),
    };
    logger.warn('replacing an unresponsive member with a learner', fields);
    let error: KvError | undefined;
    try {
      await this.#propose(member.id, by.id);
      logger.info('replaced the unresponsive member', fields);
    } catch (thrown) {
      error =
        thrown instanceof KvError ? thrown : new KvError('INTERNAL', messageOf(thrown), { cause: thrown });
      const outcome = error.maybeApplied ? 'may or may not have been replaced' : 'was not replaced';
      logger.warn(`the unresponsive member ${outcome}; retrying if needed`, { ...fields, error });
    }
    options.onReplaced?.({ member, by, silentMs, error });
  }
}

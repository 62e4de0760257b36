/**
 * Replaces a voter that has been unresponsive for a set time with a caught-up learner. The leader decides
 * from its own observations.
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
import { type Logger, weighty } from '../../foundation/observability/logger.ts';
import type { Clock } from '../../foundation/ports.ts';
import type { MembershipConfig } from '../../foundation/settings/config.ts';
import type { Member, NodeId, RaftCore, RaftStatus } from '../../raft/types.ts';
import type { MemberHealth } from '../../service/member_metrics.ts';
import type { MemberSilence, MemberStatuses } from './member_tracking.ts';
import { isCaughtUp } from './member_tracking.ts';

/** A member must be silent for longer than this to count as unresponsive. */
const UNRESPONSIVE_AFTER_MS = 3_000;
/** Minimum uptime of a spare, so that a flapping node is not promoted. */
const MIN_SPARE_UPTIME_MS = 10_000;
const RETRY_MS = 10_000;
const WARN_INTERVAL_MS = 60_000;
/** The health of a node whose tree is damaged, or emptied for a snapshot. */
const WITHOUT_INTACT_DATA = ['CORRUPT', 'UNAVAILABLE'];

/** The outcome of an automatic member replacement. */
export interface MemberReplaced {
  readonly member: Member;
  readonly by: Member;
  readonly silentMs: number;
  /**
   * Undefined on success. After an error with `maybeApplied`, another leader may have completed the change.
   */
  readonly error: KvError | undefined;
}

interface MemberReplacementOptions {
  readonly raft: RaftCore;
  readonly clock: Clock;
  readonly config: Pick<MembershipConfig, 'replaceAfterMs' | 'newLeaderWaitMs'>;
  /** The election timeout. Shorter silences do not indicate a failure. */
  readonly electionMs: number;
  readonly silence: MemberSilence;
  readonly statuses: MemberStatuses;
  /** Proposes the replacement immediately. Resolves when it is committed. */
  readonly replace: (id: NodeId, by: NodeId) => Promise<void>;
  readonly onReplaced: (change: MemberReplaced) => void;
  readonly logger: Logger;
}

export class MemberReplacement {
  readonly #options: MemberReplacementOptions;
  #replacing = false;
  #lastAttemptMs = Number.NEGATIVE_INFINITY;
  /** The last logged reason why a replacement is blocked. */
  #lastProblem = '';
  #lastWarnedMs = Number.NEGATIVE_INFINITY;

  constructor(options: MemberReplacementOptions) {
    this.#options = options;
  }

  /** Returns the conditions of unresponsive members and of spares. Empty unless this node is leader. */
  memberConditions(): MemberHealth[] {
    const { raft, silence, config } = this.#options;
    const status = raft.status();
    if (status.role !== 'leader') return [];
    const { voters, learners } = status.configuration;
    const isReplacing = config.replaceAfterMs > 0;
    const silent = [...voters, ...learners]
      .filter((id) => this.#isSilent(id))
      .map((id) => {
        const silentMs = silence.silentMsOf(id);
        const replacedInMs = isReplacing && voters.includes(id) ? this.#dueInMs(silentMs) : undefined;
        return { id, silentMs, replacedInMs };
      });
    const spares = isReplacing ? this.#spares(status).map((id) => ({ id, isSpare: true })) : [];
    return [...silent, ...spares];
  }

  /** Called several times a second on the leader, after `silence` is updated. */
  run(): void {
    const { raft, clock, config, silence } = this.#options;
    if (config.replaceAfterMs === 0 || this.#replacing) return;
    const status = raft.status();
    const dead = this.#longestSilent(status);
    if (dead === undefined || this.#dueInMs(silence.silentMsOf(dead.id)) > 0) {
      this.#lastProblem = '';
      return;
    }
    const nowMs = clock.monotonicMs();
    if (nowMs - this.#lastAttemptMs < RETRY_MS) return;
    const [spareId] = this.#spares(status);
    const spare = status.configuration.members.find(({ id }) => id === spareId);
    const problem =
      this.#quorumProblem(status) ??
      (spare === undefined
        ? 'no learner has caught up with the leader'
        : this.#dataProblem(status, dead, spare));
    this.#warnBlocked(dead, problem);
    if (spare === undefined || problem !== '') return;
    this.#lastAttemptMs = nowMs;
    this.#replacing = true;
    void this.#replace(dead, spare).finally(() => {
      this.#replacing = false;
    });
  }

  #dueInMs(silentMs: number): number {
    const { config, silence } = this.#options;
    return Math.max(0, config.replaceAfterMs - silentMs, config.newLeaderWaitMs - silence.tenureMs);
  }

  #isSilent(id: NodeId): boolean {
    const { silence, electionMs } = this.#options;
    return silence.silentMsOf(id) > Math.max(UNRESPONSIVE_AFTER_MS, 2 * electionMs);
  }

  #longestSilent({ configuration }: RaftStatus): Member | undefined {
    const { silence } = this.#options;
    const silent = configuration.voters.filter((id) => this.#isSilent(id));
    const [longest] = silent.toSorted((a, b) => silence.silentMsOf(b) - silence.silentMsOf(a));
    return configuration.members.find(({ id }) => id === longest);
  }

  /** Returns the learners that are ready for promotion, highest match index first. */
  #spares(status: RaftStatus): NodeId[] {
    const { recent } = this.#options.statuses;
    return status.progress
      .filter((peer) => status.configuration.learners.includes(peer.id))
      .filter((peer) => !this.#isSilent(peer.id) && isCaughtUp(status, peer))
      .filter(({ id }) =>
        recent.some((one) => one.id === id && one.health === 'ok' && one.uptimeMs >= MIN_SPARE_UPTIME_MS),
      )
      .toSorted((a, b) => b.match - a.match)
      .map(({ id }) => id);
  }

  /** Returns the reason why a membership change is unsafe now, or undefined if it is safe. */
  #quorumProblem(status: RaftStatus): string | undefined {
    const { voters, votersOutgoing } = status.configuration;
    if (votersOutgoing.length > 0) return 'another membership change is in progress';
    const healthy = voters.filter((id) => {
      const peer = status.progress.find((one) => one.id === id);
      return id === status.id || (peer !== undefined && !this.#isSilent(id) && isCaughtUp(status, peer));
    });
    if (healthy.length > voters.length / 2) return undefined;
    return `only ${healthy.length} of ${voters.length} voters are reachable and caught up`;
  }

  /** Returns '' if enough of the new voters have the data. A node in repair may still acknowledge entries. */
  #dataProblem({ configuration }: RaftStatus, dead: Member, spare: Member): string {
    const voters = [...configuration.voters.filter((id) => id !== dead.id), spare.id];
    const intact = this.#options.statuses.recent.filter(
      ({ id, health, alarms }) =>
        voters.includes(id) &&
        !WITHOUT_INTACT_DATA.includes(health) &&
        !alarms.some(({ type, member }) => type === 'corrupt' && member === id),
    );
    if (intact.length > voters.length / 2) return '';
    return `only ${intact.length} of the ${voters.length} new voters report intact data`;
  }

  /** Logs a rate-limited warning, because an operator may need to intervene. */
  #warnBlocked({ id, peerAddress }: Member, problem: string): void {
    const nowMs = this.#options.clock.monotonicMs();
    if (problem === '' || problem === this.#lastProblem || nowMs - this.#lastWarnedMs < WARN_INTERVAL_MS)
      return;
    this.#lastProblem = problem;
    this.#lastWarnedMs = nowMs;
    const fields = { node: id, address: peerAddress, reason: problem };
    this.#options.logger.warn(
      'cannot replace an unresponsive member',
      weighty('KVORUM_DATA_AT_RISK', fields),
    );
  }

  async #replace(member: Member, by: Member): Promise<void> {
    const { replace, silence, logger, onReplaced } = this.#options;
    const silentMs = silence.silentMsOf(member.id);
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
      await replace(member.id, by.id);
      logger.info('replaced the unresponsive member', fields);
    } catch (thrown) {
      error =
        thrown instanceof KvError ? thrown : new KvError('INTERNAL', messageOf(thrown), { cause: thrown });
      const outcome = error.maybeApplied ? 'may or may not have been replaced' : 'was not replaced';
      logger.warn(`the unresponsive member ${outcome}; retrying if needed`, { ...fields, error });
    }
    onReplaced({ member, by, silentMs, error });
  }
}

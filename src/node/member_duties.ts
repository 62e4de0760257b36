/**
 * Wires up the leader's automatic member management: replacing dead voters (member_replacement.ts) and moving
 * leadership by priority (leader_placement.ts).
 */
import { memberHealthMetrics, priorityMetrics } from '../service/member_metrics.ts';
import { LeaderPlacement } from './background/leader_placement.ts';
import { MemberReplacement } from './background/member_replacement.ts';
import type { MemberStatuses } from './background/member_tracking.ts';
import { MemberSilence } from './background/member_tracking.ts';
import type { Membership } from './calls/membership.ts';
import type { NodeOptions } from './node_options.ts';
import type { ReplicationParts } from './replication/replication_parts.ts';

/** Timeout for a replacement. A joint change takes two log entries and blocks no other calls. */
const REPLACE_TIMEOUT_MS = 10_000;

export function makeMemberDuties(
  { ports: { clock }, config, logger, onReplaced }: NodeOptions,
  { raft, readyLoop, health }: ReplicationParts,
  membership: Membership,
  statuses: MemberStatuses,
): { run(): void } {
  const silence = new MemberSilence();
  const shared = { raft, clock, silence, statuses, logger };
  const placement = new LeaderPlacement({
    ...shared,
    priority: config.membership.priority,
    schedule: () => readyLoop.schedule(),
    info: (message, facts) => logger.info(message, facts),
  });
  const replacement = new MemberReplacement({
    ...shared,
    config: config.membership,
    electionMs: config.raft.tickMs * config.raft.electionTicks,
    replace: (id, by) => membership.replace(id, by, clock.monotonicMs() + REPLACE_TIMEOUT_MS),
    onReplaced: (change) => onReplaced?.(change),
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

/** Metrics for the leader's view of the members: unresponsive members, pending replacements and spares. */
import type { Metrics, Sample } from '../../../foundation/observability/metrics/registry.ts';
import { type MemberHealth, memberHealthOf, priorityOf } from '../../../service/member_metrics.ts';
import type { NodeStatus } from '../../../wire/messages/messages.ts';

export function addMemberMetrics(
  metrics: Metrics,
  status: () => NodeStatus,
  memberIds: () => readonly number[],
): void {
  const conditions = metrics.perScrape(() => memberIds().map((id) => memberHealthOf([status()], id)));
  const byPeer = (read: (condition: MemberHealth) => number | undefined): Sample<number>[] =>
    conditions().flatMap((condition) => {
      const value = read(condition);
      return value === undefined ? [] : [{ labels: { peer: condition.id }, value }];
    });
  metrics.gauge('kvorum_leader_priority', 'The setting `membership.priority` of the node.', () =>
    priorityOf(status()),
  );
  metrics.gauge(
    'kvorum_member_silent_seconds',
    'How long a member has not answered the leader; absent for members that answer.',
    () => byPeer(({ silentMs }) => (silentMs === undefined ? undefined : silentMs / 1_000)),
  );
  metrics.gauge(
    'kvorum_member_replaced_in_seconds',
    'When a spare will replace a silent member; absent where nobody is replaced.',
    () => byPeer(({ replacedInMs }) => (replacedInMs === undefined ? undefined : replacedInMs / 1_000)),
  );
  metrics.gauge('kvorum_member_spare', '1 for learners that can replace a member.', () =>
    byPeer(({ isSpare }) => (isSpare === true ? 1 : undefined)),
  );
}

/** Initial configuration and automatic promotion for a node that joins a running cluster. */
import { KvError } from '../foundation/errors.ts';
import type { Logger } from '../foundation/observability/logger.ts';
import type { Ports } from '../foundation/ports.ts';
import type { KvorumNode } from '../node/node.ts';
import { isLearnerOrJoining } from '../raft/configuration.ts';
import type { Configuration } from '../raft/types.ts';
import { INTERNAL_IDENTITY } from '../service/identity.ts';
import type { MemberAddResponse } from '../wire/messages/messages.ts';

const PROMOTE_RETRY_MS = 500;

/** Builds the configuration that a joining node uses until it receives one through the log. */
export function joinedConfiguration(added: MemberAddResponse): Configuration {
  const idsOf = (role: 'voter' | 'learner'): number[] =>
    added.members.filter((member) => member.role === role).map((member) => member.id);
  return {
    voters: idsOf('voter'),
    votersOutgoing: [],
    learners: idsOf('learner'),
    members: added.members.map(({ id, peerAddress, clientAddress }) => ({ id, peerAddress, clientAddress })),
    lastId: Math.max(...added.members.map((member) => member.id)),
  };
}

/** Periodically requests this node's promotion until it is a voter. */
export function startAutoPromotion(node: KvorumNode, ports: Ports, logger: Logger): { stop(): void } {
  const { nodeId, promote } = node.identity;
  if (!promote) return { stop: () => undefined };
  let inFlight = false;
  const timer = ports.timers.every(PROMOTE_RETRY_MS, () => {
    // Stop only after the promotion is applied: a new leader may still discard an uncommitted one.
    if (!isLearnerOrJoining(node.parts.replication.applier.appliedConfiguration, nodeId))
      return timer.cancel();
    if (inFlight || node.service.status().role !== 'learner') return;
    inFlight = true;
    node.service.memberPromote(nodeId, { identity: INTERNAL_IDENTITY }).then(
      () => {
        inFlight = false;
        logger.info('this learner has caught up and was promoted to voter');
      },
      (error) => {
        inFlight = false;
        if (error instanceof KvError && error.retryable)
          logger.debug('this learner cannot be promoted to voter yet; retrying', { error });
        else logger.warn('failed to promote this learner to voter; retrying', { error });
      },
    );
  });
  return { stop: () => timer.cancel() };
}

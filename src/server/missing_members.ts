/**
 * Warns when founders keep a new cluster waiting, and when missing voters leave it no vote to spare.
 *
 * Every member connects to every other, so each judges by its own connections and sends nothing. Only the
 * leader also notices a voter that is connected but does not respond.
 *
 * Invariants:
 * - Each voter's absence is timed separately, so the short absences of a rolling restart do not add up.
 * - Time is counted in checks, so a pause of this process is not blamed on its peers.
 * - A cluster whose voters all run gets no warning, even if it is too small to spare one.
 */
import { type Logger, weighty } from '../foundation/observability/logger.ts';
import type { TimerHandle, Timers } from '../foundation/ports.ts';
import type { KvorumNode } from '../node/node.ts';

const CHECK_MS = 1_000;
const FOUNDER_CHECKS = 5;
const MISSING_CHECKS = 10;

export function watchMissingMembers(node: KvorumNode, timers: Timers, logger: Logger): TimerHandle {
  const { replication, checks } = node.parts;
  let absences = new Map<number, number>();
  let foundingChecks = 0;
  let hasWarned = false;
  return timers.every(CHECK_MS, () => {
    const { facts, condition } = replication.health;
    if (condition.life !== 'running') return;
    if (checks.start.isFounding) {
      if (++foundingChecks === FOUNDER_CHECKS)
        logger.warn(checks.start.waitingFor, weighty('KVORUM_FOUNDERS_MISSING'));
      return;
    }
    const { voters, members } = facts.configuration;
    const connected = [...replication.transport.traffic()].filter(({ isConnected }) => isConnected);
    const absent = facts.peers.filter(
      ({ id, silentMs }) => silentMs > facts.electionTimeoutMs || !connected.some(({ peer }) => peer === id),
    );
    absences = new Map(absent.map(({ id }) => [id, (absences.get(id) ?? 0) + 1]));
    const missing = members.filter(
      ({ id }) => voters.includes(id) && (absences.get(id) ?? 0) > MISSING_CHECKS,
    );
    const spareVotes = Math.ceil(voters.length / 2) - 1 - missing.length;
    const isAtRisk = missing.length > 0 && spareVotes <= 0;
    if (isAtRisk && !hasWarned) {
      const names = missing.map(({ id, peerAddress }) => `${id} (${peerAddress})`).join(', ');
      const cause = `no response for 10 s from node ${names}, of ${voters.length} voters`;
      const message =
        spareVotes < 0
          ? `this member reaches no majority, and cannot write: ${cause}. Start what is down, or repair the network`
          : `the cluster has no vote to spare, and one more stop ends all writes: ${cause}. Start what is down, or remove it with server.removeMember(id). A process that ends for good should call server.leave()`;
      logger.warn(message, weighty('KVORUM_NO_SPARE_VOTE', { missing: missing.map(({ id }) => id) }));
    }
    hasWarned = isAtRisk;
  });
}

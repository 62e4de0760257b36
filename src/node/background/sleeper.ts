/**
 * Decides when an embedded store's node may sleep, that is, slow down its background timers
 * (periodic_tasks.ts), and for how long.
 *
 * The node may sleep if it has no peers and no pending work. For example, if the next key expires in 4 s and
 * nothing is watched, it sleeps for 4 s. A write, a waiting call or a new watch wakes it earlier.
 */
import { hasNoPeers } from '../../raft/configuration.ts';
import type { SpaceGauge } from '../directory/space_gauge.ts';
import type { Uses } from '../replication/replicator.ts';
import type { KeyExpiry } from './expiry.ts';
import type { Sleeper } from './periodic_tasks.ts';

/**
 * An idle embedded node runs its background jobs less often, to save wake-ups. This is the longest time
 * between two runs, so that the node still checks its disk space, history and memory.
 */
const MAX_SLEEP_MS = 10_000;
/**
 * While a watch is open, an idle node runs its background jobs at least this often. Timers stand still while
 * a machine is suspended, so keys may have expired unnoticed when it resumes. A client's call notices that by
 * itself. But a watch or a waiting queue worker sees the expiry only after the next background run.
 */
const MAX_WATCHED_SLEEP_MS = 2_000;

type Host = Uses<
  | 'applier'
  | 'health'
  | 'leadsAlone'
  | 'log'
  | 'proposals'
  | 'raft'
  | 'readyLoop'
  | 'snapshots'
  | 'stateMachine'
  | 'storeClock'
  | 'waiters'
>;

interface Watches {
  readonly count: number;
  onStart: (() => void) | undefined;
}

export function sleeperOf(replicator: Host, gauge: SpaceGauge, watches: Watches, keys: KeyExpiry): Sleeper {
  const { raft, applier, readyLoop, proposals, waiters, health, log, stateMachine } = replicator;
  let seenIndex = 0;
  const needsPolling = (): boolean =>
    proposals.pending ||
    waiters.pending ||
    !readyLoop.idle ||
    !health.policy.expectsRoom ||
    !health.policy.spendsSpace ||
    log.diskFull ||
    gauge.isGrowing ||
    replicator.snapshots.latest() !== undefined;
  return {
    isIdle() {
      const hasWritten = applier.appliedIndex !== seenIndex;
      seenIndex = applier.appliedIndex;
      if (hasWritten || !replicator.leadsAlone() || needsPolling()) return false;
      return hasNoPeers(raft.status().configuration, raft.id);
    },
    sleepMs() {
      const nowMs = replicator.storeClock.nowMs();
      const latestMs = nowMs + (watches.count > 0 ? MAX_WATCHED_SLEEP_MS : MAX_SLEEP_MS);
      const dueMs = keys.nextDueMs(Math.min(latestMs, stateMachine.leases.nextCheckMs));
      return dueMs instanceof Promise ? dueMs.then((ms) => ms - nowMs) : dueMs - nowMs;
    },
    notifyOfWork(wake) {
      readyLoop.onWork = wake;
      waiters.onWait = wake;
      watches.onStart = wake;
    },
  };
}

/**
 * Limits a leader's write rate while a follower takes a snapshot and then the log after it.
 *
 * Until the follower is caught up, the leader can free no disk space: the log is kept for the follower, and
 * the snapshot pins the overwritten tables. A leader that runs low drops both, and the transfer starts again.
 * So the leader limits writes to a share of the rate at which bytes reach the follower. It chooses the share
 * so that its disk space lasts until the follower is caught up. The code calls that "helping" the follower.
 *
 * For example, a follower without data receives 10 MB/s and lacks 1 GB, and the leader has 1 GB to spare. The
 * share is then 1 / `SPACE_FACTOR`, and `update` limits writes to 2.5 MB/s.
 *
 * Invariants:
 * - Writes are slowed only while bytes reach the follower, and at most until it is caught up.
 * - A follower that still has an intact, older copy of the data slows writes only if the space would not
 *   last, and for `MAX_HELP_MS` in all.
 */
import type { NodeId } from '../../raft/types.ts';
import type { PeerFacts } from './facts.ts';

/**
 * The bytes of disk space that the leader assumes each written byte to take: one in the log and one in a
 * table, doubled for safety.
 */
const SPACE_FACTOR = 4;
/**
 * While a follower takes a snapshot, a leader that limits writes allows at most this fraction of the transfer
 * rate. The follower then catches up in twice the time that it would need without writes.
 */
const MAX_SHARE = 0.5;
/**
 * The limit on the write rate during a snapshot transfer never falls below this, so that small writes never
 * wait long.
 */
const MIN_BYTES_PER_MS = 16;
const MAX_HELP_MS = 13_000;
/**
 * For a follower that needs a snapshot but still has intact, older data, the leader slows writes for at most
 * `MAX_HELP_MS` in total. To finish within that time, the leader starts late: only when the rest of the
 * snapshot can be sent in the fraction `SNAPSHOT_PART` of the remaining time. It then limits writes to the
 * fraction `BRIEF_SHARE` of the transfer rate.
 */
const SNAPSHOT_PART = 2 / 3;
const BRIEF_SHARE = 0.05;
/**
 * The leader stops limiting writes for a follower that has received no snapshot or log bytes for this long.
 */
const MAX_IDLE_MS = 5_000;
/**
 * The leader slows writes for at most `MAX_HELP_MS` in total for a follower with intact data. It resets that
 * total once the follower has stayed caught up for this long, so that a later snapshot gets the full time
 * again.
 */
const FORGET_MS = 60_000;
const UNLIMITED = Number.POSITIVE_INFINITY;

interface PaceFacts {
  readonly elapsedMs: number;
  /** The followers. Empty unless this node is the leader. */
  readonly peers: readonly PeerFacts[];
  readonly commit: number;
  readonly logBytesAfter: (index: number) => number;
  /**
   * `sentBytes` is how many snapshot bytes were sent to peers since the last update. `unsentBytes` is the
   * most that any transfer has left to send.
   */
  readonly sentBytes: number;
  readonly unsentBytes: number;
  readonly spareBytes: number;
}

/** The progress of a follower, tracked from the moment at which it needs a snapshot. */
class Rescue {
  match = 0;
  hasKeptUp = false;
  keptUpMs = 0;
  /** Whether the follower's data was deleted or corrupt, not just old, while it waited for the snapshot. */
  lackedData = false;
  needsHelp = false;
  helpedMs = 0;
  idleMs = 0;
  /** The smoothed rate at which snapshot or log bytes reach the follower. */
  bytesPerMs = 0;
}

export class SnapshotPace {
  readonly #rescues = new Map<NodeId, Rescue>();
  #lastCommit = 0;

  /** Returns the bytes that may be written per millisecond until the next update, or Infinity. */
  update(facts: PaceFacts): number {
    for (const [id, { keptUpMs }] of this.#rescues)
      if (keptUpMs >= FORGET_MS || !facts.peers.some((peer) => peer.id === id)) this.#rescues.delete(id);
    const rates = facts.peers.map((peer) => this.#rateFor(peer, facts));
    this.#lastCommit = facts.commit;
    return Math.max(MIN_BYTES_PER_MS, Math.min(...rates));
  }

  #rateFor({ id, match, state, report }: PeerFacts, facts: PaceFacts): number {
    const { elapsedMs, logBytesAfter, unsentBytes } = facts;
    const data = report?.condition.data;
    const lacksData = data === 'missing' || data === 'repairing';
    const needsSnapshot = state === 'snapshot' || lacksData;
    const known = this.#rescues.get(id);
    if (needsSnapshot && known?.hasKeptUp !== false)
      this.#rescues.set(id, Object.assign(new Rescue(), { helpedMs: known?.helpedMs ?? 0 }));
    const rescue = this.#rescues.get(id);
    if (rescue === undefined) return UNLIMITED;

    const keepsUp = !needsSnapshot && match >= this.#lastCommit;
    rescue.keptUpMs = keepsUp ? rescue.keptUpMs + elapsedMs : 0;
    rescue.hasKeptUp ||= keepsUp;
    if (needsSnapshot && data !== undefined) rescue.lackedData = lacksData;
    const takenBytes = needsSnapshot ? facts.sentBytes : logBytesAfter(rescue.match) - logBytesAfter(match);
    rescue.match = match;
    rescue.idleMs += elapsedMs;
    if (takenBytes > 0) {
      const bytesPerMs = takenBytes / Math.min(rescue.idleMs, MAX_IDLE_MS);
      rescue.bytesPerMs = (bytesPerMs + (rescue.bytesPerMs || bytesPerMs)) / 2;
      rescue.idleMs = 0;
    }
    if (rescue.hasKeptUp || rescue.bytesPerMs === 0 || rescue.idleMs > MAX_IDLE_MS) return UNLIMITED;

    const share = facts.spareBytes / (SPACE_FACTOR * Math.max(1, unsentBytes + logBytesAfter(match)));
    const canFinish =
      share > BRIEF_SHARE &&
      unsentBytes < SNAPSHOT_PART * (MAX_HELP_MS - rescue.helpedMs) * rescue.bytesPerMs;
    rescue.needsHelp ||= data === 'missing' || share < 1;
    if (!rescue.needsHelp) return UNLIMITED;
    if (rescue.lackedData) return Math.min(MAX_SHARE, share) * rescue.bytesPerMs;
    if (!canFinish) return UNLIMITED;
    rescue.helpedMs += elapsedMs;
    return BRIEF_SHARE * rescue.bytesPerMs;
  }
}

/**
 * Limits a leader's write rate while a follower takes a snapshot and then the log after it.
 *
 * Until the follower is caught up, no write gives space back: the log is kept for it, and the snapshot
 * pins the overwritten tables. A leader that runs low drops both, and the transfer starts again. So writes
 * get a share of the bytes that reach the follower, small enough for the space to last.
 *
 * Invariants:
 * - Writes are slowed only while bytes reach the follower, and at most until it is caught up.
 * - A follower that has its data slows them only if the space would not last, and for `MAX_HELP_MS` in all.
 */
import type { NodeId } from '../../raft/types.ts';
import type { PeerFacts } from './facts.ts';

/** A byte goes into the log and into a table. As much again is left for error. */
const SPACE_FACTOR = 4;
/** With this share, a follower is caught up after twice the time that it would need without writes. */
const MAX_SHARE = 0.5;
/** Small writes never wait long. */
const MIN_BYTES_PER_MS = 16;
const MAX_HELP_MS = 13_000;
/** That time is saved until this part of it suffices for the snapshot. Writes then get only a small share. */
const SNAPSHOT_PART = 2 / 3;
const BRIEF_SHARE = 0.05;
/** Help ends when nothing has reached the follower for this long. */
const MAX_IDLE_MS = 5_000;
/** A follower may be helped anew after it has kept up for this long. */
const FORGET_MS = 60_000;
const UNLIMITED = Number.POSITIVE_INFINITY;

export interface PaceFacts {
  readonly elapsedMs: number;
  /** Empty unless this node leads. */
  readonly peers: readonly PeerFacts[];
  readonly commit: number;
  readonly logBytesAfter: (index: number) => number;
  /** The bytes of snapshots that peers have taken since the last update, and those that they still lack. */
  readonly sentBytes: number;
  readonly unsentBytes: number;
  readonly spareBytes: number;
}

/** A follower, from when it needs a snapshot. */
class Rescue {
  match = 0;
  isCaughtUp = false;
  caughtUpMs = 0;
  /** Whether it had no complete copy while it waited for the snapshot. */
  lackedData = false;
  needsHelp = false;
  helpedMs = 0;
  idleMs = 0;
  /** The rate at which bytes reach it. */
  bytesPerMs = 0;
}

export class SnapshotPace {
  readonly #rescues = new Map<NodeId, Rescue>();
  #lastCommit = 0;

  /** Returns the bytes that may be written per millisecond until the next update, or Infinity. */
  update(facts: PaceFacts): number {
    for (const [id, { caughtUpMs }] of this.#rescues)
      if (caughtUpMs >= FORGET_MS || !facts.peers.some((peer) => peer.id === id)) this.#rescues.delete(id);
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
    if (needsSnapshot && known?.isCaughtUp !== false)
      this.#rescues.set(id, Object.assign(new Rescue(), { helpedMs: known?.helpedMs ?? 0 }));
    const rescue = this.#rescues.get(id);
    if (rescue === undefined) return UNLIMITED;

    const keepsUp = !needsSnapshot && match >= this.#lastCommit;
    rescue.caughtUpMs = keepsUp ? rescue.caughtUpMs + elapsedMs : 0;
    rescue.isCaughtUp ||= keepsUp;
    if (needsSnapshot && data !== undefined) rescue.lackedData = lacksData;
    const takenBytes = needsSnapshot ? facts.sentBytes : logBytesAfter(rescue.match) - logBytesAfter(match);
    rescue.match = match;
    rescue.idleMs += elapsedMs;
    if (takenBytes > 0) {
      const bytesPerMs = takenBytes / Math.min(rescue.idleMs, MAX_IDLE_MS);
      rescue.bytesPerMs = (bytesPerMs + (rescue.bytesPerMs || bytesPerMs)) / 2;
      rescue.idleMs = 0;
    }
    if (rescue.isCaughtUp || rescue.bytesPerMs === 0 || rescue.idleMs > MAX_IDLE_MS) return UNLIMITED;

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

/**
 * The leader's replication progress and flow control for one follower.
 *
 * States:
 * - Probe: the match point is unknown. The leader sends one append, then waits for an append or heartbeat
 *   response.
 * - Replicate: the logs match up to `match`. Appends are pipelined, so `next` runs ahead of the responses.
 * - Snapshot: the follower needs compacted entries. The leader sends snapshot chunks, one at a time.
 *
 * Invariants:
 * - match < next.
 * - In the replicate state, unacknowledged entries total at most `maxInflightBytes`, or one message.
 */
import type { NodeId, SnapshotMeta } from '../types.ts';
import { ChunkFlow } from './chunk_flow.ts';

export const PROBE = 0;
export const REPLICATE = 1;
export const SNAPSHOT = 2;
type ProgressState = typeof PROBE | typeof REPLICATE | typeof SNAPSHOT;
/** Whether a member that has reached `index` is close enough to `lastIndex` not to delay the cluster. */
export const isCaughtUp = (index: number, lastIndex: number): boolean => lastIndex - index <= 1_024;

export const PROGRESS_STATE_NAMES = ['probe', 'replicate', 'snapshot'] as const;

/** The last index and size of each unacknowledged append, oldest first. */
export class Inflight {
  sizeBytes = 0;
  readonly #lastIndexes: number[] = [];
  readonly #sizes: number[] = [];
  #head = 0;

  add(lastIndex: number, sizeBytes: number): void {
    this.#lastIndexes.push(lastIndex);
    this.#sizes.push(sizeBytes);
    this.sizeBytes += sizeBytes;
  }

  /** Releases the appends acknowledged up to `index`. */
  freeTo(index: number): void {
    while (this.#head < this.#lastIndexes.length && this.#lastIndexes[this.#head]! <= index) {
      this.sizeBytes -= this.#sizes[this.#head]!;
      this.#head++;
    }
    if (this.#head === this.#lastIndexes.length) this.clear();
    else if (this.#head >= 256) {
      this.#lastIndexes.splice(0, this.#head);
      this.#sizes.splice(0, this.#head);
      this.#head = 0;
    }
  }

  clear(): void {
    this.#lastIndexes.length = 0;
    this.#sizes.length = 0;
    this.#head = 0;
    this.sizeBytes = 0;
  }
}

export class Progress {
  readonly id: NodeId;
  state: ProgressState = PROBE;
  /** The last index known to be on the follower's disk and equal to the leader's. */
  match = 0;
  /** The next index to send. */
  next: number;
  /** True if the follower has responded since the last quorum check. */
  recentlyActive = true;
  heartbeatResponses = 0;
  readonly inflight = new Inflight();
  /**
   * A further limit on the bytes in flight. It is small after the follower has dropped entries, and grows by
   * what it acknowledges. A follower that keeps dropping them may need its link for a repair.
   */
  windowBytes = Number.POSITIVE_INFINITY;
  /** True while a probe append is in flight. */
  probeSent = false;
  /** The last commit index sent to the follower. */
  commitSent = 0;
  /** The newest read round that the follower has confirmed. */
  readRound = 0;
  /** True if the follower has responded since the last heartbeat was sent. */
  respondedSinceHeartbeat = false;
  /**
   * The value of `match` at the last heartbeat. If it is unchanged at the next one, an append may have been
   * lost.
   */
  matchAtHeartbeat = 0;
  /** Heartbeats in a row that the follower has not responded to. */
  silentHeartbeats = 0;
  snapshot: SnapshotMeta | undefined = undefined;
  chunks = new ChunkFlow();
  /** The ticks left for a removed member to learn of its removal. 0 for current members. */
  departingTicks = 0;

  constructor(id: NodeId, next: number) {
    this.id = id;
    this.next = next;
  }

  /** Enters the probe state, starting at index `next`. */
  becomeProbe(next: number): void {
    this.state = PROBE;
    this.next = Math.max(next, this.match + 1);
    this.probeSent = false;
    this.inflight.clear();
    this.snapshot = undefined;
  }

  becomeReplicate(): void {
    this.state = REPLICATE;
    this.next = this.match + 1;
    this.probeSent = false;
    this.inflight.clear();
    this.snapshot = undefined;
  }

  becomeSnapshot(): void {
    this.state = SNAPSHOT;
    // Otherwise each heartbeat would repeat the probe, and so start the transfer again.
    this.probeSent = false;
    this.inflight.clear();
    this.snapshot = undefined;
    this.chunks = new ChunkFlow();
  }

  /** Records that the follower acknowledged all entries up to `index`. Returns true if `match` advanced. */
  updateMatch(index: number): boolean {
    if (index >= this.next) this.next = index + 1;
    if (this.state === REPLICATE) {
      const { sizeBytes } = this.inflight;
      this.inflight.freeTo(index);
      this.windowBytes += sizeBytes - this.inflight.sizeBytes;
    }
    if (index <= this.match) return false;
    this.match = index;
    return true;
  }
}

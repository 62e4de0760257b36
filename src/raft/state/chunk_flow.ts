/**
 * Decides when the leader sends a follower the next chunk of a snapshot, and how large that is.
 *
 * A chunk that stays unanswered may be lost, or only slow, and a copy would make a slow link slower. So the
 * leader asks with an empty chunk instead. A link keeps the order of its messages: if the follower then still
 * needs the same offset, the chunk was lost.
 *
 * Invariants:
 * - Bytes are sent again only after the follower has asked for them again.
 * - A repeated answer sends nothing, so no duplicate causes another.
 * - Once the link has shown its rate, a chunk delays the heartbeats behind it by about half an election
 *   timeout at most.
 */
import type { RaftOptions } from '../types.ts';

type ChunkOptions = Pick<RaftOptions, 'electionTicks' | 'heartbeatTicks' | 'snapshotChunkBytes'>;

/** A quarter of a second at 0.5 Mbit/s. */
const FIRST_CHUNK_BYTES = 16 * 1024;
const MIN_CHUNK_BYTES = 4 * 1024;
/** One long round trip may be a pause, not the link. */
const MAX_SHRINK = 4;
/** The leader asks after twice the last round trip, but within these bounds. */
const MIN_WAIT_HEARTBEATS = 3;
const MAX_WAIT_HEARTBEATS = 96;

export class ChunkFlow {
  /** The offset that the follower needs next. */
  offset = 0;
  /** The size of the unanswered chunk at `offset`, or 0. */
  #unansweredBytes = 0;
  /** Whether an empty chunk has followed it. */
  #hasAsked = false;
  readonly #size = new ChunkSize();
  #ticks = 0;
  #sentAtTick = 0;
  #dueAtTick = 0;
  #lastTripTicks = 0;

  /** The most bytes that the next chunk may have. */
  allowedBytes({ snapshotChunkBytes }: ChunkOptions): number {
    return this.#unansweredBytes > 0 ? 0 : Math.min(this.#size.bytes, snapshotChunkBytes);
  }

  /** Counts a tick. Returns true if the wait is over. */
  tick(): boolean {
    return ++this.#ticks >= this.#dueAtTick;
  }

  startWait({ heartbeatTicks }: ChunkOptions): void {
    const ticks = Math.max(2 * this.#lastTripTicks, MIN_WAIT_HEARTBEATS * heartbeatTicks);
    this.#dueAtTick = this.#ticks + Math.min(ticks, MAX_WAIT_HEARTBEATS * heartbeatTicks);
  }

  endWait(): void {
    this.#dueAtTick = 0;
  }

  /** Continues at `offset`, whatever is in flight. */
  moveTo(offset: number): void {
    this.offset = offset;
    this.#unansweredBytes = 0;
  }

  onSent(sizeBytes: number): void {
    this.#hasAsked = sizeBytes === 0;
    if (this.#hasAsked) return;
    this.#unansweredBytes = sizeBytes;
    this.#sentAtTick = this.#ticks;
  }

  /** Returns false for a repetition of the answer that the chunk in flight was sent for. */
  onAnswer(nextOffset: number, options: ChunkOptions): boolean {
    if (this.#unansweredBytes > 0) {
      if (nextOffset === this.offset && !this.#hasAsked) return false;
      if (nextOffset > this.offset) {
        this.#lastTripTicks = this.#ticks - this.#sentAtTick;
        this.#size.learn(this.#unansweredBytes, this.#lastTripTicks, options.electionTicks / 2);
      }
    }
    this.moveTo(nextOffset);
    return true;
  }
}

/** Fits the size of chunks to a link. Times may have any unit. */
export class ChunkSize {
  bytes = FIRST_CHUNK_BYTES;
  /** The part of a round trip that a smaller chunk would not save. */
  #shortestTrip = Number.POSITIVE_INFINITY;

  /** @param target How long a chunk may occupy the link. */
  learn(sentBytes: number, trip: number, target: number): void {
    this.#shortestTrip = Math.min(this.#shortestTrip, trip);
    const load = (trip - this.#shortestTrip) / target;
    if (load > 1) this.bytes = Math.max(MIN_CHUNK_BYTES, Math.floor(this.bytes / Math.min(load, MAX_SHRINK)));
    else if (load <= 0.5 && sentBytes >= this.bytes) this.bytes *= 2;
  }
}

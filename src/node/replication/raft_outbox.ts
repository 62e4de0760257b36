/**
 * Sends Raft messages. After a large batch it delays the commit notice, which the next append is likely to
 * carry: a follower then applies one batch while its disk syncs the next.
 *
 * Invariants: to Raft this is a network that delays or loses an empty append. Messages to a peer keep their
 * order. A peer that forwards calls gets its notices at once, because its callers wait for them.
 */
import type { Clock, TimerHandle, Timers } from '../../foundation/ports.ts';
import type { Message, NodeId, Ready } from '../../raft/types.ts';

const LARGE_COMMIT_BYTES = 64 * 1024;
const LARGE_COMMIT_DELAY_MS = 5;
/** How long after its last request a peer counts as forwarding. */
const FORWARDING_MS = 1_000;

export class RaftOutbox {
  readonly #transmit: (message: Message) => void;
  readonly #clock: Clock;
  readonly #timers: Timers;
  readonly #delayed = new Map<NodeId, { readonly notice: Message; readonly timer: TimerHandle }>();
  readonly #lastRequestMs = new Map<NodeId, number>();

  constructor(transmit: (message: Message) => void, clock: Clock, timers: Timers) {
    this.#transmit = transmit;
    this.#clock = clock;
    this.#timers = timers;
  }

  sendReady({ messages, committed }: Pick<Ready, 'messages' | 'committed'>): void {
    let committedBytes = 0;
    for (const entry of committed) committedBytes += entry.data.length;
    const delays = committedBytes >= LARGE_COMMIT_BYTES;
    for (const message of messages) {
      if (delays && this.#mayDelay(message)) this.#delay(message);
      else this.send(message);
    }
  }

  send(message: Message): void {
    const notice = this.#takeDelayed(message.to);
    if (notice !== undefined && message.type !== 'appendRequest') this.#transmit(notice);
    this.#transmit(message);
  }

  /** Records that a peer has sent a request, such as a forwarded write. */
  noteRequest(from: NodeId): void {
    this.#lastRequestMs.set(from, this.#clock.monotonicMs());
  }

  #mayDelay(message: Message): boolean {
    if (message.type !== 'appendRequest' || message.entries.length > 0) return false;
    const lastRequestMs = this.#lastRequestMs.get(message.to) ?? Number.NEGATIVE_INFINITY;
    return this.#clock.monotonicMs() - lastRequestMs >= FORWARDING_MS;
  }

  /** A newer notice replaces an older one and keeps its timer. */
  #delay(notice: Message): void {
    const timer =
      this.#delayed.get(notice.to)?.timer ??
      this.#timers.after(LARGE_COMMIT_DELAY_MS, () => {
        const newest = this.#takeDelayed(notice.to);
        if (newest !== undefined) this.#transmit(newest);
      });
    this.#delayed.set(notice.to, { notice, timer });
  }

  #takeDelayed(peer: NodeId): Message | undefined {
    const delayed = this.#delayed.get(peer);
    if (delayed === undefined) return undefined;
    this.#delayed.delete(peer);
    delayed.timer.cancel();
    return delayed.notice;
  }

  /** Drops the delayed notices. */
  close(): void {
    for (const peer of this.#delayed.keys()) this.#takeDelayed(peer);
  }
}

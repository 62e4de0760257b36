/**
 * Distributes the store time (store_clock.ts) between nodes. The leader broadcasts it several times a second.
 * Any node that knows the time also sends it to a newly connected peer, which may have just started and could
 * win an election before it hears from a leader.
 */
import type { Transport } from '../../../transports/transport.ts';
import type { NodeId, RaftCore } from '../../raft/types.ts';
import { decodeStoreTime, encodeStoreTime } from '../../wire/peer_codec.ts';
import type { StoreClock } from './store_clock.ts';

export class ClockSync {
  readonly #raft: RaftCore;
  readonly #transport: Transport;
  readonly #clock: StoreClock;

  constructor(raft: RaftCore, transport: Transport, clock: StoreClock) {
    this.#raft = raft;
    this.#transport = transport;
    this.#clock = clock;
  }

  /**
   * Sends the store time to all peers. Called several times a second, and right after winning an election, so
   * that followers learn the leader's time before its first entry.
   * REQUIRES: this node is the leader.
   */
  broadcast(): void {
    const raft = this.#raft;
    this.#clock.adjust();
    const frame = encodeStoreTime({ term: raft.term, timeMs: this.#clock.nowMs() });
    for (const { id } of raft.status().configuration.members)
      if (id !== raft.id) this.#transport.send(id, [frame]);
  }

  /** Sends the store time, if known, to a newly connected peer. */
  sendTo(to: NodeId): void {
    if (!this.#clock.known) return;
    const term = this.#raft.role === 'leader' ? this.#raft.term : 0;
    this.#transport.send(to, [encodeStoreTime({ term, timeMs: this.#clock.estimateMs() })]);
  }

  /** @throws KvError PROTOCOL */
  onTimeFrame(from: NodeId, payload: Uint8Array): void {
    const { term, timeMs } = decodeStoreTime(payload);
    const raft = this.#raft;
    if (raft.role === 'leader') return;
    if (term === 0) this.#clock.hint(timeMs);
    else if (term === raft.term && from === raft.leader) this.#clock.onLeaderTime(timeMs, term);
  }
}

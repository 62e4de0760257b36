/**
 * Handles the frames that arrive from peers. Raft messages, RPCs and the store time share one connection, and
 * a frame's first byte says which it carries. For example, `FRAME_RAFT` goes to the ready loop and
 * `FRAME_REQUEST` to peers/peer_rpc.ts.
 *
 * When a connection opens, the node also introduces itself: it sends its own address and the store time.
 */

import type { Transport } from '../../transports/transport.ts';
import { KvError } from '../foundation/errors.ts';
import { BoundedWarnings } from '../foundation/observability/logger.ts';
import { isPeerAddress } from '../foundation/streams/address.ts';
import { wasRemoved } from '../raft/configuration.ts';
import type { NodeId, RaftCore } from '../raft/types.ts';
import {
  decodeIntroduction,
  decodeStoreTime,
  encodeIntroduction,
  encodeStoreTime,
  FRAME_INTRODUCTION,
  FRAME_RAFT,
  FRAME_REQUEST,
  FRAME_RESPONSE,
  FRAME_TIME,
} from '../wire/peer_codec.ts';
import type { PeerRpc } from './peers/peer_rpc.ts';
import type { Uses } from './replication/replicator.ts';
import type { StoreClock } from './replication/store_clock.ts';

type Host = Uses<'applier' | 'readyLoop' | 'tracer' | 'transport'>;

interface PeerFramesOptions {
  readonly rpc: PeerRpc;
  readonly time: ClockSync;
}

export class PeerFrames {
  readonly #replicator: Host;
  readonly #options: PeerFramesOptions;
  readonly #warnings: BoundedWarnings;

  constructor(replicator: Host, options: PeerFramesOptions) {
    this.#replicator = replicator;
    this.#options = options;
    this.#warnings = new BoundedWarnings(replicator.logger, replicator.clock);
  }

  /** Dispatches one frame. An invalid frame is logged and dropped. */
  onFrame(from: number, payload: Uint8Array): void {
    const { readyLoop } = this.#replicator;
    const { rpc, time } = this.#options;
    try {
      switch (payload[0]) {
        case FRAME_RAFT:
          return readyLoop.onMessage(from, payload.subarray(1));
        case FRAME_REQUEST:
          readyLoop.outbox.noteRequest(from);
          return rpc.onRequest(from, payload);
        case FRAME_RESPONSE:
          return rpc.onResponse(from, payload);
        case FRAME_TIME:
          return time.onTimeFrame(from, payload);
        case FRAME_INTRODUCTION:
          return this.#onIntroduction(from, decodeIntroduction(payload));
        default:
          throw new KvError('PROTOCOL', `unknown peer frame type ${payload[0]}`);
      }
    } catch (error) {
      if (!(error instanceof KvError)) throw error;
      this.#warnings.warn('dropped a frame from a peer', { peer: from, error });
    }
  }

  /** Sends this node's address and the store time to a peer. */
  introduce(to: number): void {
    const { transport, readyLoop } = this.#replicator;
    const { time } = this.#options;
    this.#probeTracing(to);
    const address = readyLoop.ownAddress;
    if (address !== undefined) transport.send(to, [encodeIntroduction(address)]);
    time.sendTo(to);
  }

  #onIntroduction(from: number, address: string): void {
    if (!isPeerAddress(address))
      throw new KvError('PROTOCOL', 'invalid peer address in an introduction frame');
    this.#probeTracing(from);
    if (!this.wasRemoved(from)) this.#replicator.readyLoop.onIntroduction(from, address);
  }

  /**
   * Asks whether the peer supports tracing. The request travels on the outbound connection and the response
   * on the inbound one. Either may open last, so this is called when each of them opens.
   */
  #probeTracing(peer: number): void {
    const { tracer } = this.#replicator;
    const { rpc } = this.#options;
    if (tracer !== undefined && !rpc.isTracing(peer)) rpc.probeTracing(peer);
  }

  wasRemoved(peer: number): boolean {
    return wasRemoved(this.#replicator.applier.appliedConfiguration, peer);
  }
}

/**
 * Distributes the store time (store_clock.ts) between nodes. The leader broadcasts it several times a second.
 * Any node that knows the time also sends it to a newly connected peer, which may have just started and could
 * win an election before it hears from a leader.
 */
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

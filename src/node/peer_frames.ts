/** Dispatches incoming peer frames by type, and exchanges introductions (a node's address) with peers. */
import type { Transport } from '../../transports/transport.ts';
import { isPeerAddress } from '../foundation/address.ts';
import { KvError } from '../foundation/errors.ts';
import { BoundedWarnings } from '../foundation/observability/bounded_warnings.ts';
import type { Logger } from '../foundation/observability/logger.ts';
import type { Tracer } from '../foundation/observability/tracing/tracer.ts';
import type { Ports } from '../foundation/ports.ts';
import { wasRemoved } from '../raft/configuration.ts';
import {
  decodeIntroduction,
  encodeIntroduction,
  FRAME_INTRODUCTION,
  FRAME_RAFT,
  FRAME_REQUEST,
  FRAME_RESPONSE,
  FRAME_TIME,
} from '../wire/peer_codec.ts';
import type { PeerRpc } from './peers/peer_rpc.ts';
import type { Applier } from './replication/applier.ts';
import type { ClockSync } from './replication/clock_sync.ts';
import type { ReadyLoop } from './replication/ready_loop.ts';

export interface PeerFramesOptions {
  readonly transport: Transport;
  readonly readyLoop: ReadyLoop;
  readonly applier: Applier;
  readonly rpc: PeerRpc;
  readonly time: ClockSync;
  readonly tracer: Tracer | undefined;
  readonly logger: Logger;
  readonly ports: Ports;
}

export class PeerFrames {
  readonly #options: PeerFramesOptions;
  readonly #warnings: BoundedWarnings;

  constructor(options: PeerFramesOptions) {
    this.#options = options;
    this.#warnings = new BoundedWarnings(options.logger, options.ports.clock);
  }

  /** Dispatches one frame. An invalid frame is logged and dropped. */
  onFrame(from: number, payload: Uint8Array): void {
    const { readyLoop, rpc, time } = this.#options;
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
          throw new KvError('PROTOCOL', `unknown kind of frame ${payload[0]}`);
      }
    } catch (error) {
      if (!(error instanceof KvError)) throw error;
      this.#warnings.warn('dropped a frame from a peer', { peer: from, error });
    }
  }

  /** Sends this node's address and the store time to a peer. */
  introduce(to: number): void {
    const { transport, readyLoop, time } = this.#options;
    this.#probeTracing(to);
    const address = readyLoop.ownAddress;
    if (address !== undefined) transport.send(to, [encodeIntroduction(address)]);
    time.sendTo(to);
  }

  #onIntroduction(from: number, address: string): void {
    if (!isPeerAddress(address)) throw new KvError('PROTOCOL', 'an introduction without an address');
    this.#probeTracing(from);
    if (!this.wasRemoved(from)) this.#options.readyLoop.onIntroduction(from, address);
  }

  /** Called when either the outbound or the inbound connection opens, because the round trip needs both. */
  #probeTracing(peer: number): void {
    const { rpc, tracer } = this.#options;
    if (tracer !== undefined && !rpc.isTracing(peer)) rpc.probeTracing(peer);
  }

  wasRemoved(peer: number): boolean {
    return wasRemoved(this.#options.applier.appliedConfiguration, peer);
  }
}

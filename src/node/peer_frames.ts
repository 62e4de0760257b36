/**
 * What peers send to this node, told apart and handed to whom it is for; and how nodes introduce themselves to each other.
 */
import type { Transport } from '../../transports/transport.ts';
import { KvError } from '../errors.ts';
import { isPeerAddress } from '../foundation/address.ts';
import { BoundedWarnings } from '../observability/bounded_warnings.ts';
import type { Logger } from '../observability/logger.ts';
import type { Tracer } from '../observability/tracing/tracer.ts';
import type { Ports } from '../ports.ts';
import {
  decodeIntroduction,
  encodeIntroduction,
  FRAME_ANSWER,
  FRAME_INTRODUCTION,
  FRAME_RAFT,
  FRAME_REQUEST,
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

  /** What no node of this cluster sends is told to the log, and dropped. */
  received(from: number, payload: Uint8Array): void {
    const { readyLoop, rpc, time } = this.#options;
    try {
      switch (payload[0]) {
        case FRAME_RAFT:
          return readyLoop.onMessage(from, payload.subarray(1));
        case FRAME_REQUEST:
          readyLoop.outbox.noteRequest(from);
          return rpc.onRequest(from, payload);
        case FRAME_ANSWER:
          return rpc.onAnswer(from, payload);
        case FRAME_TIME:
          return time.told(from, payload);
        case FRAME_INTRODUCTION:
          return this.#introduced(from, decodeIntroduction(payload));
        default:
          throw new KvError('PROTOCOL', `unknown kind of frame ${payload[0]}`);
      }
    } catch (error) {
      if (!(error instanceof KvError)) throw error;
      this.#warnings.warn('dropped a frame from a peer', { peer: from, error });
    }
  }

  /** Tells a peer where this node is, and the time. */
  introduce(to: number): void {
    const { transport, readyLoop, time } = this.#options;
    this.#askWhetherTracing(to);
    const address = readyLoop.ownAddress;
    if (address !== undefined) transport.send(to, [encodeIntroduction(address)]);
    time.tell(to);
  }

  #introduced(from: number, address: string): void {
    if (!isPeerAddress(address)) throw new KvError('PROTOCOL', 'an introduction without an address');
    this.#askWhetherTracing(from);
    if (!this.wasRemoved(from)) this.#options.readyLoop.introduced(from, address);
  }

  /** At the beginning of either connection, there and back: the answer needs both. */
  #askWhetherTracing(peer: number): void {
    const { rpc, tracer } = this.#options;
    if (tracer !== undefined && !rpc.isTracing(peer)) rpc.askWhetherTracing(peer);
  }

  /** Ids are never used again: one that was given and belongs to nobody is a removed member's. */
  wasRemoved(peer: number): boolean {
    const { members, lastId } = this.#options.applier.appliedConfiguration;
    return peer <= lastId && !members.some((member) => member.id === peer);
  }
}

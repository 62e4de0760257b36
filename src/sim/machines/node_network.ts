/** The interface of the network between simulated nodes. peer_network.ts implements it by direct links. */
import type { Transport } from '../../../transports/transport.ts';
import type { Identity } from '../../node/directory/identity.ts';
import type { NodeId } from '../../raft/types.ts';
import { FRAME_RAFT } from '../../wire/peer_codec.ts';
import type { SimProcess } from '../core/sim_process.ts';

/** The faults injected into one direction of a link. */
export interface LinkFault {
  /** Every frame is lost. */
  readonly blocked?: boolean | undefined;
  /** Frames wait until the fault is lifted. */
  readonly held?: boolean | undefined;
  /** Fraction of frames that are dropped. */
  readonly dropRate?: number | undefined;
  /** Fraction of Raft frames that are delivered twice. */
  readonly duplicateRate?: number | undefined;
  /** Fraction of Raft frames that may arrive out of order. */
  readonly reorderRate?: number | undefined;
  readonly delayMs?: readonly [number, number] | undefined;
  /** The link's bandwidth. Frames queue behind each other. Default: no limit. */
  readonly bytesPerSecond?: number | undefined;
}

export const HEALTHY: LinkFault = {};

/** The transport of one node incarnation. */
export interface NodeTransport extends Transport {
  /**
   * Called when the process ends. `powerLost` means that the machine lost power, so peers are not notified.
   */
  end(powerLost: boolean): void;
}

export interface FrameObserver {
  /** Called when a node sends a frame. The frame may still be lost. */
  sent(from: NodeId, payload: Uint8Array): void;
  /** Called when a frame arrives, before the node processes it. */
  delivered(to: NodeId, from: NodeId, payload: Uint8Array): void;
  /** Called when part of a large frame has arrived. */
  receiving(to: NodeId, from: NodeId): void;
  /** Called when a node receives a frame that was never sent, is a duplicate, or is out of order. */
  unexpected(to: NodeId, from: NodeId, payload: Uint8Array): void;
}

export interface NodeNetwork {
  /** Observes every frame between nodes. */
  observer: FrameObserver | undefined;
  /** Returns a machine's peer address. */
  addressOf(host: string): string;
  transport(identity: Identity, address: string, process: SimProcess): NodeTransport;
  /** Replaces the fault on the link from one node to another. */
  setLink(from: NodeId, to: NodeId, fault: LinkFault): void;
  fault(from: NodeId, to: NodeId): LinkFault;
  /** Clears all faults. */
  heal(): void;
}

/** Returns the frame's kind as it appears in traces. */
export function kindOfFrame(payload: Uint8Array): string {
  return payload[0] === FRAME_RAFT ? 'raft' : 'rpc';
}

/** The map key of a directed link. */
export const linkKey = (from: number | string, to: number | string): string => `${from}>${to}`;

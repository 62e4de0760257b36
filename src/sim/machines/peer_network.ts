/**
 * The network between simulated nodes. Links add latency and can drop, hold, duplicate and reorder frames.
 *
 * Invariants:
 * - Delivery is an event of the receiving process, so the links of a paused process fill up.
 * - A link delivers in order and at most once, as the transport port requires. Faults may duplicate or
 *   reorder only Raft frames, which Raft must tolerate.
 * - Each link queues a bounded number of bytes. Payloads are copied, so nodes share no memory.
 * - If a link stays blocked past the idle timeout, both ends disconnect. They reconnect after it heals.
 */

import { crc32 } from 'node:zlib';
import { joinParts, type TransportEvents, type TransportStats } from '../../../transports/transport.ts';
import { KvError } from '../../foundation/errors.ts';
import type { Identity } from '../../node/directory/identity.ts';
import type { NodeId } from '../../raft/types.ts';
import { FRAME_RAFT } from '../../wire/peer_codec.ts';
import type { Scheduler } from '../core/scheduler.ts';
import type { SeededRandom } from '../core/seeded_random.ts';
import type { SimProcess } from '../core/sim_process.ts';
import type { Trace } from '../core/trace.ts';
import { describeFrame } from '../timeline/frame_text.ts';
import { linkKey } from './link_key.ts';
import {
  type FrameObserver,
  HEALTHY,
  kindOfFrame,
  type LinkFault,
  type NodeNetwork,
  type NodeTransport,
} from './node_network.ts';

const DEFAULT_DELAY_MS: readonly [number, number] = [0.1, 0.6];
const MIB = 1024 * 1024;
const MAX_FRAME_BYTES = 64 * MIB;
export const MAX_QUEUED_BYTES = 64 * MIB;
/** A node closes a connection after its peer has been silent for this long. */
const IDLE_TIMEOUT_MS: readonly [number, number] = [1_500, 3_000];
const RECONNECT_MS: readonly [number, number] = [20, 300];
/** Extra delay of a reordered or duplicated frame. */
const REORDER_DELAY_MS: readonly [number, number] = [0, 20];

/** One direction between two nodes. */
interface Link {
  readonly from: NodeId;
  readonly to: NodeId;
  fault: LinkFault;
  queuedBytes: number;
  /** Incremented whenever the frames in flight are discarded. */
  epoch: number;
  /** Arrival time of the last in-order frame. */
  lastArrivalMs: number;
  /** Deliveries that are deferred until `held` is cleared. */
  waiting: (() => void)[];
  /** Counts changes of `blocked`, so that a stale idle timeout can be ignored. */
  cuts: number;
}

export interface LinkSizes {
  readonly from: NodeId;
  readonly to: NodeId;
  readonly queuedBytes: number;
}

export class PeerNetwork implements NodeNetwork {
  readonly scheduler: Scheduler;
  readonly trace: Trace;
  observer: FrameObserver | undefined;
  readonly #random: SeededRandom;
  readonly #links = new Map<string, Link>();
  readonly #endpoints = new Map<NodeId, PeerEndpoint>();
  #frames = 0;

  constructor(scheduler: Scheduler, trace: Trace, random: SeededRandom) {
    this.scheduler = scheduler;
    this.trace = trace;
    this.#random = random;
  }

  /** Creates the network endpoint of one node incarnation. */
  transport({ nodeId }: Identity, address: string, process: SimProcess): NodeTransport {
    return new PeerEndpoint(this, nodeId, address, process);
  }

  /** Replaces the fault on the link from one node to another. */
  setLink(from: NodeId, to: NodeId, fault: LinkFault): void {
    const link = this.#link(from, to);
    const wasBlocked = link.fault.blocked === true;
    link.fault = fault;
    const isBlocked = fault.blocked === true;
    if (isBlocked !== wasBlocked) {
      link.cuts++;
      if (isBlocked) this.#startIdleTimeout(link);
      else this.#reconnect(from, to);
    }
    if (fault.held !== true) {
      const waiting = link.waiting;
      link.waiting = [];
      for (const resume of waiting) resume();
    }
  }

  fault(from: NodeId, to: NodeId): LinkFault {
    return this.#links.get(linkKey(from, to))?.fault ?? HEALTHY;
  }

  /** Clears all faults. */
  heal(): void {
    for (const link of this.#links.values()) this.setLink(link.from, link.to, HEALTHY);
  }

  /** Returns the number of bytes queued on each link. */
  queues(): LinkSizes[] {
    return [...this.#links.values()].map(({ from, to, queuedBytes }) => ({ from, to, queuedBytes }));
  }

  /** @internal */
  endpointOf(id: NodeId, address: string): PeerEndpoint | undefined {
    const end = this.#endpoints.get(id);
    return end?.address === address ? end : undefined;
  }

  /** @internal Makes a node reachable and schedules connections with its peers. */
  register(end: PeerEndpoint): void {
    const other = this.#endpoints.get(end.id);
    if (other !== undefined)
      throw new KvError('UNAVAILABLE', `another node is reachable at ${other.address}`);
    this.#endpoints.set(end.id, end);
    for (const peer of this.#endpoints.values()) {
      if (peer === end) continue;
      this.#reconnect(end.id, peer.id);
    }
  }

  /** @internal Removes an endpoint. Peers notice a process exit promptly, and power loss after a timeout. */
  unregister(end: PeerEndpoint, powerLost: boolean): void {
    if (this.#endpoints.get(end.id) !== end) return;
    this.#endpoints.delete(end.id);
    for (const peer of this.#endpoints.values()) {
      const [from, to] = powerLost ? IDLE_TIMEOUT_MS : DEFAULT_DELAY_MS;
      this.scheduler.after(this.#random.between(from, to), () => peer.onPeerClosed(end), peer.process);
    }
  }

  /** @internal Schedules a reconnect in both directions. */
  #reconnect(a: NodeId, b: NodeId): void {
    for (const [from, to] of [
      [a, b],
      [b, a],
    ] as const) {
      const end = this.#endpoints.get(from);
      if (end === undefined) continue;
      this.reconnectLater(end, to);
    }
  }

  /** @internal */
  reconnectLater(end: PeerEndpoint, to: NodeId): void {
    const delayMs = this.#random.between(RECONNECT_MS[0], RECONNECT_MS[1]);
    this.scheduler.after(delayMs, () => end.connect(to), end.process);
  }

  /** @internal A node closes its connection to a peer. */
  hangUp(end: PeerEndpoint, id: NodeId): void {
    const peer = this.#endpoints.get(id);
    if (peer === undefined || !this.canConnect(end.id, id)) return;
    this.scheduler.after(
      this.#random.between(...DEFAULT_DELAY_MS),
      () => peer.onPeerClosed(end),
      peer.process,
    );
  }

  #startIdleTimeout(link: Link): void {
    const { cuts } = link;
    for (const [from, to] of [
      [link.from, link.to],
      [link.to, link.from],
    ] as const) {
      const end = this.#endpoints.get(from);
      if (end === undefined) continue;
      const delayMs = this.#random.between(IDLE_TIMEOUT_MS[0], IDLE_TIMEOUT_MS[1]);
      const onTimeout = (): void => {
        if (link.cuts === cuts) end.disconnect(to, 'nothing was heard from it');
      };
      this.scheduler.after(delayMs, onTimeout, end.process);
    }
  }

  /** @internal Returns true if neither direction is blocked, as a handshake requires. */
  canConnect(a: NodeId, b: NodeId): boolean {
    return this.fault(a, b).blocked !== true && this.fault(b, a).blocked !== true;
  }

  /** @internal */
  queuedBytes(from: NodeId, to: NodeId): number {
    return this.#links.get(linkKey(from, to))?.queuedBytes ?? 0;
  }

  /** @internal Sends a frame. Returns false if a fault drops it immediately. */
  transmit(sender: PeerEndpoint, target: PeerEndpoint, payload: Uint8Array): boolean {
    const link = this.#link(sender.id, target.id);
    const { fault } = link;
    const id = ++this.#frames;
    this.observer?.sent(sender.id, payload);
    const sum = crc32(payload);
    const text = this.trace.recording ? describeFrame(payload) : undefined;
    this.trace.add('send', sender.process.lane, kindOfFrame(payload), sum, target.process.lane, id, text);
    if (fault.blocked === true || (fault.dropRate !== undefined && this.#random.chance(fault.dropRate))) {
      this.trace.add('drop', sender.process.lane, 'lost', 0, target.process.lane, id);
      return false;
    }
    this.#scheduleDelivery(link, target, payload, id);
    const isRaft = payload[0] === FRAME_RAFT;
    if (isRaft && fault.duplicateRate !== undefined && this.#random.chance(fault.duplicateRate)) {
      this.#scheduleDelivery(
        link,
        target,
        new Uint8Array(payload),
        id,
        this.#random.between(...REORDER_DELAY_MS),
      );
    }
    return true;
  }

  #scheduleDelivery(link: Link, target: PeerEndpoint, payload: Uint8Array, id: number, extraMs = 0): void {
    const { fault } = link;
    const [fromMs, toMs] = fault.delayMs ?? DEFAULT_DELAY_MS;
    let arrivalMs = this.scheduler.nowMs + this.#random.between(fromMs, toMs) + extraMs;
    const isRaft = payload[0] === FRAME_RAFT;
    const reordered =
      extraMs > 0 || (isRaft && fault.reorderRate !== undefined && this.#random.chance(fault.reorderRate));
    if (reordered) arrivalMs += this.#random.between(...REORDER_DELAY_MS);
    else {
      if (arrivalMs < link.lastArrivalMs) arrivalMs = link.lastArrivalMs;
      link.lastArrivalMs = arrivalMs;
    }
    link.queuedBytes += payload.length;
    const { epoch } = link;
    const arrive = (): void => {
      if (link.fault.held === true) {
        link.waiting.push(() => void this.scheduler.after(0, arrive, target.process));
        return;
      }
      if (link.epoch === epoch) link.queuedBytes -= payload.length;
      const lane = `node-${link.from}`;
      if (link.fault.blocked === true) this.trace.add('drop', lane, 'lost', 0, target.process.lane, id);
      else {
        this.trace.add('deliver', target.process.lane, kindOfFrame(payload), payload.length, lane, id);
        target.deliver(link.from, payload);
      }
    };
    this.scheduler.at(arrivalMs, arrive, target.process);
  }

  /** @internal Discards the frames in flight to a node whose process has ended. */
  dropFramesTo(id: NodeId): void {
    for (const link of this.#links.values()) {
      if (link.to !== id) continue;
      link.queuedBytes = 0;
      link.epoch++;
      link.waiting = [];
    }
  }

  #link(from: NodeId, to: NodeId): Link {
    const key = linkKey(from, to);
    let link = this.#links.get(key);
    if (link === undefined) {
      link = { from, to, fault: HEALTHY, queuedBytes: 0, epoch: 0, lastArrivalMs: 0, waiting: [], cuts: 0 };
      this.#links.set(key, link);
    }
    return link;
  }
}

/** The network endpoint of one node incarnation. */
class PeerEndpoint implements NodeTransport {
  readonly id: NodeId;
  readonly address: string;
  readonly process: SimProcess;
  readonly #network: PeerNetwork;
  readonly #peers = new Map<NodeId, string>();
  /** The endpoints of the currently connected peers. */
  readonly #connected = new Map<NodeId, PeerEndpoint>();
  #events: TransportEvents | undefined;
  #closed = false;
  #framesSent = 0;
  #framesReceived = 0;
  #framesDropped = 0;
  #bytesSent = 0;
  #bytesReceived = 0;

  constructor(network: PeerNetwork, id: NodeId, address: string, process: SimProcess) {
    this.#network = network;
    this.id = id;
    this.address = address;
    this.process = process;
  }

  async start(events: TransportEvents): Promise<string> {
    if (this.#closed) throw new KvError('CLOSED', 'the transport is closed');
    this.#network.register(this);
    this.#events = events;
    return this.address;
  }

  setPeer(id: NodeId, address: string): void {
    if (this.#closed || id === this.id || this.#peers.get(id) === address) return;
    this.disconnect(id, 'its address changed');
    this.#peers.set(id, address);
    this.process.after(0, () => this.connect(id));
  }

  removePeer(id: NodeId): void {
    this.#peers.delete(id);
    this.disconnect(id, 'it was removed');
    this.#network.hangUp(this, id);
  }

  send(to: NodeId, parts: readonly Uint8Array[]): boolean {
    const target = this.#connected.get(to);
    let length = 0;
    for (const part of parts) length += part.length;
    const queued = this.#network.queuedBytes(this.id, to);
    const full = queued > 0 && queued + length > MAX_QUEUED_BYTES;
    if (this.#closed || target === undefined || full || length > MAX_FRAME_BYTES) {
      this.#framesDropped++;
      return false;
    }
    const payload = joinParts(parts, length);
    if (this.#network.transmit(this, target, payload)) {
      this.#framesSent++;
      this.#bytesSent += length;
    } else this.#framesDropped++;
    return true;
  }

  flush(): void {
    // Nothing to flush, because `send` does not buffer.
  }

  stats(): TransportStats {
    let queuedBytes = 0;
    for (const id of this.#peers.keys()) queuedBytes += this.#network.queuedBytes(this.id, id);
    return {
      framesSent: this.#framesSent,
      framesReceived: this.#framesReceived,
      framesDropped: this.#framesDropped,
      bytesSent: this.#bytesSent,
      bytesReceived: this.#bytesReceived,
      queuedBytes,
    };
  }

  async close(): Promise<void> {
    this.end(false);
  }

  end(powerLost: boolean): void {
    if (this.#closed) return;
    this.#closed = true;
    this.#connected.clear();
    this.#network.unregister(this, powerLost);
    this.#network.dropFramesTo(this.id);
  }

  /** @internal */
  deliver(from: NodeId, payload: Uint8Array): void {
    if (this.#closed) return;
    this.#framesReceived++;
    this.#bytesReceived += payload.length;
    this.#network.observer?.delivered(this.id, from, payload);
    this.#events?.frame({ from, payload });
  }

  /** @internal Returns true if this node rejects the peer's handshake because the peer was removed. */
  refuses(peer: NodeId): boolean {
    return this.#events?.wasRemoved?.(peer) === true;
  }

  /**
   * @internal Connects to a peer if it is reachable. Retried when a node starts, a link heals or a connection
   * is lost.
   */
  connect(id: NodeId): void {
    const address = this.#peers.get(id);
    if (this.#closed || this.#events === undefined || address === undefined) return;
    const target = this.#network.endpointOf(id, address);
    const known = this.#connected.get(id);
    if (known !== undefined && known !== target) this.disconnect(id, 'it was started anew');
    if (this.#connected.has(id) || !this.#network.canConnect(this.id, id)) return;
    if (target === undefined) {
      this.#events.unreachable?.(id);
      return;
    }
    if (target.process.paused) this.#network.reconnectLater(this, id);
    else if (target.refuses(this.id)) this.#events.removed?.(id);
    else {
      this.#connected.set(id, target);
      this.#events.connected?.(id);
    }
  }

  /** @internal Called when the remote endpoint has closed. */
  onPeerClosed(end: PeerEndpoint): void {
    if (this.#connected.get(end.id) !== end) return;
    this.disconnect(end.id, 'it closed');
    this.#network.reconnectLater(this, end.id);
  }

  /** @internal */
  disconnect(id: NodeId, reason: string): void {
    if (this.#connected.delete(id)) this.#events?.disconnected?.(id, reason);
  }
}

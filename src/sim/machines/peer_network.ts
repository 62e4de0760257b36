/**
 * The links between the in-memory transports of simulated nodes. They add latency, may have a bandwidth, and
 * can drop, hold, duplicate and reorder frames.
 *
 * Invariants:
 * - Delivery is an event of the receiving process, so the links of a paused process fill up.
 * - A link delivers in order and at most once, as the transport port requires. Faults may duplicate or
 *   reorder only Raft frames, which Raft must tolerate.
 * - Each link queues a bounded number of bytes. Payloads are copied, so nodes share no memory.
 * - If a link stays blocked past the idle timeout, both ends disconnect. They reconnect after it heals.
 */

import { DEFAULT_LIMIT_BYTES, type MemoryLinks, MemoryTransport } from '../../../transports/memory.ts';
import { KvError } from '../../foundation/errors.ts';
import type { Identity } from '../../node/directory/identity.ts';
import type { NodeId } from '../../raft/types.ts';
import { crc32 } from '../../storage/crc32.ts';
import { FRAME_RAFT } from '../../wire/peer_codec.ts';
import type { Scheduler } from '../core/scheduler.ts';
import type { SeededRandom } from '../core/seeded_random.ts';
import type { SimProcess } from '../core/sim_process.ts';
import type { Trace } from '../core/trace.ts';
import { Bottleneck } from './bottleneck.ts';
import { describeFrame } from './frame_text.ts';
import {
  type FrameObserver,
  HEALTHY,
  kindOfFrame,
  type LinkFault,
  linkKey,
  type NodeNetwork,
  type NodeTransport,
} from './node_network.ts';

const DEFAULT_DELAY_MS: readonly [number, number] = [0.1, 0.6];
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
  readonly bottleneck: Bottleneck;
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

/** A transport with the process that it runs in. */
type Endpoint = MemoryTransport<SimProcess>;

export class PeerNetwork implements NodeNetwork, MemoryLinks<SimProcess> {
  readonly maxQueuedBytes = DEFAULT_LIMIT_BYTES;
  readonly maxFrameBytes = DEFAULT_LIMIT_BYTES;
  readonly scheduler: Scheduler;
  readonly trace: Trace;
  observer: FrameObserver | undefined;
  readonly #random: SeededRandom;
  readonly #links = new Map<string, Link>();
  readonly #endpoints = new Map<NodeId, Endpoint>();
  #frames = 0;

  constructor(scheduler: Scheduler, trace: Trace, random: SeededRandom) {
    this.scheduler = scheduler;
    this.trace = trace;
    this.#random = random;
  }

  /** Creates the network endpoint of one node incarnation. */
  addressOf(host: string): string {
    return `${host}:7401`;
  }

  transport({ nodeId }: Identity, address: string, process: SimProcess): NodeTransport {
    return new MemoryTransport<SimProcess>(this, nodeId, address, process);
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

  transportAt(id: NodeId, address: string): Endpoint | undefined {
    const end = this.#endpoints.get(id);
    return end?.address === address ? end : undefined;
  }

  register(end: Endpoint): void {
    const other = this.#endpoints.get(end.id);
    if (other !== undefined)
      throw new KvError('UNAVAILABLE', `another node is reachable at ${other.address}`);
    this.#endpoints.set(end.id, end);
    for (const peer of this.#endpoints.values()) {
      if (peer === end) continue;
      this.#reconnect(end.id, peer.id);
    }
  }

  /** Peers notice a process exit promptly, and power loss after a timeout. */
  unregister(end: Endpoint, powerLost: boolean): void {
    this.#dropFramesTo(end.id);
    if (this.#endpoints.get(end.id) !== end) return;
    this.#endpoints.delete(end.id);
    for (const peer of this.#endpoints.values())
      this.#notifyClosed(peer, end, powerLost ? IDLE_TIMEOUT_MS : DEFAULT_DELAY_MS);
  }

  #notifyClosed(peer: Endpoint, end: Endpoint, delayMs: readonly [number, number]): void {
    const notify = (): void => {
      if (peer.peerClosed(end)) this.#reconnectLater(peer, end.id);
    };
    this.scheduler.after(this.#random.between(...delayMs), notify, peer.state);
  }

  connectSoon(end: Endpoint, id: NodeId): void {
    end.state.after(0, () => end.connect(id));
  }

  /** A paused node is tried again later. A node rejects a peer that it has removed. */
  handshake(end: Endpoint, target: Endpoint): boolean {
    if (target.state.paused) this.#reconnectLater(end, target.id);
    else if (target.events?.wasRemoved?.(end.id) === true) end.events?.removed?.(target.id);
    else return true;
    return false;
  }

  /** Schedules a reconnect in both directions. */
  #reconnect(a: NodeId, b: NodeId): void {
    for (const [from, to] of [
      [a, b],
      [b, a],
    ] as const) {
      const end = this.#endpoints.get(from);
      if (end === undefined) continue;
      this.#reconnectLater(end, to);
    }
  }

  #reconnectLater(end: Endpoint, to: NodeId): void {
    const delayMs = this.#random.between(RECONNECT_MS[0], RECONNECT_MS[1]);
    this.scheduler.after(delayMs, () => end.connect(to), end.state);
  }

  hangUp(end: Endpoint, id: NodeId): void {
    const peer = this.#endpoints.get(id);
    if (peer !== undefined && this.canConnect(end.id, id)) this.#notifyClosed(peer, end, DEFAULT_DELAY_MS);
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
      this.scheduler.after(delayMs, onTimeout, end.state);
    }
  }

  /** Returns true if neither direction is blocked, as a handshake requires. */
  canConnect(a: NodeId, b: NodeId): boolean {
    return this.fault(a, b).blocked !== true && this.fault(b, a).blocked !== true;
  }

  queuedBytes(end: Endpoint, to: NodeId): number {
    return this.#links.get(linkKey(end.id, to))?.queuedBytes ?? 0;
  }

  transmit(sender: Endpoint, target: Endpoint, payload: Uint8Array): boolean {
    const link = this.#link(sender.id, target.id);
    const { fault } = link;
    const id = ++this.#frames;
    this.observer?.sent(sender.id, payload);
    const sum = crc32(payload);
    const text = this.trace.recording ? describeFrame(payload) : undefined;
    this.trace.add('send', sender.state.lane, kindOfFrame(payload), sum, target.state.lane, id, text);
    if (fault.blocked === true || (fault.dropRate !== undefined && this.#random.chance(fault.dropRate))) {
      this.trace.add('drop', sender.state.lane, 'lost', 0, target.state.lane, id);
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

  #scheduleDelivery(link: Link, target: Endpoint, payload: Uint8Array, id: number, extraMs = 0): void {
    link.queuedBytes += payload.length;
    // As over TCP, the receiver notices a large frame before its end.
    const receiving = (): void => {
      if (link.fault.blocked === true || link.fault.held === true || target.isClosed) return;
      this.observer?.receiving(target.id, link.from);
      target.events?.receiving?.(link.from);
    };
    link.bottleneck.send(
      payload.length,
      () => this.#propagate(link, target, payload, id, extraMs),
      () => void target.state.after(0, receiving),
    );
  }

  #propagate(link: Link, target: Endpoint, payload: Uint8Array, id: number, extraMs: number): void {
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
    const { epoch } = link;
    const arrive = (): void => {
      if (link.fault.held === true) {
        link.waiting.push(() => void this.scheduler.after(0, arrive, target.state));
        return;
      }
      if (link.epoch === epoch) link.queuedBytes -= payload.length;
      const lane = `node-${link.from}`;
      if (link.fault.blocked === true) this.trace.add('drop', lane, 'lost', 0, target.state.lane, id);
      else {
        this.trace.add('deliver', target.state.lane, kindOfFrame(payload), payload.length, lane, id);
        if (!target.isClosed) this.observer?.delivered(target.id, link.from, payload);
        target.deliver(link.from, payload);
      }
    };
    this.scheduler.at(arrivalMs, arrive, target.state);
  }

  /** Discards the frames in flight to a node whose process has ended. */
  #dropFramesTo(id: NodeId): void {
    for (const link of this.#links.values()) {
      if (link.to !== id) continue;
      link.queuedBytes = 0;
      link.epoch++;
      link.bottleneck.clear();
      link.waiting = [];
    }
  }

  #link(from: NodeId, to: NodeId): Link {
    const key = linkKey(from, to);
    let link = this.#links.get(key);
    if (link === undefined) {
      const bottleneck = new Bottleneck(this.scheduler, () => this.fault(from, to).bytesPerSecond);
      link = {
        from,
        to,
        fault: HEALTHY,
        bottleneck,
        queuedBytes: 0,
        epoch: 0,
        lastArrivalMs: 0,
        waiting: [],
        cuts: 0,
      };
      this.#links.set(key, link);
    }
    return link;
  }
}

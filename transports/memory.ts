/**
 * An in-process network for embedded clusters, tests and the simulator.
 *
 * Invariants:
 * - `send` never delivers synchronously.
 * - Runs are deterministic, given the same injected timers and random source.
 * - Payloads are copied, so nodes share no memory.
 * - Each link delivers in order, regardless of delay.
 * - Each link's queue is limited in bytes.
 */
import { KvError } from '../src/foundation/errors.ts';
import type { Random, Timers } from '../src/foundation/ports.ts';
import type { NodeId } from '../src/raft/types.ts';
import { joinParts, type Transport, type TransportEvents, type TransportStats } from './transport.ts';

export interface MemoryNetworkOptions {
  readonly ports: { readonly timers: Timers; readonly random: Random };
  /** Queue limit of each directed link. Default 64 MiB. */
  readonly maxQueuedBytes?: number;
  /** Largest frame. Default 64 MiB. */
  readonly maxFrameBytes?: number;
  /**
   * When undelayed frames are delivered: 'afterIo' (default) after pending I/O, or 'soon' once the sender's
   * call stack unwinds.
   */
  readonly delivery?: 'afterIo' | 'soon';
}

/** Faults injected into one direction of a link. */
export interface LinkFault {
  /** Every frame is lost. Default false. */
  readonly blocked?: boolean;
  /** Fraction of frames to drop, from 0 to 1. Default 0. */
  readonly dropRate?: number;
  /** Delivery delay of each frame. Default 0. */
  readonly delayMs?: number;
  /**
   * Keeps frames queued until the fault is cleared, to simulate a receiver that does not read. Default false.
   */
  readonly held?: boolean;
}

const MIB = 1024 * 1024;
const HEALTHY: LinkFault = {};

/** A frame in flight. `due` becomes true once its delay has elapsed. */
interface InFlightFrame {
  readonly target: MemoryTransport;
  readonly payload: Uint8Array;
  due: boolean;
}

/** A FIFO queue of frames from one node to another. */
class Link {
  readonly from: MemoryTransport;
  /** In-flight frames start at index `head`. Earlier slots are empty. */
  queue: (InFlightFrame | undefined)[] = [];
  head = 0;
  queuedBytes = 0;
  fault: LinkFault = HEALTHY;
  constructor(from: MemoryTransport) {
    this.from = from;
  }
}

export class MemoryNetwork {
  readonly #timers: Timers;
  readonly #random: Random;
  readonly #deliverNext: (run: () => void) => void;
  readonly maxQueuedBytes: number;
  readonly maxFrameBytes: number;
  readonly #nodes = new Map<string, MemoryTransport>();
  readonly #faults = new Map<string, LinkFault>();
  readonly #transports = new Set<MemoryTransport>();

  constructor(options: MemoryNetworkOptions) {
    const timers = options.ports.timers;
    this.#timers = timers;
    this.#random = options.ports.random;
    this.#deliverNext =
      options.delivery === 'soon' ? (run) => timers.soon(run) : (run) => timers.afterIo(run);
    this.maxQueuedBytes = options.maxQueuedBytes ?? 64 * MIB;
    this.maxFrameBytes = options.maxFrameBytes ?? 64 * MIB;
  }

  /**
   * Creates a node's transport. `start` makes it reachable at `address`. A restarted node needs a new
   * transport.
   */
  transport(id: NodeId, address = `memory:${id}`): Transport {
    return new MemoryTransport(this, id, address);
  }

  /** Sets the fault on a directed link, for existing and future transports. Omit `fault` to heal the link. */
  setLink(from: NodeId, to: NodeId, fault: LinkFault = HEALTHY): void {
    const name = `${from}>${to}`;
    if (fault === HEALTHY) this.#faults.delete(name);
    else this.#faults.set(name, fault);
    for (const transport of this.#transports) {
      if (transport.id !== from) continue;
      const link = transport.links.get(to);
      if (link === undefined) continue;
      link.fault = fault;
      this.#deliverDue(link);
    }
  }

  /** Blocks all links between the two groups, in both directions. */
  partition(groupA: readonly NodeId[], groupB: readonly NodeId[]): void {
    this.partitionOneWay(groupA, groupB);
    this.partitionOneWay(groupB, groupA);
  }

  /** Blocks all links from the first group to the second. The reverse direction is unaffected. */
  partitionOneWay(from: readonly NodeId[], to: readonly NodeId[]): void {
    for (const a of from) for (const b of to) this.setLink(a, b, { ...this.fault(a, b), blocked: true });
  }

  /** Clears all faults. */
  heal(): void {
    for (const name of [...this.#faults.keys()]) {
      const [from, to] = name.split('>').map(Number);
      this.setLink(from!, to!);
    }
  }

  fault(from: NodeId, to: NodeId): LinkFault {
    return this.#faults.get(`${from}>${to}`) ?? HEALTHY;
  }

  /** @internal */
  nodeAt(address: string): MemoryTransport | undefined {
    return this.#nodes.get(address);
  }

  /** @internal Makes a node reachable and notifies the others. */
  register(node: MemoryTransport): void {
    if (this.#nodes.has(node.address)) {
      throw new KvError('UNAVAILABLE', `another node is reachable at ${node.address}`);
    }
    this.#nodes.set(node.address, node);
    this.#transports.add(node);
    for (const other of this.#transports) this.#timers.soon(() => other.peerAppeared(node));
    this.#timers.soon(() => node.connectAll());
  }

  /** @internal Removes a node. Frames in flight to it are lost. */
  unregister(node: MemoryTransport): void {
    this.#nodes.delete(node.address);
    this.#transports.delete(node);
    for (const other of this.#transports) this.#timers.soon(() => other.peerGone(node));
  }

  /** @internal */
  soon(run: () => void): void {
    this.#timers.soon(run);
  }

  /** @internal Schedules a frame for delivery. Returns false if a fault drops it. */
  transmit(link: Link, target: MemoryTransport, payload: Uint8Array): boolean {
    const fault = link.fault;
    if (fault.blocked === true) return false;
    if (fault.dropRate !== undefined && this.#random.next() < fault.dropRate) return false;
    const frame: InFlightFrame = { target, payload, due: false };
    link.queue.push(frame);
    link.queuedBytes += payload.length;
    const arrive = () => {
      frame.due = true;
      this.#deliverDue(link);
    };
    const delayMs = fault.delayMs ?? 0;
    if (delayMs > 0) this.#timers.after(delayMs, arrive);
    else this.#deliverNext(arrive);
    return true;
  }

  /** Delivers the due frames at the head of the link's queue. */
  #deliverDue(link: Link): void {
    while (link.fault.held !== true) {
      const frame = link.queue[link.head];
      if (frame === undefined || !frame.due) return;
      link.queue[link.head++] = undefined;
      if (link.head === link.queue.length) {
        link.queue.length = 0;
        link.head = 0;
      } else if (link.head >= 1024 && link.head * 2 >= link.queue.length) {
        link.queue = link.queue.slice(link.head);
        link.head = 0;
      }
      link.queuedBytes -= frame.payload.length;
      if (link.fault.blocked === true) link.from.countDropped();
      else frame.target.deliver(link.from.id, frame.payload);
    }
  }
}

class MemoryTransport implements Transport {
  readonly id: NodeId;
  readonly address: string;
  readonly links = new Map<NodeId, Link>();
  readonly #network: MemoryNetwork;
  readonly #peers = new Map<NodeId, string>();
  /** The transport of each connected peer. */
  readonly #connected = new Map<NodeId, MemoryTransport>();
  #events: TransportEvents | undefined;
  #closed = false;
  #framesSent = 0;
  #framesReceived = 0;
  #framesDropped = 0;
  #bytesSent = 0;
  #bytesReceived = 0;

  constructor(network: MemoryNetwork, id: NodeId, address: string) {
    this.#network = network;
    this.id = id;
    this.address = address;
  }

  async start(events: TransportEvents): Promise<string> {
    if (this.#closed) throw new KvError('CLOSED', 'the transport is closed');
    if (this.#events !== undefined) throw new KvError('INTERNAL', 'the transport was started before');
    this.#network.register(this);
    this.#events = events;
    return this.address;
  }

  setPeer(id: NodeId, address: string): void {
    if (this.#closed || id === this.id || this.#peers.get(id) === address) return;
    this.#disconnect(id, 'its address changed');
    this.#peers.set(id, address);
    this.#network.soon(() => this.#connect(id));
  }

  removePeer(id: NodeId): void {
    this.#peers.delete(id);
    this.links.delete(id);
    this.#disconnect(id, 'it was removed');
  }

  send(to: NodeId, parts: readonly Uint8Array[]): boolean {
    const target = this.#connected.get(to);
    let length = 0;
    for (const part of parts) length += part.length;
    const queued = this.links.get(to)?.queuedBytes ?? 0;
    const full = queued > 0 && queued + length > this.#network.maxQueuedBytes;
    if (this.#closed || target === undefined || full || length > this.#network.maxFrameBytes) {
      this.#framesDropped++;
      return false;
    }
    let link = this.links.get(to);
    if (link === undefined) {
      link = new Link(this);
      link.fault = this.#network.fault(this.id, to);
      this.links.set(to, link);
    }
    const payload = joinParts(parts, length);
    if (this.#network.transmit(link, target, payload)) {
      this.#framesSent++;
      this.#bytesSent += length;
    } else this.#framesDropped++;
    return true;
  }

  flush(): void {
    // Nothing to flush: `send` schedules delivery immediately.
  }

  stats(): TransportStats {
    let queuedBytes = 0;
    for (const link of this.links.values()) queuedBytes += link.queuedBytes;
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
    if (this.#closed) return;
    this.#closed = true;
    this.links.clear();
    this.#connected.clear();
    if (this.#events !== undefined) this.#network.unregister(this);
  }

  /** @internal */
  deliver(from: NodeId, payload: Uint8Array): void {
    if (this.#closed) return;
    this.#framesReceived++;
    this.#bytesReceived += payload.length;
    this.#events?.frame({ from, payload });
  }

  /** @internal */
  countDropped(): void {
    this.#framesDropped++;
  }

  /** @internal */
  connectAll(): void {
    for (const id of this.#peers.keys()) this.#connect(id);
  }

  /** @internal */
  peerAppeared(node: MemoryTransport): void {
    if (this.#peers.get(node.id) === node.address) this.#connect(node.id);
  }

  /** @internal */
  peerGone(node: MemoryTransport): void {
    if (this.#connected.get(node.id) === node) this.#disconnect(node.id, 'it closed');
    // The peer may already have restarted at the same address.
    if (this.#peers.get(node.id) === node.address) this.#connect(node.id);
  }

  #connect(id: NodeId): void {
    const address = this.#peers.get(id);
    if (this.#closed || this.#events === undefined || address === undefined || this.#connected.has(id))
      return;
    const target = this.#network.nodeAt(address);
    if (target === undefined || target.id !== id) {
      this.#events.unreachable?.(id);
      return;
    }
    this.#connected.set(id, target);
    this.#events.connected?.(id);
  }

  #disconnect(id: NodeId, reason: string): void {
    if (this.#connected.delete(id)) this.#events?.disconnected?.(id, reason);
  }
}

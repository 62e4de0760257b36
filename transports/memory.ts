/**
 * Nodes in one process. `MemoryTransport` is a node's end: its peers, connections, limits and counters. Its
 * `MemoryLinks` decide when a connection or a frame arrives: `MemoryNetwork` by timers, and the simulator's
 * network by events of the receiving process.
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

export const DEFAULT_LIMIT_BYTES = 64 * 1024 * 1024;
const HEALTHY: LinkFault = {};

/** A frame in flight. `due` becomes true once its delay has elapsed. */
interface InFlightFrame {
  readonly target: Endpoint;
  readonly payload: Uint8Array;
  due: boolean;
}

/** A FIFO queue of frames from one node to another. */
interface Link {
  readonly from: Endpoint;
  /** In-flight frames start at index `head`. Earlier slots are empty. */
  queue: (InFlightFrame | undefined)[];
  head: number;
  queuedBytes: number;
  fault: LinkFault;
}

/** A transport with its outgoing links. */
type Endpoint = MemoryTransport<Map<NodeId, Link>>;

export class MemoryNetwork implements MemoryLinks<Map<NodeId, Link>> {
  readonly #timers: Timers;
  readonly #random: Random;
  readonly #deliverNext: (run: () => void) => void;
  readonly maxQueuedBytes: number;
  readonly maxFrameBytes: number;
  readonly #nodes = new Map<string, Endpoint>();
  readonly #faults = new Map<string, LinkFault>();

  constructor(options: MemoryNetworkOptions) {
    const timers = options.ports.timers;
    this.#timers = timers;
    this.#random = options.ports.random;
    this.#deliverNext =
      options.delivery === 'soon' ? (run) => timers.soon(run) : (run) => timers.afterIo(run);
    this.maxQueuedBytes = options.maxQueuedBytes ?? DEFAULT_LIMIT_BYTES;
    this.maxFrameBytes = options.maxFrameBytes ?? DEFAULT_LIMIT_BYTES;
  }

  /**
   * Creates a node's transport. `start` makes it reachable at `address`. A restarted node needs a new
   * transport.
   */
  transport(id: NodeId, address = `memory:${id}`): Transport {
    return new MemoryTransport<Map<NodeId, Link>>(this, id, address, new Map());
  }

  /** Sets the fault on a directed link, for existing and future transports. Omit `fault` to heal the link. */
  setLink(from: NodeId, to: NodeId, fault: LinkFault = HEALTHY): void {
    const name = `${from}>${to}`;
    if (fault === HEALTHY) this.#faults.delete(name);
    else this.#faults.set(name, fault);
    for (const transport of this.#nodes.values()) {
      if (transport.id !== from) continue;
      const link = transport.state.get(to);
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

  transportAt(id: NodeId, address: string): Endpoint | undefined {
    const node = this.#nodes.get(address);
    return node?.id === id ? node : undefined;
  }

  register(node: Endpoint): void {
    if (this.#nodes.has(node.address)) {
      throw new KvError('UNAVAILABLE', `address ${node.address} is already in use by another node`);
    }
    this.#nodes.set(node.address, node);
    this.#announce(node);
    this.#timers.soon(() => {
      for (const id of node.peers.keys()) node.connect(id);
    });
  }

  unregister(node: Endpoint): void {
    node.state.clear();
    if (this.#nodes.get(node.address) !== node) return;
    this.#nodes.delete(node.address);
    this.#announce(node);
  }

  /** Notifies the others that a node has started or closed. A successor may already have its address. */
  #announce(node: Endpoint): void {
    const { isClosed } = node;
    for (const other of this.#nodes.values()) {
      this.#timers.soon(() => {
        if (isClosed) other.peerClosed(node);
        if (other.peers.get(node.id) === node.address) other.connect(node.id);
      });
    }
  }

  connectSoon(node: Endpoint, id: NodeId): void {
    this.#timers.soon(() => node.connect(id));
  }

  hangUp(node: Endpoint, id: NodeId): void {
    node.state.delete(id);
  }

  queuedBytes(node: Endpoint, to: NodeId): number {
    return node.state.get(to)?.queuedBytes ?? 0;
  }

  transmit(from: Endpoint, target: Endpoint, payload: Uint8Array): boolean {
    const link = from.state.get(target.id) ?? {
      from,
      queue: [],
      head: 0,
      queuedBytes: 0,
      fault: this.fault(from.id, target.id),
    };
    from.state.set(target.id, link);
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
      if (link.fault.blocked === true) link.from.counts.framesDropped++;
      else frame.target.deliver(link.from.id, frame.payload);
    }
  }
}

/** What a `MemoryTransport` needs from its network. The network keeps a `State` with each transport. */
export interface MemoryLinks<State> {
  /** Queue limit of each directed link. */
  readonly maxQueuedBytes: number;
  readonly maxFrameBytes: number;
  /** Makes a node reachable, and schedules connections with its peers. @throws KvError UNAVAILABLE */
  register(node: MemoryTransport<State>): void;
  /** Removes a node. Frames in flight to it are lost. */
  unregister(node: MemoryTransport<State>, powerLost: boolean): void;
  transportAt(id: NodeId, address: string): MemoryTransport<State> | undefined;
  connectSoon(node: MemoryTransport<State>, id: NodeId): void;
  /** Returns false if a connection attempt goes unanswered. Default: true. */
  canConnect?(from: NodeId, to: NodeId): boolean;
  /** Returns false if the target does not accept the connection. Default: true. */
  handshake?(node: MemoryTransport<State>, target: MemoryTransport<State>): boolean;
  /** Called when a node has removed a peer. */
  hangUp(node: MemoryTransport<State>, id: NodeId): void;
  queuedBytes(node: MemoryTransport<State>, to: NodeId): number;
  /** Schedules a frame for delivery. Returns false if a fault drops it immediately. */
  transmit(from: MemoryTransport<State>, target: MemoryTransport<State>, payload: Uint8Array): boolean;
}

/** The transport of one node incarnation. The members beyond `Transport` are for its network. */
export class MemoryTransport<State> implements Transport {
  readonly id: NodeId;
  readonly address: string;
  readonly state: State;
  /** The address of each peer. */
  readonly peers = new Map<NodeId, string>();
  readonly counts = { framesSent: 0, framesReceived: 0, framesDropped: 0, bytesSent: 0, bytesReceived: 0 };
  events: TransportEvents | undefined;
  isClosed = false;
  readonly #network: MemoryLinks<State>;
  readonly #connected = new Map<NodeId, MemoryTransport<State>>();

  constructor(network: MemoryLinks<State>, id: NodeId, address: string, state: State) {
    this.#network = network;
    this.id = id;
    this.address = address;
    this.state = state;
  }

  async start(events: TransportEvents): Promise<string> {
    if (this.isClosed) throw new KvError('CLOSED', 'the transport is closed');
    if (this.events !== undefined) throw new KvError('INTERNAL', 'the transport is already started');
    this.#network.register(this);
    this.events = events;
    return this.address;
  }

  setPeer(id: NodeId, address: string): void {
    if (this.isClosed || id === this.id || this.peers.get(id) === address) return;
    this.disconnect(id, "the peer's address changed");
    this.peers.set(id, address);
    this.#network.connectSoon(this, id);
  }

  removePeer(id: NodeId): void {
    this.peers.delete(id);
    this.disconnect(id, 'the peer was removed');
    this.#network.hangUp(this, id);
  }

  send(to: NodeId, parts: readonly Uint8Array[]): boolean {
    const target = this.#connected.get(to);
    let length = 0;
    for (const part of parts) length += part.length;
    const queued = this.#network.queuedBytes(this, to);
    const full = queued > 0 && queued + length > this.#network.maxQueuedBytes;
    if (this.isClosed || target === undefined || full || length > this.#network.maxFrameBytes) {
      this.counts.framesDropped++;
      return false;
    }
    if (this.#network.transmit(this, target, joinParts(parts, length))) {
      this.counts.framesSent++;
      this.counts.bytesSent += length;
    } else this.counts.framesDropped++;
    return true;
  }

  flush(): void {
    // Nothing to flush: `send` schedules delivery immediately.
  }

  stats(): TransportStats {
    let queuedBytes = 0;
    for (const id of this.peers.keys()) queuedBytes += this.#network.queuedBytes(this, id);
    return { ...this.counts, queuedBytes };
  }

  async close(): Promise<void> {
    this.end(false);
  }

  end(powerLost: boolean): void {
    if (this.isClosed) return;
    this.isClosed = true;
    this.#connected.clear();
    this.#network.unregister(this, powerLost);
  }

  deliver(from: NodeId, payload: Uint8Array): void {
    if (this.isClosed) return;
    this.counts.framesReceived++;
    this.counts.bytesReceived += payload.length;
    this.events?.frame({ from, payload });
  }

  /** Connects to a peer if it is reachable. The network retries when that may have changed. */
  connect(id: NodeId): void {
    const address = this.peers.get(id);
    if (this.isClosed || this.events === undefined || address === undefined) return;
    const target = this.#network.transportAt(id, address);
    if (this.#connected.get(id) !== target) this.disconnect(id, 'the peer restarted');
    if (this.#connected.has(id) || this.#network.canConnect?.(this.id, id) === false) return;
    if (target === undefined) this.events.unreachable?.(id);
    else if (this.#network.handshake?.(this, target) !== false) {
      this.#connected.set(id, target);
      this.events.connected?.(id);
    }
  }

  /** Drops the connection to this incarnation of a peer. Returns false if there was none. */
  peerClosed(peer: MemoryTransport<State>): boolean {
    if (this.#connected.get(peer.id) !== peer) return false;
    this.disconnect(peer.id, 'the peer closed');
    return true;
  }

  disconnect(id: NodeId, reason: string): void {
    if (this.#connected.delete(id)) this.events?.disconnected?.(id, reason);
  }
}

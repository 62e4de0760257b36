/**
 * Simulates TCP streams between clients and nodes, and their failures, in virtual time.
 *
 * Invariants:
 * - Bytes arrive in order and at most once. A stream's events run as events of its process.
 * - Bytes beyond the window count in the sender's `writableLength` until `drain`, so a paused stream or
 *   process applies backpressure.
 * - A blocked link acts like a half-open connection. Bytes queue and arrive once it heals.
 * - A process exit resets its streams. After power loss they stay silent until the machine is back up and
 *   responds with a reset.
 */

import { KvError } from '../../foundation/errors.ts';
import type { ByteStream, Dial, Listen, ListenEvents } from '../../foundation/streams/byte_stream.ts';
import { StreamEvents } from '../../foundation/streams/byte_stream.ts';
import { crc32 } from '../../storage/crc32.ts';
import type { Scheduler } from '../core/scheduler.ts';
import type { SeededRandom } from '../core/seeded_random.ts';
import type { SimProcess } from '../core/sim_process.ts';
import type { Trace } from '../core/trace.ts';

/** The faults injected into one direction between a client and a node. */
export interface StreamFault {
  /** Nothing arrives, and no error is reported. */
  readonly blocked?: boolean | undefined;
  /** Refuses new connections. Applies only in the client-to-node direction. */
  readonly refused?: boolean | undefined;
  readonly delayMs?: readonly [number, number] | undefined;
}

const HEALTHY: StreamFault = {};
const DEFAULT_DELAY_MS: readonly [number, number] = [0.1, 0.6];
/** Bytes that can be in flight in one direction before the sender must wait. */
const WINDOW_BYTES = 64 * 1024;

interface StreamLink {
  fault: StreamFault;
  /** Deliveries that are deferred until `blocked` is cleared. */
  waiting: (() => void)[];
}

interface Listening {
  readonly process: SimProcess;
  readonly events: ListenEvents;
}

export class StreamNetwork {
  readonly scheduler: Scheduler;
  readonly trace: Trace;
  readonly #random: SeededRandom;
  readonly #links = new Map<string, StreamLink>();
  readonly #listening = new Map<string, Listening>();
  /** Lanes of powered-off machines. Connection attempts to them get no response. */
  readonly #poweredOff = new Set<string>();
  readonly #open = new Set<SimStream>();
  #sent = 0;

  constructor(scheduler: Scheduler, trace: Trace, random: SeededRandom) {
    this.scheduler = scheduler;
    this.trace = trace;
    this.#random = random;
  }

  /** Number of open stream ends (two per connection). */
  get open(): number {
    return this.#open.size;
  }

  /** Returns the total bytes that are buffered or in flight. */
  queuedBytes(): number {
    let sum = 0;
    for (const stream of this.#open) sum += stream.heldBytes;
    return sum;
  }

  /** Returns the function that a process uses to connect to nodes. */
  dialFrom(process: SimProcess): Dial {
    return (address) => {
      const stream = new SimStream(this, process, address.replace(/:\d+$/, ''));
      this.#open.add(stream);
      this.#connect(stream, address);
      return stream;
    };
  }

  /** Returns the function that a process uses to accept connections. */
  listenFor(process: SimProcess): Listen {
    return async (address, events) => {
      if (this.#listening.has(address))
        throw new KvError('UNAVAILABLE', `cannot listen on ${address}: it is in use`, {
          details: { reason: 'listenFailed' },
        });
      this.#listening.set(address, { process, events });
      return {
        address,
        close: async () => {
          if (this.#listening.get(address)?.process === process) this.#listening.delete(address);
        },
      };
    };
  }

  /** Replaces the fault on the link from one lane to another. */
  setWay(from: string, to: string, fault: StreamFault): void {
    const link = this.way(from, to);
    link.fault = fault;
    if (fault.blocked === true) return;
    const { waiting } = link;
    link.waiting = [];
    for (const resume of waiting) resume();
  }

  fault(from: string, to: string): StreamFault {
    return this.way(from, to).fault;
  }

  /** Clears all faults. */
  heal(): void {
    for (const [key, way] of this.#links) {
      if (way.fault === HEALTHY) continue;
      const [from, to] = key.split('>');
      this.setWay(from!, to!, HEALTHY);
    }
  }

  /** Resets both ends of every stream between two lanes. Returns the number of streams. */
  reset(laneA: string, laneB: string): number {
    let broken = 0;
    for (const stream of [...this.#open]) {
      if (stream.process.lane !== laneA || stream.peerLane !== laneB) continue;
      broken++;
      stream.breakBoth();
    }
    return broken;
  }

  /** Removes a dead process's listeners and streams. With `powerLost`, peers are not notified. */
  processEnded(process: SimProcess, powerLost: boolean): void {
    if (powerLost) this.#poweredOff.add(process.lane);
    for (const [address, listening] of [...this.#listening]) {
      if (listening.process === process) this.#listening.delete(address);
    }
    for (const stream of [...this.#open]) {
      if (stream.process === process) stream.vanish(powerLost);
    }
  }

  /** Powers a machine on, so that it refuses or resets connections to dead processes. */
  powerOn(lane: string): void {
    this.#poweredOff.delete(lane);
  }

  /** @internal */
  isDark(lane: string): boolean {
    return this.#poweredOff.has(lane);
  }

  /** @internal */
  way(from: string, to: string): StreamLink {
    return this.#links.getOrInsert(`${from}>${to}`, { fault: HEALTHY, waiting: [] });
  }

  /** @internal */
  delayMs(link: StreamLink): number {
    const [from, to] = link.fault.delayMs ?? DEFAULT_DELAY_MS;
    return this.#random.between(from, to);
  }

  /** @internal */
  nextId(): number {
    return ++this.#sent;
  }

  /** @internal */
  over(stream: SimStream): void {
    this.#open.delete(stream);
  }

  /** Sends the SYN. The remote machine accepts it even while the listening process is paused. */
  #connect(stream: SimStream, address: string): void {
    const outbound = this.way(stream.process.lane, stream.peerLane);
    const inbound = this.way(stream.peerLane, stream.process.lane);
    const arrive = (): void => {
      if (outbound.fault.blocked === true) {
        outbound.waiting.push(() => void this.scheduler.after(this.delayMs(outbound), arrive));
        return;
      }
      const listening = this.#listening.get(address);
      if (listening === undefined || outbound.fault.refused === true) {
        if (this.#poweredOff.has(stream.peerLane)) return;
        stream.process.after(this.delayMs(inbound), () => stream.fail(`connect ECONNREFUSED ${address}`));
        return;
      }
      const { process, events } = listening;
      const end = new SimStream(this, process, stream.process.lane);
      this.#open.add(end);
      end.joinTo(stream);
      process.after(0, () => {
        if (this.#listening.get(address) === listening) events.accept(end);
        else end.destroy();
      });
      const established = (): void => {
        if (inbound.fault.blocked === true) {
          inbound.waiting.push(() => void stream.process.after(this.delayMs(inbound), established));
        } else stream.joinTo(end);
      };
      stream.process.after(this.delayMs(inbound), established);
    };
    this.scheduler.after(this.delayMs(outbound), arrive);
  }
}

/** A chunk of stream data. Undefined marks the end of the stream. */
type Chunk = Uint8Array | undefined;

/** One end of a stream. */
class SimStream extends StreamEvents implements ByteStream {
  readonly process: SimProcess;
  readonly peerLane: string;
  destroyed = false;
  readonly #network: StreamNetwork;
  readonly #link: StreamLink;
  #peer: SimStream | undefined;
  /** Chunks that are written but not yet sent. */
  #outgoing: Chunk[] = [];
  #outgoingBytes = 0;
  /** Bytes that are sent but not yet read by the peer. */
  #inFlightBytes = 0;
  /** Chunks that are sent but have not arrived, oldest first. */
  readonly #inFlight: (readonly [piece: Chunk, id: number])[] = [];
  #lastArrivalMs = 0;
  /** Chunks that arrived while this end was paused. */
  #arrived: Chunk[] = [];
  #reading = true;
  #needsDrain = false;
  #ending = false;
  #onFlushed: (() => void) | undefined;

  constructor(network: StreamNetwork, process: SimProcess, peerLane: string) {
    super();
    this.#network = network;
    this.process = process;
    this.peerLane = peerLane;
    this.#link = network.way(process.lane, peerLane);
  }

  get writableLength(): number {
    return this.#outgoingBytes;
  }

  /** Outgoing bytes that are buffered or in flight. */
  get heldBytes(): number {
    return this.#outgoingBytes + this.#inFlightBytes;
  }

  write(bytes: Uint8Array): void {
    if (this.destroyed || this.#ending || bytes.length === 0) return;
    this.#outgoing.push(new Uint8Array(bytes));
    this.#outgoingBytes += bytes.length;
    this.#send();
    if (this.#outgoingBytes > 0) this.#needsDrain = true;
  }

  end(onFlushed?: () => void): void {
    if (this.destroyed || this.#ending) return;
    this.#ending = true;
    this.#onFlushed = onFlushed;
    this.#outgoing.push(undefined);
    this.#send();
  }

  destroy(): void {
    if (this.destroyed) return;
    this.#closeSoon();
    // Chunks in flight still arrive. The unsent ones were dropped, including any end marker, so send one.
    this.#transmit(undefined);
  }

  pause(): void {
    this.#reading = false;
  }

  resume(): void {
    if (this.#reading) return;
    this.#reading = true;
    if (this.#arrived.length > 0) this.process.after(0, () => this.#deliverBuffered());
  }

  /** @internal Marks the connection as established at this end. */
  joinTo(peer: SimStream): void {
    if (this.#peer !== undefined) return;
    this.#peer = peer;
    if (this.destroyed) this.#transmit(undefined);
    else this.#send();
  }

  /** @internal Closes this end with an error. */
  fail(message: string): void {
    if (this.destroyed) return;
    this.#closeSoon();
    const error = new Error(message);
    this.emit('error', error);
  }

  /** @internal Simulates a connection reset at both ends. */
  breakBoth(): void {
    const peer = this.#peer;
    this.process.after(0, () => this.fail('read ECONNRESET'));
    peer?.process.after(0, () => peer.fail('read ECONNRESET'));
  }

  /** @internal Called when the owning process ends. */
  vanish(powerLost: boolean): void {
    const peer = this.#peer;
    this.destroyed = true;
    this.#network.over(this);
    if (!powerLost && peer !== undefined) this.#sendReset(peer);
  }

  /** Delivers a reset to the peer after the link's latency. */
  #sendReset(peer: SimStream): void {
    const link = this.#link;
    const arrive = (): void => {
      if (link.fault.blocked === true) {
        link.waiting.push(() => void peer.process.after(this.#network.delayMs(link), arrive));
      } else peer.fail('read ECONNRESET');
    };
    peer.process.after(this.#network.delayMs(link), arrive);
  }

  #closeSoon(): void {
    this.destroyed = true;
    this.#network.over(this);
    this.#outgoing = [];
    this.#outgoingBytes = 0;
    this.#arrived = [];
    this.process.after(0, () => {
      this.emit('close');
    });
  }

  /** Sends as many chunks as the window allows. */
  #send(): void {
    if (this.#peer === undefined) return;
    while (
      this.#outgoing.length > 0 &&
      (this.#inFlightBytes < WINDOW_BYTES || this.#outgoing[0] === undefined)
    ) {
      const chunk = this.#outgoing.shift();
      this.#outgoingBytes -= chunk?.length ?? 0;
      this.#transmit(chunk);
    }
    if (this.#outgoing.length > 0) return;
    if (this.#needsDrain) {
      this.#needsDrain = false;
      this.process.after(0, () => {
        if (!this.destroyed) this.emit('drain');
      });
    }
    const onFlushed = this.#onFlushed;
    if (onFlushed === undefined) return;
    this.#onFlushed = undefined;
    this.process.after(0, onFlushed);
  }

  #transmit(chunk: Chunk): void {
    const peer = this.#peer;
    if (peer === undefined) return;
    const link = this.#link;
    const network = this.#network;
    const id = network.nextId();
    const lane = this.process.lane;
    const size = chunk?.length ?? 0;
    const text = network.trace.recording ? (chunk === undefined ? 'bytes end' : `bytes ${size}`) : undefined;
    const sum = chunk === undefined ? -1 : crc32(chunk);
    network.trace.add('send', lane, 'bytes', sum, this.peerLane, id, text);
    this.#inFlightBytes += size;
    this.#inFlight.push([chunk, id]);
    // Always deliver the oldest chunk, so that a newer one cannot overtake a chunk delayed by a fault.
    const arrive = (): void => {
      if (link.fault.blocked === true) {
        link.waiting.push(depart);
        return;
      }
      const [oldest, oldestId] = this.#inFlight.shift()!;
      const length = oldest?.length ?? 0;
      network.trace.add('deliver', this.peerLane, 'bytes', length, lane, oldestId);
      if (peer.destroyed) this.#receiveReset(length);
      else peer.#receive(oldest);
    };
    const depart = (): void => {
      const dueMs = network.scheduler.nowMs + network.delayMs(link);
      this.#lastArrivalMs = Math.max(dueMs, this.#lastArrivalMs);
      // A dead process receives no events, but its machine sends a reset once it is up again.
      network.scheduler.at(this.#lastArrivalMs, arrive, peer.process.alive ? peer.process : undefined);
    };
    depart();
  }

  #receiveReset(size: number): void {
    this.#inFlightBytes -= size;
    if (this.destroyed || this.#network.isDark(this.peerLane)) return;
    this.process.after(this.#network.delayMs(this.#link), () => this.fail('read ECONNRESET'));
  }

  #receive(chunk: Chunk): void {
    if (!this.#reading || this.#arrived.length > 0) {
      this.#arrived.push(chunk);
      return;
    }
    this.#deliver(chunk);
  }

  #deliverBuffered(): void {
    while (this.#reading && !this.destroyed && this.#arrived.length > 0) this.#deliver(this.#arrived.shift());
  }

  #deliver(chunk: Chunk): void {
    if (chunk === undefined) {
      this.emit('end');
      // Like a socket without `allowHalfOpen`, end this side when the peer ends.
      if (this.destroyed) return;
      if (this.#ending) this.destroy();
      else this.end(() => this.destroy());
      return;
    }
    this.#peer?.taken(chunk.length);
    this.emit('data', chunk);
  }

  /** @internal Opens the window by the number of bytes that the peer has read. */
  taken(size: number): void {
    this.#inFlightBytes -= size;
    if (this.#outgoing.length > 0 && !this.destroyed) this.process.after(0, () => this.#send());
  }
}

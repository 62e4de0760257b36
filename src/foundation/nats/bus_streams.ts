/**
 * Multiplexes a process's outgoing and incoming byte streams over a message bus.
 *
 * Each packet goes to the peer's subject, with the local subject as `reply`. The bus can then report a
 * missing subscriber immediately, and a process can reset a stream that it does not know.
 *
 * Invariants:
 * - A bus disconnect fails every stream, because any packet may have been lost.
 * - A stream accepts packets only from its own peer.
 * - `no responders` fails all streams of its local subject, so those must have one peer.
 */
import { KvError } from '../errors.ts';
import type { Ports } from '../ports.ts';
import { type Bus, type BusMessage, disconnectedMessage, isNoResponders } from './bus.ts';
import { BusStream } from './bus_stream.ts';
import { BusWindow } from './bus_window.ts';
import {
  decodePacket,
  encodeOpen,
  encodeOpened,
  encodeReset,
  ID_BYTES,
  OPEN,
  RESET,
  STREAM_VERSION,
  streamIdOf,
} from './packet.ts';

/** All streams together may have this much that the server has not yet read. */
const BUS_WINDOW_BYTES = 8 * 1024 * 1024;

interface StreamRoute {
  /** The peer's subject. */
  to: string;
  /** The local subject. */
  from: string;
  /** The peer's address, if the bus authenticates it. */
  readonly remote?: string | undefined;
}

interface StreamEntry {
  readonly stream: BusStream;
  readonly route: StreamRoute;
  /** Set if several nodes may answer: the local subject of the first answer, or '' before it. */
  chosen?: string;
}

export class BusStreams {
  readonly #bus: Bus;
  readonly #ports: Ports;
  readonly #windowBytes: number;
  readonly #busWindow: BusWindow;
  readonly #streams = new Map<number, StreamEntry>();
  readonly #unsubscribe: () => void;

  constructor(bus: Bus, ports: Ports, windowBytes: number) {
    this.#bus = bus;
    this.#ports = ports;
    this.#windowBytes = windowBytes;
    this.#busWindow = new BusWindow(bus, BUS_WINDOW_BYTES);
    this.#unsubscribe = bus.onChange((connected) => {
      if (!connected) this.#failAll('the connection to the NATS server was lost');
    });
  }

  get size(): number {
    return this.#streams.size;
  }

  /** Opens a stream to the subscriber of `route.to`. The stream emits `connect` after the handshake. */
  dial(route: StreamRoute): BusStream {
    const id = this.#ports.random.bytes(ID_BYTES).reduce((number, byte) => number * 256 + byte, 0);
    const stream = this.#createStream(id, { ...route });
    if (this.#bus.connected) this.#publish(route, encodeOpen(id, this.#windowBytes));
    else {
      const error = new KvError('UNAVAILABLE', disconnectedMessage(this.#bus));
      this.#ports.timers.soon(() => stream.fail(error, false));
    }
    return stream;
  }

  /** Repeats the `open` of a dialed stream. The first node to answer gets it, and the others a reset. */
  askAgain({ id }: BusStream, from: string): void {
    const entry = this.#streams.get(id);
    if (entry === undefined) return;
    entry.chosen = '';
    entry.route.from = from;
    this.#publish(entry.route, encodeOpen(id, this.#windowBytes));
  }

  /**
   * Dispatches a message received on a stream subject.
   * @param from the local subject for a new stream's later packets
   * @param accept receives each new stream. If undefined, new streams are rejected.
   */
  receive(message: BusMessage, from: string, accept?: (stream: BusStream) => void, remote?: string): void {
    if (isNoResponders(message)) {
      for (const { stream, route } of [...this.#streams.values()])
        if (route.from === message.subject)
          stream.fail(new KvError('UNAVAILABLE', `no subscriber on subject ${route.to}`), false);
      return;
    }
    const { data, reply } = message;
    const id = streamIdOf(data);
    const packet = decodePacket(data);
    const entry = this.#streams.get(id);
    if (entry?.chosen === '') entry.chosen = entry.route.from = message.subject;
    if (entry !== undefined && (entry.chosen ?? message.subject) === message.subject) {
      if (entry.route.remote !== remote) return;
      // Pin a stream dialed to "any node" to the node that replied. The other nodes do not know it.
      if (reply !== undefined) entry.route.to = reply;
      entry.stream.receive(packet);
      return;
    }
    if (reply === undefined || packet.kind === RESET) return;
    const route = { to: reply, from, remote };
    if (packet.kind !== OPEN || accept === undefined) {
      this.#publish(route, encodeReset(id, 'unknown stream'));
    } else if (packet.version !== STREAM_VERSION) {
      this.#publish(
        route,
        encodeReset(id, `unsupported stream version ${packet.version}, expected ${STREAM_VERSION}`),
      );
    } else {
      const stream = this.#createStream(id, route);
      this.#publish(route, encodeOpened(id, this.#windowBytes));
      accept(stream);
      stream.opened(packet.windowBytes);
    }
  }

  close(): void {
    this.#unsubscribe();
    for (const { stream } of [...this.#streams.values()]) stream.destroy();
  }

  #createStream(id: number, route: StreamRoute): BusStream {
    const stream = new BusStream({
      id,
      remoteAddress: route.remote,
      timers: this.#ports.timers,
      windowBytes: this.#windowBytes,
      busWindow: this.#busWindow,
      maxPacketBytes: () => this.#bus.maxPayloadBytes,
      send: (packet) => this.#publish(route, packet),
      onClosed: () => this.#streams.delete(id),
    });
    this.#streams.set(id, { stream, route });
    return stream;
  }

  #publish(route: StreamRoute, packet: Uint8Array): void {
    if (this.#bus.connected) this.#bus.publish(route.to, packet, { reply: route.from });
  }

  #failAll(reason: string): void {
    for (const { stream } of [...this.#streams.values()])
      stream.fail(new KvError('UNAVAILABLE', reason), false);
  }
}

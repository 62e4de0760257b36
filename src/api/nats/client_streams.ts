/**
 * Where byte streams of clients arrive over a NATS server: the client protocol of the TCP door runs on them unchanged.
 *
 * A client that knows no node asks at the subject for all of them, where one that is ready answers; from then on it talks to that one.
 */

import { type Bus, type BusMessage, type BusSubscription, isNoResponders } from '../../nats/bus.ts';
import { BusStreams } from '../../nats/bus_streams.ts';
import { isInbox, QUEUE_GROUP, type Subjects } from '../../nats/subjects.ts';
import type { Ports } from '../../ports.ts';
import type { Listen } from '../../streams/byte_stream.ts';

/** Bytes on their way from one client: many share what a NATS server holds for this node (64 MiB). */
const WINDOW_BYTES = 1024 * 1024;

export class ClientStreams {
  readonly #bus: Bus;
  readonly #any: string;
  readonly #own: string;
  readonly #streams: BusStreams;
  #receive: (message: BusMessage) => void = () => undefined;
  #shared: BusSubscription | undefined;

  constructor(bus: Bus, subjects: Subjects, nodeId: number, ports: Ports) {
    this.#bus = bus;
    this.#any = subjects.stream();
    this.#own = subjects.stream(nodeId);
    this.#streams = new BusStreams(bus, ports, WINDOW_BYTES);
  }

  readonly listen: Listen = async (_address, events) => {
    this.#receive = (message) => {
      if (isInbox(message.reply) || isNoResponders(message))
        this.#streams.receive(message, this.#own, (stream) => events.accept(stream));
    };
    const subscription = this.#bus.subscribe(this.#own, this.#receive);
    return {
      address: this.#own,
      close: async () => {
        this.serveAnyone(false);
        subscription.close();
      },
    };
  };

  /** Whether clients that ask for any node may get this one. */
  serveAnyone(ready: boolean): void {
    void this.#shared?.drain();
    this.#shared = ready ? this.#bus.subscribe(this.#any, this.#receive, QUEUE_GROUP) : undefined;
  }

  /** Ends what is still open. */
  close(): void {
    this.#streams.close();
  }
}

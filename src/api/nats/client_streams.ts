/**
 * Accepts client byte streams tunnelled over NATS. They carry the TCP door's protocol unchanged.
 *
 * A client that knows no node connects through the shared subject. One ready node responds, and the client
 * then uses that node's own subject.
 */

import {
  type Bus,
  type BusMessage,
  type BusSubscription,
  isNoResponders,
} from '../../foundation/nats/bus.ts';
import { BusStreams } from '../../foundation/nats/bus_streams.ts';
import { isInbox, QUEUE_GROUP, type Subjects } from '../../foundation/nats/subjects.ts';
import type { Ports } from '../../foundation/ports.ts';
import type { Listen } from '../../foundation/streams/byte_stream.ts';

/** Maximum bytes in flight per client. All clients share the NATS server's 64 MiB buffer for this node. */
const WINDOW_BYTES = 1024 * 1024;

export class ClientStreams {
  readonly #bus: Bus;
  readonly #sharedSubject: string;
  readonly #nodeSubject: string;
  readonly #streams: BusStreams;
  #receive: (message: BusMessage) => void = () => undefined;
  #queueSubscription: BusSubscription | undefined;

  constructor(bus: Bus, subjects: Subjects, nodeId: number, ports: Ports) {
    this.#bus = bus;
    this.#sharedSubject = subjects.stream();
    this.#nodeSubject = subjects.stream(nodeId);
    this.#streams = new BusStreams(bus, ports, WINDOW_BYTES);
  }

  readonly listen: Listen = async (_address, events) => {
    this.#receive = (message) => {
      if (isInbox(message.reply) || isNoResponders(message))
        this.#streams.receive(message, this.#nodeSubject, (stream) => events.accept(stream));
    };
    const subscription = this.#bus.subscribe(this.#nodeSubject, this.#receive);
    return {
      address: this.#nodeSubject,
      close: async () => {
        this.setReady(false);
        subscription.close();
      },
    };
  };

  /** Joins or leaves the queue group for clients that accept any node. */
  setReady(ready: boolean): void {
    void this.#queueSubscription?.drain();
    this.#queueSubscription = ready
      ? this.#bus.subscribe(this.#sharedSubject, this.#receive, QUEUE_GROUP)
      : undefined;
  }

  /** Closes all open streams. */
  close(): void {
    this.#streams.close();
  }
}

/** Dials nodes over NATS for clients: either `any` ready node or a specific node by ID. */

import { natsAddress, natsNameOf } from '../address.ts';
import { KvError } from '../errors.ts';
import type { Ports } from '../ports.ts';
import type { Dial } from '../streams/byte_stream.ts';
import type { Bus } from './bus.ts';
import { BusStreams } from './bus_streams.ts';
import { subjectsOf } from './subjects.ts';

/** The client's receive window. */
const WINDOW_BYTES = 1024 * 1024;
const INBOX_BYTES = 12;

export const ANY_NODE = natsAddress('any');

export const addressOfNode = (id: number): string => natsAddress(String(id));

export interface NatsDialer {
  readonly dial: Dial;
  close(): void;
}

export function natsDialer(bus: Bus, cluster: string, ports: Ports): NatsDialer {
  const subjects = subjectsOf(cluster);
  const streams = new BusStreams(bus, ports, WINDOW_BYTES);
  const inbox = `_INBOX.${Buffer.from(ports.random.bytes(INBOX_BYTES)).toString('hex')}`;
  const subscription = bus.subscribe(`${inbox}.*`, (message) => streams.receive(message, message.subject));
  let dialed = 0;
  return {
    dial(address) {
      const id = address === ANY_NODE ? undefined : Number(natsNameOf(address));
      if (Number.isNaN(id))
        throw new KvError('INVALID_ARGUMENT', `${address} is not the NATS address of a node`);
      return streams.dial({ to: subjects.stream(id), from: `${inbox}.${++dialed}` });
    },
    close() {
      streams.close();
      subscription.close();
    },
  };
}

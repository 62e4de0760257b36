/**
 * Dials nodes over NATS for clients: either `any` ready node or a specific node by ID.
 *
 * NATS gives a request for any node to one of them at random, even to one that hangs. And a NATS server that
 * has lost its routes keeps its clients. So a dial asks again until a node answers, and the client moves to
 * another server while none does.
 */

import { KvError } from '../errors.ts';
import type { Ports } from '../ports.ts';
import { natsAddress, natsNameOf } from '../streams/address.ts';
import type { Dial } from '../streams/byte_stream.ts';
import { type Bus, isNoResponders } from './bus.ts';
import type { BusStream } from './bus_stream.ts';
import { BusStreams } from './bus_streams.ts';
import { subjectsOf } from './subjects.ts';

/** The client's receive window. */
const WINDOW_BYTES = 1024 * 1024;
const INBOX_BYTES = 12;
const ASK_AGAIN_MS = 300;
/** A dial fails after this many intervals without an answer. */
const MAX_INTERVALS = 10;
/** The client tries another NATS server once its dials have reached no node for this long. */
const MOVE_ON_MS = 1_000;

export const ANY_NODE = natsAddress('any');

export const addressOfNode = (id: number): string => natsAddress(String(id));

interface NatsDialer {
  readonly dial: Dial;
  close(): void;
}

export function natsDialer(bus: Bus, cluster: string, ports: Ports, inboxPrefix: string): NatsDialer {
  const subjects = subjectsOf(cluster);
  const streams = new BusStreams(bus, ports, WINDOW_BYTES);
  const inbox = `${inboxPrefix}.${Buffer.from(ports.random.bytes(INBOX_BYTES)).toString('hex')}`;
  let [asked, open, hasHeard] = [0, 0, false];
  let silentSinceMs: number | undefined;
  const subscription = bus.subscribe(`${inbox}.*`, (message) => {
    hasHeard = true;
    if (!isNoResponders(message)) silentSinceMs = undefined;
    streams.receive(message, message.subject);
  });

  function awaitAnswer(stream: BusStream, isForAnyNode: boolean): void {
    let intervals = 0;
    const timer = ports.timers.every(ASK_AGAIN_MS, () => {
      const { problem } = bus;
      // The server has refused the subscription.
      if (!hasHeard && problem?.includes(inbox)) stream.fail(new KvError('UNAVAILABLE', problem));
      else if (++intervals >= MAX_INTERVALS) stream.fail(new KvError('UNAVAILABLE', 'no node has answered'));
      else if (isForAnyNode) streams.askAgain(stream, `${inbox}.${++asked}`);
    });
    stream.on('close', () => timer.cancel());
    stream.on('connect', () => {
      timer.cancel();
      open++;
      stream.on('close', () => open--);
    });
  }

  return {
    dial(address) {
      const id = address === ANY_NODE ? undefined : Number(natsNameOf(address));
      if (Number.isNaN(id))
        throw new KvError('INVALID_ARGUMENT', `${address} is not the NATS address of a node`);
      const nowMs = ports.clock.monotonicMs();
      silentSinceMs = open === 0 && bus.connected ? (silentSinceMs ?? nowMs) : undefined;
      if (nowMs - (silentSinceMs ?? nowMs) >= MOVE_ON_MS) {
        silentSinceMs = undefined;
        bus.moveOn?.();
      }
      const stream = streams.dial({ to: subjects.stream(id), from: `${inbox}.${++asked}` });
      awaitAnswer(stream, id === undefined);
      return stream;
    },
    close() {
      streams.close();
      subscription.close();
    },
  };
}

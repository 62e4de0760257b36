/**
 * Connects peers through a NATS server, so that no node has to listen on a port.
 * docs/reference/nats_protocol.md describes subjects and packets.
 *
 * Node A sends to node B by publishing on `kvorum.CLUSTER.raft.B.A`. The receiver trusts the sender name in
 * the subject, so the NATS server's permissions must allow only A to publish there.
 */

import { KvError } from '../src/foundation/errors.ts';
import { type Bus, type BusSubscription, disconnectedMessage } from '../src/foundation/nats/bus.ts';
import type { BusStream } from '../src/foundation/nats/bus_stream.ts';
import { BusStreams } from '../src/foundation/nats/bus_streams.ts';
import { isClaimPacket } from '../src/foundation/nats/packet.ts';
import { subjectsOf } from '../src/foundation/nats/subjects.ts';
import type { Ports } from '../src/foundation/ports.ts';
import { isNatsName, natsAddress, natsNameOf } from '../src/foundation/streams/address.ts';
import type { ConnectorEvents, PeerConnector, PeerIdentity, PeerSocket } from './connector.ts';

/**
 * Flow control window per peer. Large enough for snapshots over high-latency links, and well below the NATS
 * slow consumer limit (64 MiB).
 */
const WINDOW_BYTES = 4 * 1024 * 1024;

interface NatsConnectorOptions {
  readonly bus: Bus;
  readonly cluster: string;
  /** This node's name in subjects. */
  readonly name: string;
  readonly ports: Ports;
}

type NatsEvents = Pick<ConnectorEvents, 'restored'> & { accept(stream: BusStream): void };

export class NatsConnector implements PeerConnector {
  readonly scheme = 'nats';
  readonly #options: NatsConnectorOptions;
  readonly #streams: BusStreams;
  readonly #subject: (to: string, from: string) => string;
  readonly #subscription: BusSubscription;
  #events: NatsEvents | undefined;
  #unsubscribe: (() => void) | undefined;

  /** @throws KvError CONFIG_INVALID */
  constructor(options: NatsConnectorOptions) {
    const { bus, cluster, name, ports } = options;
    if (!isNatsName(name))
      throw new KvError('CONFIG_INVALID', `node name ${JSON.stringify(name)} is not valid in a NATS subject`);
    this.#options = options;
    this.#subject = subjectsOf(cluster).peer;
    this.#streams = new BusStreams(bus, ports, WINDOW_BYTES);
    const inboxPrefix = this.#subject(name, '');
    const ownSubject = this.#subject(name, name);
    this.#subscription = bus.subscribe(`${inboxPrefix}*`, (message) => {
      if (message.subject === ownSubject && isClaimPacket(message.data)) return;
      const peer = natsAddress(message.subject.slice(inboxPrefix.length));
      const accept = this.#events?.accept;
      this.#streams.receive(message, message.subject, accept, peer);
    });
  }

  dial(address: string, ready: () => void): BusStream {
    const { bus, name } = this.#options;
    const peer = natsNameOf(address);
    if (peer === undefined)
      throw new KvError('INVALID_ARGUMENT', `invalid NATS address ${address}: expected nats://NAME`);
    if (!bus.connected) throw new KvError('UNAVAILABLE', `this node has ${disconnectedMessage(bus)}`);
    const to = this.#subject(peer, name);
    const stream = this.#streams.dial({ to, from: this.#subject(name, peer), remote: natsAddress(peer) });
    stream.on('connect', ready);
    return stream;
  }

  async listen(events: NatsEvents): Promise<string> {
    this.#events = events;
    const { bus, name } = this.#options;
    this.#unsubscribe = bus.onChange((connected) => {
      if (connected) events.restored();
    });
    return natsAddress(name);
  }

  verifierFor(socket: PeerSocket): PeerIdentity {
    return { address: socket.remoteAddress };
  }

  async close(): Promise<void> {
    this.#unsubscribe?.();
    this.#streams.close();
    this.#subscription.close();
  }
}

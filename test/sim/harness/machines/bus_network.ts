/**
 * Connects simulated nodes through a message broker, using the production transport. Link faults apply to the
 * broker's messages between two machines.
 *
 * The network tracks every frame from `send` to delivery and reports unexpected frames to its observer.
 */

import type { Bus } from '../../../../src/foundation/nats/bus.ts';
import { natsAddress, natsNameOf } from '../../../../src/foundation/streams/address.ts';
import { VACANT_RETRY_MS } from '../../../../src/node/checks/fork_check.ts';
import type { Identity } from '../../../../src/node/directory/identity.ts';
import type { NodeId } from '../../../../src/raft/types.ts';
import type { SimProcess } from '../../../../src/sim/core/sim_process.ts';
import type { Trace } from '../../../../src/sim/core/trace.ts';
import { describeFrame } from '../../../../src/sim/machines/frame_text.ts';
import {
  type FrameObserver,
  HEALTHY,
  kindOfFrame,
  type LinkFault,
  linkKey,
  type NodeNetwork,
  type NodeTransport,
} from '../../../../src/sim/machines/node_network.ts';
import type { WorldOptions } from '../../../../src/sim/world.ts';
import { crc32 } from '../../../../src/storage/crc32.ts';
import { NatsConnector } from '../../../../transports/nats.ts';
import { StreamTransport } from '../../../../transports/stream_transport.ts';
import { joinParts, type TransportEvents, type TransportStats } from '../../../../transports/transport.ts';
import { type BrokerLimits, MessageBroker } from './message_broker.ts';

const CLUSTER = 'sim';

/** A frame that a transport has accepted but not yet delivered. */
interface SentFrame {
  readonly id: number;
  readonly sum: number;
  readonly sizeBytes: number;
}

/** Returns the `network` of a `World` whose nodes talk through a broker with these limits. */
export function throughBroker(limits: BrokerLimits): WorldOptions['network'] {
  return (scheduler, trace, random) =>
    new BusNetwork(new MessageBroker(scheduler, trace, random.fork('broker'), limits), trace);
}

export class BusNetwork implements NodeNetwork {
  observer: FrameObserver | undefined;
  readonly broker: MessageBroker;
  readonly #trace: Trace;
  readonly #links = new Map<string, LinkFault>();
  /** In-flight frames per link, oldest first. A lost frame stays until a later one arrives. */
  readonly #inFlight = new Map<string, SentFrame[]>();
  #frames = 0;

  constructor(broker: MessageBroker, trace: Trace) {
    this.broker = broker;
    this.#trace = trace;
  }

  addressOf(host: string): string {
    return natsAddress(host);
  }

  transport(identity: Identity, address: string, process: SimProcess): NodeTransport {
    const name = natsNameOf(address);
    if (name === undefined) throw new Error(`${address} is no address of a message broker`);
    const { ports } = process;
    const bus = this.broker.bus(process);
    const transport = new StreamTransport({
      id: identity.nodeId,
      clusterId: identity.clusterId,
      connectors: [new NatsConnector({ bus, cluster: CLUSTER, name, ports })],
      ports,
      vacantRetryMs: VACANT_RETRY_MS,
    });
    const end = (powerLost: boolean): void => this.broker.processEnded(process, powerLost);
    return new ObservedTransport({ network: this, id: identity.nodeId, transport, bus, end });
  }

  setLink(from: NodeId, to: NodeId, fault: LinkFault): void {
    this.#links.set(linkKey(from, to), fault);
    this.broker.setRoute(laneOf(from), laneOf(to), fault);
  }

  fault(from: NodeId, to: NodeId): LinkFault {
    return this.#links.get(linkKey(from, to)) ?? HEALTHY;
  }

  heal(): void {
    this.#links.clear();
    this.broker.heal();
  }

  /** @internal Called when a transport accepts a frame. */
  sent(from: NodeId, to: NodeId, payload: Uint8Array): void {
    const frame = { id: ++this.#frames, sum: crc32(payload), sizeBytes: payload.length };
    const text = this.#trace.recording ? describeFrame(payload) : undefined;
    this.#trace.add('send', laneOf(from), kindOfFrame(payload), frame.sum, laneOf(to), frame.id, text);
    const key = linkKey(from, to);
    const inFlight = this.#inFlight.get(key);
    if (inFlight === undefined) this.#inFlight.set(key, [frame]);
    else inFlight.push(frame);
    this.observer?.sent(from, payload);
  }

  /** @internal Called just before a transport delivers a frame. */
  delivered(to: NodeId, from: NodeId, payload: Uint8Array): void {
    const inFlight = this.#inFlight.get(linkKey(from, to)) ?? [];
    const sum = crc32(payload);
    const at = inFlight.findIndex((frame) => frame.sum === sum && frame.sizeBytes === payload.length);
    const frame = inFlight[at];
    if (frame === undefined) {
      this.observer?.unexpected(to, from, payload);
      return;
    }
    // Frames arrive in order, so any earlier frame that is still pending was lost.
    for (const { id } of inFlight.splice(0, at + 1))
      if (id !== frame.id) this.#trace.add('drop', laneOf(from), 'lost', 0, laneOf(to), id);
    this.#trace.add('deliver', laneOf(to), kindOfFrame(payload), payload.length, laneOf(from), frame.id);
    this.observer?.delivered(to, from, payload);
  }
}

const laneOf = (id: NodeId): string => `node-${id}`;

interface ObservedOptions {
  readonly network: BusNetwork;
  readonly id: NodeId;
  readonly transport: StreamTransport;
  readonly bus: Bus;
  readonly end: (powerLost: boolean) => void;
}

/** Wraps the transport of one node incarnation and reports its frames to the network. */
class ObservedTransport implements NodeTransport {
  readonly #options: ObservedOptions;
  readonly end: (powerLost: boolean) => void;

  constructor(options: ObservedOptions) {
    this.#options = options;
    this.end = options.end;
  }

  start(events: TransportEvents): Promise<string> {
    const { network, id, transport } = this.#options;
    return transport.start({
      frame: (frame) => {
        network.delivered(id, frame.from, frame.payload);
        events.frame(frame);
      },
      connected: (peer) => events.connected?.(peer),
      disconnected: (peer, reason) => events.disconnected?.(peer, reason),
      receiving: (peer) => {
        network.observer?.receiving(id, peer);
        events.receiving?.(peer);
      },
      unreachable: (peer) => events.unreachable?.(peer),
      wasRemoved: (peer) => events.wasRemoved?.(peer) === true,
      removed: (by) => events.removed?.(by),
    });
  }

  setPeer(id: NodeId, address: string): void {
    this.#options.transport.setPeer(id, address);
  }

  removePeer(id: NodeId): void {
    this.#options.transport.removePeer(id);
  }

  send(to: NodeId, parts: readonly Uint8Array[]): boolean {
    const { network, id, transport } = this.#options;
    if (!transport.send(to, parts)) return false;
    const sizeBytes = parts.reduce((sum, part) => sum + part.length, 0);
    network.sent(id, to, joinParts(parts, sizeBytes));
    return true;
  }

  flush(): void {
    this.#options.transport.flush();
  }

  stats(): TransportStats {
    return this.#options.transport.stats();
  }

  async close(): Promise<void> {
    await this.#options.transport.close();
    await this.#options.bus.close();
  }
}

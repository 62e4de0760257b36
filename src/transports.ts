/** `kvorum/transports`: the transports between nodes, their interface, and its conformance cases. */

export { type NatsTransportOptions, natsTransport, tcpTransport } from '../transports/built_in.ts';
export {
  type ConformanceCase,
  type ConformanceOptions,
  transportConformance,
} from '../transports/conformance_cases.ts';
export type { TransportFactory } from '../transports/conformance_lab.ts';
export { type InMemoryNetwork, memoryNetwork } from '../transports/memory_streams.ts';
export type { PeerListener, PeerTransport } from '../transports/peer_transport.ts';
export type { NatsOptions } from './foundation/nats/nats_options.ts';

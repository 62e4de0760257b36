/**
 * Exposes this node to NATS tools as a service instance. Implements `$SRV.PING`, `INFO` and `STATS` of the
 * NATS services protocol (ADR-32).
 */

import type { Bus, BusSubscription } from '../../foundation/nats/bus.ts';
import { isInbox, QUEUE_GROUP } from '../../foundation/nats/subjects.ts';
import type { Clock } from '../../foundation/ports.ts';
import { VERSION } from '../../foundation/version.ts';
import type { Service } from '../../service/service.ts';
import type { Endpoint } from './endpoint.ts';

const NAME = 'kvorum';

export interface DiscoveryOptions {
  readonly bus: Bus;
  /** The cluster name used in NATS subjects. */
  readonly cluster: string;
  readonly service: Service;
  readonly clock: Clock;
  readonly endpoints: readonly Endpoint[];
}

export class Discovery {
  readonly #subscriptions: readonly BusSubscription[];

  constructor({ bus, cluster, service, clock, endpoints }: DiscoveryOptions) {
    const { nodeId, clusterId } = service.summary();
    const id = `${cluster}-${nodeId}`;
    const metadata = { cluster, node: String(nodeId), clusterId };
    const instance = { name: NAME, id, version: VERSION, metadata };
    const started = new Date(clock.wallMs()).toISOString();
    const describeEndpoint = ({ name, subject }: Endpoint) => ({ name, subject, queue_group: QUEUE_GROUP });
    const responders = {
      PING: () => ({}),
      INFO: () => ({
        description: 'Replicated, ordered, transactional key-value store',
        endpoints: endpoints.map((endpoint) => ({ ...describeEndpoint(endpoint), metadata: {} })),
      }),
      STATS: () => ({
        started,
        endpoints: endpoints.map((endpoint) => ({ ...describeEndpoint(endpoint), ...endpoint.stats })),
      }),
    };
    this.#subscriptions = Object.entries(responders).flatMap(([verb, answer]) =>
      [verb, `${verb}.${NAME}`, `${verb}.${NAME}.${id}`].map((subject) =>
        bus.subscribe(`$SRV.${subject}`, ({ reply }) => {
          const type = `io.nats.micro.v1.${verb.toLowerCase()}_response`;
          const body = { type, ...instance, ...answer() };
          let data = Buffer.from(JSON.stringify(body));
          if (data.length > bus.maxPayloadBytes)
            data = Buffer.from(JSON.stringify({ ...body, endpoints: [] }));
          if (isInbox(reply)) bus.publish(reply, data);
        }),
      ),
    );
  }

  close(): void {
    for (const subscription of this.#subscriptions) subscription.close();
  }
}

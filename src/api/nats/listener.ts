/**
 * The listener that serves clients through a NATS server. docs/reference/nats_protocol.md specifies
 * its protocol.
 */

import { KvError } from '../../foundation/errors.ts';
import type { Bus, BusMessage, BusSubscription } from '../../foundation/nats/bus.ts';
import { BusStreams } from '../../foundation/nats/bus_streams.ts';
import { isInbox, QUEUE_GROUP, type Subjects, subjectsOf } from '../../foundation/nats/subjects.ts';
import type { Clock, Ports, TimerHandle } from '../../foundation/ports.ts';
import type { Listen } from '../../foundation/streams/byte_stream.ts';
import { VERSION } from '../../foundation/version.ts';
import { storedKey } from '../../kv/model/keyspace.ts';
import { INTERNAL_IDENTITY } from '../../service/identity.ts';
import type { Service } from '../../service/service.ts';
import type { RequestBudget } from '../admission/request_budget.ts';
import type { ClientTraffic } from '../client_traffic.ts';
import type { ResponseBudget } from '../response_budget.ts';
import { startTcpListener, type TcpListenerOptions } from '../tcp/listener.ts';
import type { Endpoint } from './call.ts';
import { Calls, type CallsOptions } from './calls.ts';

interface NatsListenerOptions
  extends Omit<TcpListenerOptions, 'listen'>,
    Pick<CallsOptions, 'requestTimeoutMs'> {
  readonly answers: ResponseBudget;
  readonly requests: RequestBudget;
  readonly bus: Bus;
  readonly traffic?: ClientTraffic | undefined;
  /** The cluster name used in NATS subjects. */
  readonly cluster: string;
}

interface NatsListener {
  close(): Promise<void>;
}

export async function startNatsListener(options: NatsListenerOptions): Promise<NatsListener> {
  const { bus, cluster, service, ports } = options;
  const subjects = subjectsOf(cluster);
  const streams = new ClientStreams(bus, subjects, service.summary().nodeId, ports);
  const listen = options.traffic?.wrapListen('nats', streams.listen) ?? streams.listen;
  const protocol = await startTcpListener({ ...options, door: 'nats', listen });
  const calls = new Calls({ ...options, subjects });
  const { endpoints } = calls;
  const discovery = new Discovery({ bus, cluster, service, clock: ports.clock, endpoints });
  const readiness = new Readiness(service, ports, (ready) => {
    streams.setReady(ready);
    calls.setReady(ready);
  });
  return {
    async close() {
      readiness.stop();
      discovery.close();
      await Promise.all([protocol.close(), calls.close()]);
      streams.close();
    },
  };
}

/** Maximum bytes in flight per client. All clients share the NATS server's 64 MiB buffer for this node. */
const WINDOW_BYTES = 1024 * 1024;

/**
 * Accepts client byte streams tunnelled over NATS. They carry the TCP listener's protocol unchanged.
 *
 * A client that knows no node connects through the shared subject. One ready node responds, and the client
 * then uses that node's own subject.
 */
class ClientStreams {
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
      // `no responders` has no reply subject, and does not say which client is gone. Its idle timeout does.
      if (isInbox(message.reply))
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

const NAME = 'kvorum';

interface DiscoveryOptions {
  readonly bus: Bus;
  /** The cluster name used in NATS subjects. */
  readonly cluster: string;
  readonly service: Service;
  readonly clock: Clock;
  readonly endpoints: readonly Endpoint[];
}

/**
 * Exposes this node to NATS tools as a service instance. Implements `$SRV.PING`, `INFO` and `STATS` of the
 * NATS services protocol (ADR-32).
 */
class Discovery {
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

const CHECK_INTERVAL_MS = 500;
const PROBE_TIMEOUT_MS = 1_000;

/**
 * The key is arbitrary. Any linearizable read contacts the leader and waits until committed entries are
 * applied.
 */
const PROBE_READ = {
  key: storedKey(Uint8Array.of(0)),
  level: 'linearizable',
  minRevision: 0,
  revision: 0,
} as const;

/**
 * Tracks whether this node is ready: it can reach the leader and has applied all committed entries. NATS
 * routes a request to any member of a queue group, so a node that is not ready must leave the group.
 *
 * A leader that is only slow stays. Under load the others are slower still, and nobody would be left to
 * answer. One that has lost its quorum steps down, and leaves then.
 */
class Readiness {
  readonly #service: Service;
  readonly #timer: TimerHandle;
  readonly #onChange: (ready: boolean) => void;
  #ready = false;
  #checking = false;
  #stopped = false;

  /** Calls `onChange` on every transition. The initial state is not ready. */
  constructor(service: Service, ports: Ports, onChange: (ready: boolean) => void) {
    this.#service = service;
    this.#onChange = onChange;
    this.#timer = ports.timers.every(CHECK_INTERVAL_MS, () => this.#check());
    ports.timers.soon(() => this.#check());
  }

  stop(): void {
    this.#stopped = true;
    this.#timer.cancel();
  }

  async #check(): Promise<void> {
    if (this.#checking) return;
    this.#checking = true;
    const ready = await this.#canRead().finally(() => {
      this.#checking = false;
    });
    if (this.#stopped || ready === this.#ready) return;
    this.#ready = ready;
    this.#onChange(ready);
  }

  async #canRead(): Promise<boolean> {
    try {
      await this.#service.get(PROBE_READ, { identity: INTERNAL_IDENTITY, timeoutMs: PROBE_TIMEOUT_MS });
      return true;
    } catch (error) {
      if (!(error instanceof KvError)) throw error;
      const { nodeId, leader, divertsClients } = this.#service.summary();
      return this.#ready && error.code === 'TIMEOUT' && leader === nodeId && divertsClients !== true;
    }
  }
}

/**
 * Connects three nodes by two routes, each through its own message broker, while brokers, connections and
 * processes fail at random. Frames must stay in order. After the faults end, all nodes must reconnect and
 * soon return to the preferred route.
 */
import * as assert from 'uvu/assert';
import { messageOf } from '../../src/foundation/errors.ts';
import type { SimProcess } from '../../src/sim/core/sim_process.ts';
import type { PeerConnector } from '../../transports/connector.ts';
import { NatsConnector } from '../../transports/nats.ts';
import { StreamTransport } from '../../transports/stream_transport.ts';
import { BrokerLab } from '../sim/broker_lab.ts';
import type { MessageBroker } from '../sim/harness/machines/message_broker.ts';
import { firstSeed } from '../support/budget.ts';
import { test } from '../support/suite.ts';

const SEEDS = 40;
const IDS = [1, 2, 3];
/** Allows for a lost handshake to time out, plus the reconnect backoff. */
const RECOVERY_TIMEOUT_MS = 8_000;
/** The transport probes for a better route every five seconds. */
const FAILBACK_TIMEOUT_MS = 12_000;

const hostOf = (id: number): string => `node-${id}`;
const preferredAddressOf = (id: number): string => `${hostOf(id)}:1`;

/** Wraps a NATS connector to use TCP-style addresses, which makes it the preferred route. */
function preferredConnector(way: NatsConnector, id: number): PeerConnector {
  return {
    scheme: 'tcp',
    dial: (address, ready) => way.dial(`nats://${address.replace(/:1$/, '')}`, ready),
    listen: async (events) => {
      await way.listen(events);
      return preferredAddressOf(id);
    },
    close: () => way.close(),
  };
}

class Cluster {
  readonly lab: BrokerLab;
  readonly brokers: readonly MessageBroker[];
  readonly #processes = new Map<number, SimProcess>();
  readonly #transports = new Map<number, StreamTransport>();
  /** The address that each link uses, keyed by `FROM>TO`. */
  readonly linkAddresses = new Map<string, string>();
  /** The number of the last frame received on each link, keyed by `FROM>TO`. */
  readonly #lastReceived = new Map<string, number>();
  #sent = 0;

  constructor(seed: number) {
    this.lab = new BrokerLab(seed);
    const maxPayloadBytes = this.lab.random.pick([600, 4 * 1024, 64 * 1024]);
    const limits = { maxPayloadBytes, maxPendingBytes: 64 * 1024 * 1024 };
    this.brokers = [this.lab.broker(limits), this.lab.broker(limits)];
  }

  async start(id: number): Promise<void> {
    const process = this.lab.process(hostOf(id));
    const { ports } = process;
    const [better, other] = this.brokers.map(
      (broker) => new NatsConnector({ bus: broker.bus(process), cluster: 'test', name: hostOf(id), ports }),
    );
    const transport = new StreamTransport({
      id,
      clusterId: 1n,
      connectors: [preferredConnector(better!, id), other!],
      ports,
      onEvent: (event) => {
        if (event.type === 'connected') this.linkAddresses.set(`${id}>${event.peer}`, event.address);
      },
    });
    this.#processes.set(id, process);
    this.#transports.set(id, transport);
    await transport.start({
      frame: ({ from, payload }) => this.#onFrame(`${from}>${id}`, Buffer.from(payload).readUInt32LE()),
      disconnected: (peer) => void this.linkAddresses.delete(`${id}>${peer}`),
    });
    for (const peer of IDS) transport.setPeer(peer, `${preferredAddressOf(peer)},nats://${hostOf(peer)}`);
  }

  #onFrame(link: string, frame: number): void {
    const last = this.#lastReceived.get(link) ?? 0;
    assert.ok(frame > last, `${link}: frame ${frame} comes after frame ${last}`);
    this.#lastReceived.set(link, frame);
  }

  async restart(id: number): Promise<void> {
    const process = this.#processes.get(id)!;
    const isDark = this.lab.random.chance(0.5);
    process.kill();
    for (const broker of this.brokers) broker.processEnded(process, isDark);
    for (const peer of IDS) this.linkAddresses.delete(`${id}>${peer}`);
    await this.lab.sleep(this.lab.random.int(0, 500));
    await this.start(id);
  }

  /** Tries to send one frame from each running node to every other node. */
  sendAll(sizeBytes: number): void {
    for (const from of IDS)
      for (const to of IDS) {
        const frame = Buffer.alloc(sizeBytes);
        frame.writeUInt32LE(++this.#sent);
        if (from !== to && !this.#processes.get(from)!.paused) this.#transports.get(from)!.send(to, [frame]);
      }
  }

  async injectFault(): Promise<void> {
    const { random } = this.lab;
    const broker = random.pick(this.brokers);
    const id = random.pick(IDS);
    const lane = hostOf(id);
    const fault = random.pick([
      {},
      { blocked: true },
      { dropRate: 0.1 },
      { duplicateRate: 0.3 },
      { held: true },
    ]);
    const faults: (() => void | Promise<void>)[] = [
      () => broker.stop(),
      () => broker.start(),
      () => broker.reset(lane),
      () => broker.setAccess(lane, { blocked: random.chance(0.5) }),
      () => broker.setRoute(lane, hostOf(random.pick(IDS)), fault),
      () => this.#processes.get(id)!.pause(),
      () => this.#processes.get(id)!.resume(),
      () => this.restart(id),
    ];
    await random.pick(faults)();
  }

  heal(): void {
    for (const process of this.#processes.values()) process.resume();
    for (const broker of this.brokers) broker.heal();
  }

  /** Returns whether every node can deliver a frame to every other node. */
  async isFullyConnected(): Promise<boolean> {
    const before = this.#sent;
    this.sendAll(4);
    await this.lab.sleep(5);
    const passed = [...this.#lastReceived.values()].filter((frame) => frame > before);
    return passed.length === IDS.length * (IDS.length - 1);
  }

  async until(what: string, withinMs: number, holds: () => boolean | Promise<boolean>): Promise<void> {
    const deadlineMs = this.lab.scheduler.nowMs + withinMs;
    while (!(await holds())) {
      assert.ok(this.lab.scheduler.nowMs < deadlineMs, `not within ${withinMs} ms: ${what}`);
      await this.lab.sleep(20);
    }
  }

  async close(): Promise<void> {
    await Promise.all([...this.#transports.values()].map((transport) => transport.close()));
  }
}

async function run(seed: number): Promise<void> {
  const cluster = new Cluster(seed);
  const { lab } = cluster;
  const { random } = lab;
  await lab.scheduler.drive(async () => {
    for (const id of IDS) await cluster.start(id);
    for (let faults = random.int(1, 12); faults > 0; faults--) {
      await cluster.injectFault();
      for (let rounds = random.int(1, 20); rounds > 0; rounds--) {
        cluster.sendAll(random.pick([4, 900, 30_000]));
        await lab.sleep(random.pick([1, 5, 100, 400]));
      }
    }
    cluster.heal();
    await cluster.until('every node reaches every other one', RECOVERY_TIMEOUT_MS, () =>
      cluster.isFullyConnected(),
    );
    await cluster.until('the better way is used', FAILBACK_TIMEOUT_MS, () =>
      IDS.every((from) =>
        IDS.every(
          (to) => from === to || cluster.linkAddresses.get(`${from}>${to}`) === preferredAddressOf(to),
        ),
      ),
    );
    await cluster.close();
  });
}

test(`reconnects all nodes over the broker after each of ${SEEDS} random fault plans`, async () => {
  const first = firstSeed();
  for (let seed = first; seed < first + SEEDS; seed++)
    await run(seed).catch((cause: unknown) => {
      throw new Error(`seed ${seed}: ${messageOf(cause)}`, { cause });
    });
});

test.run();

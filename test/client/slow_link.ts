/**
 * Connects a client and a node in virtual time, over a link with limited bandwidth in each direction.
 *
 * Writes are buffered without limit, as with large socket buffers, so the sender cannot see how much has
 * arrived.
 */
import { startTcpListener, type TcpListener } from '../../src/api/tcp/listener.ts';
import { ClusterClient } from '../../src/client/cluster/cluster_client.ts';
import { TcpChannel } from '../../src/client/cluster/tcp_channel.ts';
import { createStore } from '../../src/client/store.ts';
import type { Store } from '../../src/client/types/store_types.ts';
import { parseConfig } from '../../src/foundation/settings/config.ts';
import type { ByteStream, Dial, Listen, ListenEvents } from '../../src/foundation/streams/byte_stream.ts';
import { Scheduler } from '../../src/sim/core/scheduler.ts';
import { SeededRandom } from '../../src/sim/core/seeded_random.ts';
import { MachineClock, SimProcess } from '../../src/sim/core/sim_process.ts';
import { FakeService, FakeStore } from '../api/fake_service.ts';

const ADDRESS = 'node-1:7400';
const CHUNK_BYTES = 16 * 1024;
const DEADLINE_MS = 1_200_000;

export interface SlowLink {
  /** Bandwidth in bytes per millisecond. 0 blocks all traffic. */
  rate: number;
  /** Bytes delivered to the node (`up`) and to the client (`down`). */
  readonly carried: { up: number; down: number };
  readonly connections: number;
  readonly service: FakeService;
  readonly store: Store;
  nowMs(): number;
  sleep(ms: number): Promise<void>;
}

/** One end of a connection. */
class SlowStream implements ByteStream {
  readonly writableLength = 0;
  destroyed = false;
  peer!: SlowStream;
  readonly #process: SimProcess;
  readonly #link: { rate: number; latencyMs: number };
  readonly #onDelivered: (sizeBytes: number) => void;
  readonly #listeners = new Map<string, ((value: never) => void)[]>();
  #queue: Uint8Array[] = [];
  #busy = false;
  #ending = false;

  constructor(
    process: SimProcess,
    link: { rate: number; latencyMs: number },
    carried: (sizeBytes: number) => void,
  ) {
    this.#process = process;
    this.#link = link;
    this.#onDelivered = carried;
  }

  on(event: string, listener: (value: never) => void): this {
    this.#listeners.set(event, [...(this.#listeners.get(event) ?? []), listener]);
    return this;
  }

  write(bytes: Uint8Array): void {
    for (let at = 0; at < bytes.length; at += CHUNK_BYTES)
      this.#queue.push(new Uint8Array(bytes.subarray(at, at + CHUNK_BYTES)));
    this.#transmit();
  }

  end(passedOn?: () => void): void {
    this.#ending = true;
    if (passedOn !== undefined) this.on('passedOn', passedOn);
    this.#transmit();
  }

  destroy(): void {
    if (this.destroyed) return;
    this.destroyed = true;
    this.#process.after(0, () => {
      this.#emit('close');
      if (!this.peer.destroyed) this.peer.#emit('end');
      this.peer.destroy();
    });
  }

  pause(): void {}
  resume(): void {}

  #transmit(): void {
    if (this.#busy || this.destroyed) return;
    const next = this.#queue[0];
    if (next === undefined) {
      if (!this.#ending) return;
      this.#emit('passedOn');
      this.destroy();
      return;
    }
    this.#busy = true;
    const { rate } = this.#link;
    this.#process.after(rate === 0 ? 1_000 : next.length / rate, () => {
      this.#busy = false;
      if (this.#link.rate > 0) {
        this.#queue.shift();
        this.#onDelivered(next.length);
        const deliver = (): void => {
          if (!this.peer.destroyed) this.peer.#emit('data', next);
        };
        if (this.#link.latencyMs === 0) deliver();
        else this.#process.after(this.#link.latencyMs, deliver);
      }
      this.#transmit();
    });
  }

  #emit(event: string, value?: Uint8Array): void {
    for (const listener of this.#listeners.get(event) ?? []) listener(value as never);
  }
}

/** Runs `body` with a store that is connected over a slow link. */
export async function withSlowLink(
  bytesPerMs: number,
  body: (link: SlowLink) => Promise<void>,
  { timeoutMs, latencyMs = 0 }: { timeoutMs?: number; latencyMs?: number } = {},
): Promise<void> {
  const scheduler = new Scheduler();
  const processOf = (lane: string): SimProcess =>
    new SimProcess(lane, scheduler, new MachineClock(scheduler, 0), new SeededRandom(lane));
  const [near, far] = [processOf('client'), processOf('node')];
  const state = { rate: bytesPerMs, latencyMs };
  const carried = { up: 0, down: 0 };
  let connections = 0;
  let accept: ListenEvents['accept'] = () => undefined;
  const listen: Listen = async (_address, events) => {
    accept = events.accept;
    return { address: ADDRESS, close: async () => undefined };
  };
  const dial: Dial = () => {
    connections++;
    const client = new SlowStream(near, state, (sizeBytes) => {
      carried.up += sizeBytes;
    });
    const node = new SlowStream(far, state, (sizeBytes) => {
      carried.down += sizeBytes;
    });
    client.peer = node;
    node.peer = client;
    near.after(0, () => accept(node));
    return client;
  };
  await scheduler.drive(
    async () => {
      const { server: config, limits } = parseConfig({});
      const data = new FakeStore();
      const service = new FakeService(data, 1);
      const member = {
        id: 1,
        peerAddress: 'p:1',
        clientAddress: ADDRESS,
        role: 'voter',
        leader: true,
      } as const;
      data.members = [{ ...member, matchIndex: undefined }];
      const door: TcpListener = await startTcpListener({ service, config, limits, ports: far.ports, listen });
      const cluster = new ClusterClient({ endpoints: [ADDRESS], ports: near.ports, dial, timeoutMs });
      const store = createStore({
        channel: new TcpChannel(cluster),
        limits,
        ports: near.ports,
        maxSessionResults: limits.maxSessionResults,
      });
      try {
        await body({
          get rate() {
            return state.rate;
          },
          set rate(rate) {
            state.rate = rate;
          },
          get connections() {
            return connections;
          },
          carried,
          service,
          store,
          nowMs: () => scheduler.nowMs,
          sleep: (ms) => far.sleep(ms),
        });
      } finally {
        await store.close();
        await door.close();
      }
    },
    { deadlineMs: DEADLINE_MS },
  );
}

/** Real members in this process, each behind links that a test can slow down or pause, with counted calls. */

import type { Socket } from 'node:net';
import { silentLogger } from '../../src/foundation/observability/logger.ts';
import type { ConfigInput } from '../../src/foundation/settings/config.ts';
import { type Server, startServer } from '../../src/server/start_server.ts';
import type { ServiceCall } from '../../src/service/pipeline.ts';
import { freePorts } from '../support/free_ports.ts';
import { temporaryDirectory } from '../support/processes.ts';
import { TcpProxy } from '../support/tcp_proxy.ts';
import { testPorts } from '../support/virtual_time.ts';
import { until } from '../support/waiting.ts';

const addressOf = (port: number): string => `127.0.0.1:${port}`;

/** Delays or holds back what a proxy sends to its target, and keeps it in order. */
class Link {
  delayMs = 0;
  isPaused = false;
  readonly #held: { readonly to: Socket; readonly chunk: Uint8Array; readonly atMs: number }[] = [];
  readonly #timer = setInterval(() => this.#deliver(), 5);
  readonly #proxy: TcpProxy;

  constructor(proxy: TcpProxy) {
    this.#proxy = proxy;
    proxy.toServer = (chunk, to) => {
      this.#held.push({ to, chunk, atMs: testPorts.clock.monotonicMs() });
      this.#deliver();
      return false;
    };
  }

  #deliver(): void {
    const dueMs = testPorts.clock.monotonicMs() - this.delayMs;
    while (!this.isPaused && this.#held[0] !== undefined && this.#held[0].atMs <= dueMs) {
      const { to, chunk } = this.#held.shift()!;
      if (!to.destroyed) to.write(chunk);
    }
  }

  close(): Promise<void> {
    clearInterval(this.#timer);
    return this.#proxy.close();
  }
}

export interface LinkedMember {
  readonly server: Server;
  readonly clients: Link;
  readonly peers: Link;
  /** The number of successful calls, by operation. */
  readonly answered: Map<string, number>;
  /** Runs before each call, and may refuse it. */
  onCall: ((call: ServiceCall) => void) | undefined;
  stop(): Promise<void>;
}

export class LinkedMembers {
  readonly all: LinkedMember[] = [];
  readonly endpoints: string[] = [];

  /** Starts three voters, and then the learners. */
  static async start(learners: number, config: ConfigInput = {}): Promise<LinkedMembers> {
    const members = new LinkedMembers();
    for (let at = 0; at < 3 + learners; at++) await members.#add(at >= 3, config);
    const { service } = members.all[0]!.server;
    const voters = async () => (await service.members()).members.filter(({ role }) => role === 'voter');
    await until(async () => (await voters()).length === 3, 'three voters', 30_000);
    return members;
  }

  async #add(learner: boolean, config: ConfigInput): Promise<void> {
    const [client, peer, clientLink, peerLink] = (await freePorts(4)) as [number, number, number, number];
    const links = {
      clients: new Link(await TcpProxy.start(addressOf(client), { port: clientLink })),
      peers: new Link(await TcpProxy.start(addressOf(peer), { port: peerLink })),
    };
    const answered = new Map<string, number>();
    let member: LinkedMember | undefined;
    const server = await startServer({
      path: `${temporaryDirectory()}/node`,
      logger: silentLogger,
      join: this.endpoints[0],
      learner,
      config: {
        ...config,
        storage: { durability: 'os' },
        server: {
          clientListen: addressOf(client),
          peerListen: addressOf(peer),
          clientAdvertise: addressOf(clientLink),
          peerAdvertise: addressOf(peerLink),
          etcdListen: 'none',
        },
      },
      middleware: [
        {
          begin: (call) => member?.onCall?.(call),
          end({ operation }, _tookMs, error) {
            if (error === undefined) answered.set(operation, (answered.get(operation) ?? 0) + 1);
          },
        },
      ],
    });
    let stopping: Promise<void> | undefined;
    const stop = (): Promise<void> => {
      stopping ??= server.stop().finally(() => Promise.all([links.clients.close(), links.peers.close()]));
      return stopping;
    };
    member = { server, ...links, answered, onCall: undefined, stop };
    await server.whenLed(30_000);
    this.all.push(member);
    this.endpoints.push(addressOf(clientLink));
  }

  /** The member that leads in the highest term. */
  get leader(): LinkedMember {
    const termOf = ({ server }: LinkedMember): number => {
      const { leader, nodeId, term } = server.service.summary();
      return leader === nodeId ? term : 0;
    };
    return this.all.toSorted((a, b) => termOf(b) - termOf(a))[0]!;
  }

  /** The voters that do not lead. */
  get followers(): LinkedMember[] {
    const { leader } = this;
    return this.all.slice(0, 3).filter((one) => one !== leader);
  }

  /** Returns how many calls of an operation each member has answered during `work`. */
  async count(operation: string, work: () => Promise<unknown>): Promise<number[]> {
    for (const { answered } of this.all) answered.clear();
    await work();
    return this.all.map(({ answered }) => answered.get(operation) ?? 0);
  }

  heal(): void {
    for (const member of this.all) {
      member.onCall = undefined;
      for (const link of [member.clients, member.peers]) Object.assign(link, { delayMs: 0, isPaused: false });
    }
  }

  async stop(): Promise<void> {
    this.heal();
    await Promise.all(this.all.map((member) => member.stop()));
  }
}

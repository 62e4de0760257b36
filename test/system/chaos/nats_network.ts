/**
 * A network in which nodes communicate over NATS as well as the TCP proxies. It has one NATS server or a
 * cluster of three, each of which can be killed.
 *
 * NATS cannot partition two nodes while both still reach a third. A fault therefore applies to a node's link
 * to (or from) the servers only once it is set to (or from) all other nodes.
 */

import { freePorts } from '../../support/free_ports.ts';
import { NatsServer } from '../../support/nats_server.ts';
import type { LinkFault } from './link.ts';
import { type Addresses, type Network, ProxyNetwork } from './network.ts';
import { recordResource } from './resources.ts';

/** Multi-megabyte values and snapshots are sent in chunks of this size. */
const MAX_PAYLOAD_BYTES = 64 * 1024;
const NATS_ENDPOINT_NAME = 'nats';

export class NatsNetwork implements Network {
  readonly kind = 'nats';
  readonly servers: readonly NatsServer[];
  readonly #proxies: ProxyNetwork;
  /** The proxies between the nodes and the NATS servers. */
  readonly #natsProxies: ProxyNetwork;
  readonly #nodes: (() => string)[] = [];
  readonly #faults = new Map<string, LinkFault>();

  private constructor(proxies: ProxyNetwork, toServers: ProxyNetwork, servers: readonly NatsServer[]) {
    this.#proxies = proxies;
    this.#natsProxies = toServers;
    this.servers = servers;
  }

  static async open(
    random: () => number,
    binary: string,
    count: number,
    directory: string,
  ): Promise<NatsNetwork> {
    const routes = (await freePorts(count)).map((port) => `nats://127.0.0.1:${port}`);
    const servers = routes.map((route, i) => {
      const others = routes.filter((other) => other !== route).join(', ');
      const cluster = `cluster { name: chaos, listen: "${new URL(route).host}", no_advertise: true, routes: [${others}] }`;
      const config = `server_name: s${i + 1}\nmax_payload: ${MAX_PAYLOAD_BYTES}\n${count > 1 ? cluster : ''}`;
      return new NatsServer(binary, config, (pid) => recordResource(directory, { kind: 'process', pid }));
    });
    await Promise.all(servers.map((server) => server.start()));
    const proxies = await ProxyNetwork.open(random);
    return new NatsNetwork(proxies, proxies.createSibling(), servers);
  }

  async setUpNode(slot: number, name: () => string): Promise<Addresses> {
    this.#nodes.push(name);
    const addresses = await this.#proxies.setUpNode(slot, name);
    const doors = this.servers.map(({ address }) =>
      this.#natsProxies.openProxy(name, NATS_ENDPOINT_NAME, address),
    );
    return { ...addresses, nats: { servers: (await Promise.all(doors)).join(), name: `slot-${slot}` } };
  }

  commandPrefix(): readonly string[] {
    return [];
  }

  set(from: string, to: string, fault: LinkFault | undefined): void {
    this.#proxies.set(from, to, fault);
    const nodes = this.#nodes.map((name) => name());
    if (!nodes.includes(from) || !nodes.includes(to)) return;
    const way = (a: string, b: string): string => `${a} ${b}`;
    if (fault === undefined) this.#faults.delete(way(from, to));
    else this.#faults.set(way(from, to), fault);
    const isCut = (ways: readonly string[]): boolean => ways.every((one) => this.#faults.has(one));
    const others = (node: string): string[] => nodes.filter((other) => other !== node);
    const allOut = isCut(others(from).map((other) => way(from, other)));
    const allIn = isCut(others(to).map((other) => way(other, to)));
    this.#natsProxies.set(from, NATS_ENDPOINT_NAME, allOut ? fault : undefined);
    this.#natsProxies.set(NATS_ENDPOINT_NAME, to, allIn ? fault : undefined);
  }

  overtake(from: string, to: string, lateMs: number): void {
    this.#proxies.overtake(from, to, lateMs);
    this.#natsProxies.overtake(from, NATS_ENDPOINT_NAME, lateMs);
  }

  heal(): void {
    this.#faults.clear();
    this.#proxies.heal();
    this.#natsProxies.heal();
  }

  async close(): Promise<void> {
    await Promise.all([this.#proxies.close(), this.#natsProxies.close()]);
    await Promise.all(this.servers.map((server) => server.stop()));
  }

  /** The kilobytes that nodes have sent to peers or clients through NATS. */
  get forwardedKilobytes(): number {
    return Math.round(this.#natsProxies.links.counts.bytesPassed / 1000);
  }

  report(): string {
    const servers = `${this.servers.length} NATS servers: ${this.#natsProxies.report()}`;
    return `${this.#proxies.report()}; ${servers}`;
  }
}

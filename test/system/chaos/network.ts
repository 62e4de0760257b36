/**
 * The fault-injection interface to a round's network, implemented by loopback proxies or network namespaces.
 *
 * Endpoints have names: `nodeEnd` names a node, and a client uses its own name. A node gets its addresses by
 * slot before it has an ID, so `name` is evaluated when a connection opens.
 */
import { createServer, type Socket } from 'node:net';
import { freePorts } from '../../support/free_ports.ts';
import { listenAddressOfDialer } from './dialing_process.ts';
import { clientName, peerName } from './hello_names.ts';
import type { LinkFault } from './link.ts';
import { Links } from './links.ts';

/** The listen and advertised addresses of a node. */
export interface Addresses {
  readonly clientListen: string;
  readonly peerListen: string;
  readonly clientAdvertise: string;
  readonly peerAdvertise: string;
  /** The NATS server addresses and the node's name on NATS. */
  readonly nats?: { readonly servers: string; readonly name: string };
}

export interface Network {
  /** The network type, as shown in the round's report. */
  readonly kind: 'proxy' | 'namespaces' | 'nats';
  /** Sets up networking for the node in `slot` and returns its addresses. */
  setUpNode(slot: number, name: () => string): Promise<Addresses>;
  /** Returns the command prefix for starting the node in `slot`. */
  commandPrefix(slot: number): readonly string[];
  /** Sets or clears the fault on the link from `from` to `to`. */
  set(from: string, to: string, fault: LinkFault | undefined): void;
  /** Breaks connections so that data on new connections overtakes the data in flight. */
  overtake(from: string, to: string, lateMs: number): void;
  heal(): void;
  close(): Promise<void>;
  /** Returns traffic and fault statistics for the round's report. */
  report(): string;
}

const FIRST_PORT = 20_000;

export class ProxyNetwork implements Network {
  readonly kind = 'proxy';
  readonly links: Links;
  readonly #host: string;
  readonly #random: () => number;
  #nextPort = FIRST_PORT;
  /** Node names by peer listen address. */
  readonly #names = new Map<string, () => string>();

  constructor(host: string, random: () => number) {
    this.#host = host;
    this.#random = random;
    this.links = new Links(random);
  }

  static async open(random: () => number): Promise<ProxyNetwork> {
    return new ProxyNetwork(await uniqueLoopback(), random);
  }

  /** Creates a second proxy network on the same host, with separate faults and counters. */
  createSibling(): ProxyNetwork {
    const other = new ProxyNetwork(this.#host, this.#random);
    other.#nextPort = FIRST_PORT + 1_000;
    return other;
  }

  async setUpNode(_slot: number, name: () => string): Promise<Addresses> {
    const host = this.#host;
    const [client, peer, clientListener, peerListener] = (await this.#ports()) as [
      number,
      number,
      number,
      number,
    ];
    await this.links.open({
      name,
      target: `${host}:${client}`,
      host,
      port: clientListener,
      nameOf: clientName,
    });
    this.#names.set(`${host}:${peer}`, name);
    const tlsDialer = (near: Socket): string | undefined =>
      this.#names.get(listenAddressOfDialer(near) ?? '')?.();
    const target = `${host}:${peer}`;
    await this.links.open({ name, target, host, port: peerListener, nameOf: peerName, tlsDialer });
    return {
      clientListen: `${host}:${client}`,
      peerListen: `${host}:${peer}`,
      clientAdvertise: `${host}:${clientListener}`,
      peerAdvertise: `${host}:${peerListener}`,
    };
  }

  /** Opens a proxy from one node to a third-party server. Returns the address that the node must dial. */
  async openProxy(dialer: () => string, name: string, target: string): Promise<string> {
    const [port = 0] = await this.#ports();
    await this.links.open({ name: () => name, target, host: this.#host, port, dialer });
    return `${this.#host}:${port}`;
  }

  commandPrefix(): readonly string[] {
    return [];
  }

  set(from: string, to: string, fault: LinkFault | undefined): void {
    this.links.set(from, to, fault);
  }

  overtake(from: string, to: string, lateMs: number): void {
    this.links.overtake(from, to, lateMs);
  }

  heal(): void {
    this.links.heal();
  }

  close(): Promise<void> {
    return this.links.close();
  }

  report(): string {
    const { connections, resets, bytesPassed, bytesSwallowed } = this.links.counts;
    return `${connections} connections, ${resets} reset, ${bytesPassed} bytes passed, ${bytesSwallowed} swallowed`;
  }

  async #ports(): Promise<number[]> {
    if (this.#host === '127.0.0.1') return freePorts(4);
    const first = this.#nextPort;
    this.#nextPort += 4;
    return [first, first + 1, first + 2, first + 3];
  }
}

/**
 * Returns a loopback address unique to this process, so that no other test takes a node's ports while it is
 * down. Falls back to 127.0.0.1.
 */
async function uniqueLoopback(): Promise<string> {
  const { pid } = process;
  const host = `127.${64 + ((pid >>> 16) & 63)}.${(pid >>> 8) & 255}.${pid & 255}`;
  const server = createServer();
  const works = await new Promise<boolean>((resolve) => {
    server.once('error', () => resolve(false));
    server.listen(FIRST_PORT, host, () => server.close(() => resolve(true)));
  });
  return works ? host : '127.0.0.1';
}

/**
 * A network built from Linux network namespaces, one per node, joined by a bridge. Clients run outside the
 * namespaces and connect through the bridge's address.
 *
 * Faults drop packets, so connections notice them only through their own timeouts. A bogus neighbour (ARP)
 * entry blackholes one direction of a link using only iproute2. The proxy faults map as follows:
 * - Cut, silent and held links drop packets.
 * - A delay throttles the node's whole interface, because real delays need a kernel module that is often
 *   missing.
 * - An overtake takes the interface down briefly.
 *
 * All clients share one address, so a fault between one client and a node affects every client of that node.
 *
 * Requires root and iproute2. `namespaceProblem` reports what is missing.
 */
import { spawnSync } from 'node:child_process';
import type { LinkFault } from './link.ts';
import type { Addresses, Network } from './network.ts';
import { recordResource } from './resources.ts';

const CLIENT_PORT = 7400;
const PEER_PORT = 7401;
const BRIDGE_HOST = 254;
const BLACKHOLE_MAC = '02:00:00:00:00:01';
const DOWN_MS = 150;

/** Returns the reason why network namespaces are unavailable, or undefined if they work. */
export function namespaceProblem(): string | undefined {
  const name = `kvp${process.pid}`;
  const attempts = [
    ['netns', 'add', name],
    ['link', 'add', `${name}b`, 'type', 'bridge'],
    ['link', 'add', `${name}v`, 'type', 'veth', 'peer', 'name', `${name}w`],
  ];
  const failed = attempts.map((args) => tryIp(args)).find((result) => result !== undefined);
  for (const args of [
    ['link', 'delete', `${name}v`],
    ['link', 'delete', `${name}b`],
    ['netns', 'delete', name],
  ])
    tryIp(args);
  return failed;
}

export class NamespaceNetwork implements Network {
  readonly kind = 'namespaces';
  readonly #directory: string;
  readonly #prefix = `kc${process.pid}`;
  readonly #subnet = `10.${96 + ((process.pid >>> 8) & 31)}.${process.pid & 255}`;
  readonly #slots = new Map<number, () => string>();
  /** MAC addresses by host number. */
  readonly #macAddresses = new Map<number, string>();
  readonly #cutLinks = new Set<string>();
  readonly #throttled = new Set<number>();
  #changes = 0;

  constructor(directory: string) {
    this.#directory = directory;
    const bridge = `${this.#prefix}b`;
    recordResource(directory, { kind: 'link', name: bridge });
    runIp(['link', 'add', bridge, 'type', 'bridge', 'forward_delay', '0', 'stp_state', '0']);
    runIp(['addr', 'add', `${this.#subnet}.${BRIDGE_HOST}/24`, 'dev', bridge]);
    runIp(['link', 'set', bridge, 'address', macAddressOf(BRIDGE_HOST), 'up']);
    this.#macAddresses.set(BRIDGE_HOST, macAddressOf(BRIDGE_HOST));
  }

  async setUpNode(slot: number, name: () => string): Promise<Addresses> {
    const { namespace, outer } = this.#names(slot);
    this.#slots.set(slot, name);
    recordResource(this.#directory, { kind: 'namespace', name: namespace });
    recordResource(this.#directory, { kind: 'link', name: outer });
    runIp(['netns', 'add', namespace]);
    runIp(['link', 'add', outer, 'type', 'veth', 'peer', 'name', 'eth0', 'netns', namespace]);
    runIp(['link', 'set', outer, 'master', `${this.#prefix}b`, 'up']);
    runIp(['-n', namespace, 'link', 'set', 'eth0', 'address', macAddressOf(slot), 'up']);
    runIp(['-n', namespace, 'link', 'set', 'lo', 'up']);
    runIp(['-n', namespace, 'addr', 'add', `${this.#subnet}.${slot}/24`, 'dev', 'eth0']);
    this.#macAddresses.set(slot, macAddressOf(slot));
    const address = `${this.#subnet}.${slot}`;
    return {
      clientListen: `${address}:${CLIENT_PORT}`,
      peerListen: `${address}:${PEER_PORT}`,
      clientAdvertise: `${address}:${CLIENT_PORT}`,
      peerAdvertise: `${address}:${PEER_PORT}`,
    };
  }

  commandPrefix(slot: number): readonly string[] {
    return ['ip', 'netns', 'exec', this.#names(slot).namespace];
  }

  set(from: string, to: string, fault: LinkFault | undefined): void {
    const [source, destination] = [this.#hostOf(from), this.#hostOf(to)];
    if (source === destination) return;
    this.#changes++;
    if (fault?.kind === 'delayed' || fault?.kind === 'throttled') {
      this.#throttle(source === BRIDGE_HOST ? destination : source, fault);
      return;
    }
    this.#setBlackhole(source, destination, fault !== undefined);
    if (fault === undefined && source !== BRIDGE_HOST) this.#throttle(source, undefined);
  }

  overtake(from: string): void {
    const slot = this.#hostOf(from);
    if (slot === BRIDGE_HOST) return;
    const { outer } = this.#names(slot);
    this.#changes++;
    runIp(['link', 'set', outer, 'down']);
    // Taking the interface down loses only the packets in flight.
    setTimeout(() => tryIp(['link', 'set', outer, 'up']), DOWN_MS);
  }

  heal(): void {
    for (const way of [...this.#cutLinks]) {
      const [source, destination] = way.split(' ').map(Number) as [number, number];
      this.#setBlackhole(source, destination, false);
    }
    for (const slot of [...this.#throttled]) this.#throttle(slot, undefined);
    for (const slot of this.#slots.keys()) runIp(['link', 'set', this.#names(slot).outer, 'up']);
  }

  async close(): Promise<void> {
    for (const slot of this.#slots.keys()) {
      const { namespace, outer } = this.#names(slot);
      tryIp(['link', 'delete', outer]);
      tryIp(['netns', 'delete', namespace]);
    }
    tryIp(['link', 'delete', `${this.#prefix}b`]);
  }

  report(): string {
    return `${this.#slots.size} namespaces, ${this.#changes} changes of links`;
  }

  #names(slot: number): { namespace: string; outer: string } {
    return { namespace: `${this.#prefix}n${slot}`, outer: `${this.#prefix}v${slot}` };
  }

  #hostOf(end: string): number {
    for (const [slot, name] of this.#slots) if (name() === end) return slot;
    return BRIDGE_HOST;
  }

  #setBlackhole(source: number, destination: number, cut: boolean): void {
    const way = `${source} ${destination}`;
    if (this.#cutLinks.has(way) === cut) return;
    const inside = source === BRIDGE_HOST ? [] : ['-n', this.#names(source).namespace];
    const device = source === BRIDGE_HOST ? `${this.#prefix}b` : 'eth0';
    const hardware = cut ? BLACKHOLE_MAC : this.#macAddresses.get(destination)!;
    const address = `${this.#subnet}.${destination}`;
    runIp([...inside, 'neigh', 'replace', address, 'lladdr', hardware, 'dev', device, 'nud', 'permanent']);
    if (cut) this.#cutLinks.add(way);
    else this.#cutLinks.delete(way);
  }

  #throttle(slot: number, fault: LinkFault | undefined): void {
    if (fault === undefined && !this.#throttled.has(slot)) return;
    const inside = ['netns', 'exec', this.#names(slot).namespace, 'tc', 'qdisc'];
    if (fault === undefined) {
      this.#throttled.delete(slot);
      tryIp([...inside, 'delete', 'dev', 'eth0', 'root']);
      return;
    }
    const bytesPerSecond = fault.kind === 'throttled' ? fault.bytesPerSecond : 200_000;
    const rate = ['rate', `${bytesPerSecond * 8}bit`, 'burst', '16kb', 'latency', '300ms'];
    // If the kernel lacks the tbf qdisc too, the step has no effect. The report counts link changes, not
    // their effects.
    if (tryIp([...inside, 'replace', 'dev', 'eth0', 'root', 'tbf', ...rate]) === undefined)
      this.#throttled.add(slot);
  }
}

function macAddressOf(host: number): string {
  return `02:6b:76:00:00:${host.toString(16).padStart(2, '0')}`;
}

/** Runs `ip`. Returns an error message, or undefined on success. */
function tryIp(args: readonly string[]): string | undefined {
  const { status, stderr, error } = spawnSync('ip', args);
  if (status === 0) return undefined;
  return `ip ${args.join(' ')}: ${error?.message ?? stderr.toString().trim()}`;
}

function runIp(args: readonly string[]): void {
  const problem = tryIp(args);
  if (problem !== undefined) throw new Error(problem);
}

/**
 * Executes a fault plan on a running cluster. Each fault starts at its scheduled time and is cleared after
 * its duration.
 *
 * A step resolves its target nodes when it starts. If it does not apply (no leader, or too few nodes to
 * remove one), it is skipped and logged. Network faults can overlap: the last fault set on a link wins, and
 * the end of any of them heals the link.
 */
import { KvError } from '../../../src/foundation/errors.ts';
import { type Cluster, isTransient, type Member } from './cluster.ts';
import type { LinkFault } from './link.ts';
import { NatsNetwork } from './nats_network.ts';
import type { Addresses, Network } from './network.ts';
import { type Fault, formatStep, type PeerTransports, type Plan, type Step, type Target } from './plan.ts';
import { fillDisk, freeDiskSpace } from './small_disk.ts';

const LEADER_TIMEOUT_MS = 700;
const OVERTAKE_EVERY_MS = 250;

export interface FaultsOptions {
  readonly plan: Plan;
  readonly cluster: Cluster;
  readonly network: Network;
  readonly clients: readonly string[];
  readonly canFillDisks: boolean;
  readonly note: (text: string) => void;
}

export class Faults {
  readonly counts = new Map<string, number>();
  readonly #options: FaultsOptions;
  #stopping = false;
  #wake: (() => void)[] = [];

  constructor(options: FaultsOptions) {
    this.#options = options;
  }

  /** Runs all steps. Resolves when the last fault has been cleared. */
  async run(): Promise<void> {
    const beganMs = performance.now();
    await Promise.all(
      this.#options.plan.steps.map(async (step) => {
        await this.#sleep(step.atMs - (performance.now() - beganMs));
        if (this.#stopping) return;
        this.#options.note(formatStep(step));
        try {
          if (await this.#runStep(step)) this.counts.set(step.kind, (this.counts.get(step.kind) ?? 0) + 1);
          else this.#options.note(`  ${step.kind}: not now`);
        } catch (error) {
          if (!isTransient(error)) throw error;
          this.#options.note(`  ${step.kind}: ${error instanceof KvError ? error.code : error}`);
        }
      }),
    );
  }

  /** Cancels the steps that have not started and clears active faults immediately. */
  stop(): void {
    this.#stopping = true;
    for (const wake of this.#wake.splice(0)) wake();
  }

  #sleep(ms: number): Promise<void> {
    if (ms <= 0 || this.#stopping) return Promise.resolve();
    return new Promise((resolve) => {
      const timer = setTimeout(resolve, ms);
      this.#wake.push(() => {
        clearTimeout(timer);
        resolve();
      });
    });
  }

  async #runStep(step: Step): Promise<boolean> {
    const { cluster } = this.#options;
    switch (step.kind) {
      case 'kill':
        return this.#stopAndRestart(await this.#resolveTarget(step.node), step.forMs, (member) =>
          cluster.kill(member),
        );
      case 'restart':
        return this.#stopAndRestart(await this.#resolveTarget(step.node), step.forMs, (member) =>
          cluster.stop(member),
        );
      case 'killAll':
        await Promise.all(
          cluster.running.map((member) =>
            this.#stopAndRestart(member, step.forMs, () => cluster.kill(member)),
          ),
        );
        return true;
      case 'pause':
        return this.#pauseNode(await this.#resolveTarget(step.node), step.forMs);
      case 'clock':
        return this.#shiftClock(await this.#resolveTarget(step.node), step.offsetMs, step.forMs);
      case 'fullDisk':
        return this.#fillDisk(cluster.member(step.node), step.forMs);
      case 'moveLeader':
        await cluster.admin.moveLeader(0, { timeoutMs: 3_000 });
        return true;
      case 'addNode':
        await cluster.add(() => this.#stopping);
        return true;
      case 'removeNode':
        return this.#remove(await this.#resolveTarget(step.node));
      case 'killServer':
        return this.#killServer(step.server, step.forMs);
      case 'moveWay':
        return this.#switchTransport(step.to);
      case 'overtake':
        return this.#overtake(await this.#resolveTarget(step.node), step.lateMs, step.forMs);
      default:
        return this.#applyLinkFaults(await this.#affectedLinks(step), step.forMs);
    }
  }

  /** Resolves a target to a currently running member. */
  async #resolveTarget(target: Target): Promise<Member | undefined> {
    const { cluster } = this.#options;
    const { running } = cluster;
    if (target === 'leader') {
      const leader = await cluster.leader(LEADER_TIMEOUT_MS).catch(() => undefined);
      return leader?.running ? leader : running[0];
    }
    return running.find((member) => member.slot >= target) ?? running[0];
  }

  async #stopAndRestart(
    member: Member | undefined,
    forMs: number,
    end: (member: Member) => Promise<void>,
  ): Promise<boolean> {
    if (member === undefined || !member.running) return false;
    await end(member);
    await this.#sleep(forMs);
    if (member.state === 'down') await this.#options.cluster.startMember(member);
    return true;
  }

  async #pauseNode(member: Member | undefined, forMs: number): Promise<boolean> {
    const { cluster } = this.#options;
    if (member?.state !== 'up') return false;
    cluster.pause(member);
    await this.#sleep(forMs);
    cluster.resume(member);
    return true;
  }

  async #shiftClock(member: Member | undefined, offsetMs: number, forMs: number): Promise<boolean> {
    const { cluster } = this.#options;
    if (member === undefined) return false;
    cluster.setClock(member, offsetMs);
    await this.#sleep(forMs);
    cluster.setClock(member, 0);
    return true;
  }

  async #fillDisk(member: Member | undefined, forMs: number): Promise<boolean> {
    if (!this.#options.canFillDisks || member?.smallDisk !== true || !member.running) return false;
    fillDisk(member.dataDirectory);
    await this.#sleep(forMs);
    freeDiskSpace(member.dataDirectory);
    return true;
  }

  async #remove(member: Member | undefined): Promise<boolean> {
    const { cluster } = this.#options;
    const { members } = await cluster.membership();
    const voters = members.filter(({ role }) => role === 'voter');
    if (member === undefined || voters.length < 3) return false;
    await cluster.remove(member);
    return true;
  }

  async #killServer(number: number, forMs: number): Promise<boolean> {
    const { network } = this.#options;
    const server = network instanceof NatsNetwork ? network.servers[number] : undefined;
    if (server?.running !== true) return false;
    await server.kill();
    await this.#sleep(forMs);
    await server.start();
    return true;
  }

  /** Switches the peer transport one member at a time, as an operator would. */
  async #switchTransport(to: PeerTransports): Promise<boolean> {
    const { cluster } = this.#options;
    const members = cluster.members.filter(({ id, addresses }) => id !== 0 && addresses.nats !== undefined);
    for (const { id, addresses } of members)
      await cluster.admin.memberUpdate(
        id,
        { peerAddress: peerAddressOn(to, addresses) },
        { timeoutMs: 5_000 },
      );
    return members.length > 0;
  }

  async #overtake(member: Member | undefined, lateMs: number, forMs: number): Promise<boolean> {
    const { cluster, network } = this.#options;
    if (member === undefined) return false;
    const others = cluster.members.filter((other) => other !== member);
    const slow: LinkFault = { kind: 'delayed', delayMs: 30, jitterMs: 60 };
    for (const other of others) network.set(member.endpointName, other.endpointName, slow);
    for (let left = forMs; left > 0 && !this.#stopping; left -= OVERTAKE_EVERY_MS) {
      await this.#sleep(OVERTAKE_EVERY_MS);
      for (const other of others) network.overtake(member.endpointName, other.endpointName, lateMs);
    }
    for (const other of others) network.set(member.endpointName, other.endpointName, undefined);
    return true;
  }

  async #applyLinkFaults(linksBetween: readonly FaultyLink[], forMs: number): Promise<boolean> {
    const { network } = this.#options;
    for (const { from, to, how } of linksBetween) network.set(from, to, how);
    await this.#sleep(forMs);
    for (const { from, to } of linksBetween) network.set(from, to, undefined);
    return linksBetween.length > 0;
  }

  async #affectedLinks(fault: Fault): Promise<FaultyLink[]> {
    const { cluster, clients } = this.#options;
    const members = cluster.members.filter(({ id }) => id !== 0);
    const ends = members.map(({ endpointName }) => endpointName);
    switch (fault.kind) {
      case 'isolate': {
        const member = await this.#resolveTarget(fault.node);
        if (member === undefined) return [];
        return linksBetween([member.endpointName], ends, fault.ways, fault.how);
      }
      case 'clients': {
        const member = await this.#resolveTarget(fault.node);
        const client = fault.client === 0 ? clients : [clients[fault.client % clients.length]!];
        return member === undefined ? [] : linksBetween([member.endpointName], client, fault.ways, fault.how);
      }
      case 'split': {
        const inside = members
          .filter(({ slot }) => ((fault.mask >>> (slot - 1)) & 1) === 1)
          .map(({ endpointName }) => endpointName);
        return linksBetween(
          inside,
          ends.filter((end) => !inside.includes(end)),
          'both',
          fault.how,
        );
      }
      case 'pair': {
        const [a, b] = [await this.#resolveTarget(fault.a), await this.#resolveTarget(fault.b)];
        if (a === undefined || b === undefined) return [];
        return linksBetween([a.endpointName], [b.endpointName], fault.oneWay ? 'out' : 'both', fault.how);
      }
      case 'everywhere':
        return linksBetween(ends, ends, 'out', fault.how);
      default:
        return [];
    }
  }
}

function peerAddressOn(linksBetween: PeerTransports, { peerAdvertise, nats }: Addresses): string {
  const overNats = `nats://${nats?.name}`;
  if (linksBetween === 'tcp') return peerAdvertise;
  return linksBetween === 'nats' ? overNats : `${overNats},${peerAdvertise}`;
}

interface FaultyLink {
  readonly from: string;
  readonly to: string;
  readonly how: LinkFault;
}

function linksBetween(
  some: readonly string[],
  others: readonly string[],
  direction: 'in' | 'out' | 'both',
  how: LinkFault,
): FaultyLink[] {
  const found: FaultyLink[] = [];
  for (const a of some) {
    for (const b of others) {
      if (a === b) continue;
      if (direction !== 'in') found.push({ from: a, to: b, how });
      if (direction !== 'out') found.push({ from: b, to: a, how });
    }
  }
  return found;
}

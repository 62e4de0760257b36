/**
 * Generates the fault plan of a chaos round from a seed, before the round starts.
 *
 * The plan is plain data and deterministic, but its timing relative to cluster activity depends on the
 * machine. A step targets the current leader or a slot. Initial members have slots 1 to N, and joining nodes
 * get the next ones.
 *
 * Invariant: every fault ends within the round. The final heal clears any remaining effects.
 */
import type { ConfigInput } from '../../../src/foundation/settings/config.ts';
import { SeededRandom } from '../../support/random.ts';
import type { LinkFault } from './link.ts';

/** A slot or the current leader. If the slot's node is not running, the next running node is used. */
export type Target = number | 'leader';

export type Fault =
  /** SIGKILL, then restart. */
  | { readonly kind: 'kill'; readonly node: Target }
  | { readonly kind: 'killAll' }
  /** SIGTERM, then restart. */
  | { readonly kind: 'restart'; readonly node: Target }
  /** SIGSTOP, then SIGCONT. */
  | { readonly kind: 'pause'; readonly node: Target }
  /** Affects all peer links of one node: inbound, outbound or both. */
  | {
      readonly kind: 'isolate';
      readonly node: Target;
      readonly how: LinkFault;
      readonly ways: 'in' | 'out' | 'both';
    }
  /** Partitions the nodes whose slot bit is set in `mask` from the rest. */
  | { readonly kind: 'split'; readonly mask: number; readonly how: LinkFault }
  /** Affects the link between two nodes in one or both directions. Both still reach the other nodes. */
  | {
      readonly kind: 'pair';
      readonly a: Target;
      readonly b: Target;
      readonly how: LinkFault;
      readonly oneWay: boolean;
    }
  /** Affects every link between nodes. */
  | { readonly kind: 'everywhere'; readonly how: LinkFault }
  /** Repeatedly breaks a node's connections and delivers their in-flight data late. */
  | { readonly kind: 'overtake'; readonly node: Target; readonly lateMs: number }
  /** Affects the links between a client and a node. Client 0 means all clients. */
  | {
      readonly kind: 'clients';
      readonly client: number;
      readonly node: Target;
      readonly how: LinkFault;
      readonly ways: 'in' | 'out' | 'both';
    }
  | { readonly kind: 'fullDisk'; readonly node: number }
  /** The wall clock of a node jumps, and jumps back at the end. */
  | { readonly kind: 'clock'; readonly node: Target; readonly offsetMs: number }
  | { readonly kind: 'moveLeader' }
  | { readonly kind: 'addNode' }
  | { readonly kind: 'removeNode'; readonly node: Target }
  /** Kills a NATS server with SIGKILL, then restarts it. */
  | { readonly kind: 'killServer'; readonly server: number }
  /** Changes the peer address of every member while the workload runs. */
  | { readonly kind: 'moveWay'; readonly to: PeerTransports };

/** The transports listed in the members' peer addresses. */
export type PeerTransports = 'tcp' | 'nats' | 'natsAndTcp';

export type Step = Fault & { readonly atMs: number; readonly forMs: number };

export interface Plan {
  readonly seed: number;
  readonly nodes: number;
  readonly faultsMs: number;
  /** `namespaces` falls back to `proxy` if the machine does not support it. */
  readonly network: 'proxy' | 'namespaces' | 'nats';
  /** Whether the nodes connect to each other over TLS. */
  readonly tls: boolean;
  /** The number of NATS servers. 0 unless `network` is `nats`. */
  readonly servers: number;
  readonly clients: number;
  readonly watchers: number;
  readonly config: ConfigInput;
  readonly steps: readonly Step[];
}

export interface PlanOptions {
  readonly seed: number;
  readonly nodes?: number | undefined;
  readonly seconds: number;
  readonly network?: Plan['network'] | undefined;
  readonly tls?: boolean | undefined;
  /** Restricts the plan to these fault kinds. Defaults to all kinds. */
  readonly faults?: readonly string[] | undefined;
}

const KIB = 1024;
const MIB = 1024 * KIB;
const MAX_MEMBERSHIP_STEPS = 4;

/** Fault kinds and their selection weights. */
const FAULT_WEIGHTS: readonly (readonly [Fault['kind'], number])[] = [
  ['kill', 14],
  ['killAll', 3],
  ['restart', 6],
  ['pause', 12],
  ['isolate', 14],
  ['split', 8],
  ['pair', 8],
  ['everywhere', 5],
  ['overtake', 7],
  ['clients', 10],
  ['fullDisk', 6],
  ['clock', 5],
  ['moveLeader', 7],
  ['addNode', 4],
  ['removeNode', 4],
];

/** Additional fault kinds for the NATS network. */
const NATS_FAULT_WEIGHTS: typeof FAULT_WEIGHTS = [
  ['killServer', 12],
  ['moveWay', 16],
];

export function drawPlan(options: PlanOptions): Plan {
  const random = new SeededRandom(Math.imul(options.seed, 0x9e3779b1) ^ 0x5bd1e995);
  const nodes = options.nodes ?? (random.chance(0.75) ? 3 : 5);
  const faultsMs = options.seconds * 1000;
  const network = options.network ?? (options.seed % 4 === 3 ? 'namespaces' : 'proxy');
  const config = drawConfig(random);
  const possible = network === 'nats' ? [...FAULT_WEIGHTS, ...NATS_FAULT_WEIGHTS] : FAULT_WEIGHTS;
  const kinds = possible.filter(([kind]) => options.faults?.includes(kind) ?? true);
  // Vary the gap between faults, so that only some rounds let the cluster recover.
  const pace = random.pick([0.6, 1, 2]);
  const steps: Step[] = [];
  let membershipSteps = 0;
  for (let atMs = 500 + random.below(1000); atMs < faultsMs - 500;) {
    const fault = drawFault(random, nodes, kinds);
    const membership = fault.kind === 'addNode' || fault.kind === 'removeNode';
    // Advance time even for a skipped step, so that a plan with only membership faults terminates.
    atMs += 50;
    if (membership && ++membershipSteps > MAX_MEMBERSHIP_STEPS) continue;
    steps.push({ ...fault, atMs, forMs: Math.min(drawDurationMs(random, fault), faultsMs - atMs) });
    // A short gap makes faults overlap.
    atMs += random.chance(0.35) ? random.below(300) : Math.round((400 + random.below(2500)) * pace);
  }
  return {
    seed: options.seed,
    nodes,
    faultsMs,
    network,
    tls: options.tls ?? false,
    servers: network !== 'nats' ? 0 : options.seed % 2 === 0 ? 1 : 3,
    clients: 4 + random.below(4),
    watchers: 3,
    config,
    steps,
  };
}

function drawConfig(random: SeededRandom): ConfigInput {
  return {
    raft: { tickMs: random.pick([20, 30, 50]), heartbeatTicks: 2, electionTicks: random.pick([10, 16]) },
    limits: random.chance(0.2) ? { sessionIdleMs: 2_000 } : {},
    storage: {
      durability: random.chance(0.7) ? 'fsync' : 'os',
      memtableSizeBytes: MIB,
      segmentSizeBytes: random.pick([64 * KIB, 256 * KIB, MIB]),
      preallocateBytes: random.pick([4 * KIB, 64 * KIB]),
      logCacheBytes: MIB,
      checkpointLogBytes: MIB,
      tableSizeBytes: MIB,
      blockCacheBytes: random.pick([0, 2 * MIB]),
      compression: random.pick(['none', 'lz4'] as const),
      logRetainBytes: random.chance(0.6) ? 0 : MIB,
    },
    node: { historyRevisions: random.pick([0, 0, 100_000, 400]), logLevel: 'info' },
  };
}

type FaultWeights = typeof FAULT_WEIGHTS;

function drawFault(random: SeededRandom, nodes: number, kinds: FaultWeights): Fault {
  const target = (): Target => (random.chance(0.4) ? 'leader' : 1 + random.below(nodes + 1));
  const ways = (): 'in' | 'out' | 'both' => random.pick(['in', 'out', 'both', 'both']);
  const kind = drawKind(random, kinds);
  switch (kind) {
    case 'kill':
    case 'restart':
    case 'pause':
    case 'removeNode':
      return { kind, node: target() };
    case 'killAll':
    case 'moveLeader':
    case 'addNode':
      return { kind };
    case 'isolate':
      return { kind, node: target(), how: drawLinkFault(random), ways: ways() };
    case 'split':
      return { kind, mask: 1 + random.below(2 ** nodes - 2), how: drawLinkFault(random) };
    case 'pair':
      return {
        kind,
        a: target(),
        b: 1 + random.below(nodes + 1),
        how: drawLinkFault(random),
        oneWay: random.chance(0.5),
      };
    case 'everywhere':
      return { kind, how: drawSlowLinkFault(random) };
    case 'overtake':
      return { kind, node: target(), lateMs: 20 + random.below(1500) };
    case 'clients':
      return {
        kind,
        client: random.chance(0.3) ? 0 : 1 + random.below(6),
        node: target(),
        how: random.chance(0.3) ? drawSlowLinkFault(random) : drawLinkFault(random),
        ways: ways(),
      };
    case 'fullDisk':
      return { kind, node: 1 + random.below(nodes) };
    case 'clock':
      return {
        kind,
        node: target(),
        offsetMs: Math.round((random.next() - 0.5) * random.pick([1_000, 20_000, 7_200_000])),
      };
    case 'killServer':
      return { kind, server: random.below(3) };
    case 'moveWay':
      return { kind, to: random.pick(['tcp', 'nats', 'nats', 'natsAndTcp'] as const) };
  }
}

function drawKind(random: SeededRandom, kinds: FaultWeights): Fault['kind'] {
  let dice = random.next() * kinds.reduce((sum, [, weight]) => sum + weight, 0);
  for (const [kind, weight] of kinds) {
    dice -= weight;
    if (dice < 0) return kind;
  }
  return 'kill';
}

export const FAULT_KINDS: readonly string[] = [...FAULT_WEIGHTS, ...NATS_FAULT_WEIGHTS].map(([kind]) => kind);

function drawLinkFault(random: SeededRandom): LinkFault {
  const dice = random.next();
  if (dice < 0.3) return { kind: 'cut' };
  if (dice < 0.65) return { kind: 'silent' };
  if (dice < 0.85) return { kind: 'held' };
  return drawSlowLinkFault(random);
}

function drawSlowLinkFault(random: SeededRandom): LinkFault {
  if (random.chance(0.7)) {
    const delayMs = random.pick([5, 30, 100, 400]);
    return { kind: 'delayed', delayMs, jitterMs: delayMs };
  }
  return { kind: 'throttled', bytesPerSecond: random.pick([20_000, 100_000, 500_000]) };
}

function drawDurationMs(random: SeededRandom, fault: Fault): number {
  switch (fault.kind) {
    case 'moveLeader':
    case 'addNode':
    case 'removeNode':
    case 'moveWay':
      return 0;
    case 'pause':
      // Most pauses last at most a few election timeouts. Some far exceed every timeout.
      return random.chance(0.15) ? 5_000 + random.below(15_000) : 200 + random.below(3_000);
    case 'kill':
    case 'killAll':
    case 'restart':
    case 'killServer':
      return random.below(2_500);
    default:
      return 300 + random.below(random.chance(0.2) ? 9_000 : 3_500);
  }
}

/** Formats a step as one line. */
export function formatStep(step: Step): string {
  const { kind, atMs, forMs, ...facts } = step;
  const shown = Object.entries(facts).map(
    ([name, value]) => `${name}=${typeof value === 'object' ? JSON.stringify(value) : value}`,
  );
  return `${String(atMs).padStart(6)} ms  ${kind} ${shown.join(' ')}${forMs > 0 ? ` for ${forMs} ms` : ''}`;
}

/**
 * Generates a random fault plan from a seed.
 *
 * It uses swarm testing (Groce et al., ISSTA '12): each seed enables a random subset of fault kinds,
 * sometimes one or none. With all faults at once the cluster barely makes progress. Bugs tend to appear when
 * one fault is frequent and everything else works.
 */
import type { Random } from '../../ports.ts';
import { LOSS_RULES, type LossRule } from '../../storage/disk/memory_disk_nodes.ts';
import { BROKER_KINDS } from './broker_faults.ts';
import {
  type DamageArea,
  FAULT_KINDS,
  type FaultKind,
  type FaultPlan,
  type FaultStep,
  type NodeTarget,
} from './fault_plan.ts';
import { drawSettings } from './new_settings.ts';

export interface DrawOptions {
  /** The initial number of nodes. */
  readonly nodes: number;
  /** Steps begin before this moment of virtual time. */
  readonly horizonMs: number;
  /** The mean gap between steps at medium intensity. Default: 1,200. */
  readonly meanGapMs?: number | undefined;
  readonly random: Random;
  /**
   * Restricts the plan to these kinds, and usually enables all of them. Default: a random subset of the kinds
   * that apply to the cluster.
   */
  readonly kinds?: readonly FaultKind[];
  /** Whether nodes reach each other over a message broker, which may fail as well. Default: false. */
  readonly broker?: boolean | undefined;
}

/** The relative frequency of each kind; the default is 1. Crashes expose more bugs than slow links do. */
const WEIGHTS: Partial<Record<FaultKind, number>> = {
  partition: 3,
  crash: 4,
  crashAll: 2,
  powerCutAt: 3,
  powerCutAfter: 3,
  pause: 2,
  bitRot: 2,
  newSettings: 2,
  addMember: 2,
  removeMember: 2,
  moveLeader: 2,
};

/** The kinds that do not apply to a single node, which has no peer links and no peer to repair from. */
const NEED_PEERS: readonly FaultKind[] = [
  'partition',
  'oneWay',
  'bridge',
  'leaderChurn',
  'cutLink',
  'powerCutAfter',
  'drop',
  'duplicate',
  'reorder',
  'delay',
  'hold',
  'bitRot',
  'misdirectedWrite',
  'truncation',
  'lostFile',
  'lostTree',
  'lostLogEnd',
  'emptyDisk',
  'oldCopy',
  'removeMember',
  'moveLeader',
  'addMember',
];

/** Loss rules that discard most unsynced data. */
const HARSH: readonly LossRule[] = ['all', 'all', 'random', 'torn512'];

const MEAN_GAP_MS = 1_200;
const ROUGHNESS: readonly number[] = [0.25, 0.5, 1, 2, 4];

export function drawFaultPlan(options: DrawOptions): FaultPlan {
  const { horizonMs, random } = options;
  const kinds = chooseKinds(options);
  const steps: FaultStep[] = [];
  if (kinds.length === 0) return { version: 1, steps };
  // Vary the fault intensity between runs.
  const gapMs = (options.meanGapMs ?? MEAN_GAP_MS) * pick(ROUGHNESS, random);
  let atMs = 200 + random.next() * 1_000;
  while (atMs < horizonMs) {
    const kind = weighted(kinds, random);
    const step = drawStep(kind, steps.length, Math.round(atMs * 10) / 10, options);
    steps.push(step);
    // Force an election, because a healthy cluster casts no votes.
    if (step.kind === 'powerCutAfter' && step.promise === 'vote' && step.atMs + 20 < horizonMs)
      steps.push({ kind: 'moveLeader', id: steps.length, atMs: step.atMs + 20, durationMs: 0 });
    // Roll the settings out node by node, as an operator would.
    if (step.kind === 'newSettings' && random.next() < 0.5)
      steps.push(...onOthers(step, steps.length, options));
    // Mix short and long gaps, so that faults come in bursts.
    atMs += gapMs * (random.next() < 0.5 ? 0.2 : 1.8) * 2 * random.next();
  }
  return { version: 1, steps: steps.sort((a, b) => a.atMs - b.atMs) };
}

type SettingsStep = Extract<FaultStep, { kind: 'newSettings' }>;

function onOthers(first: SettingsStep, nextId: number, options: DrawOptions): SettingsStep[] {
  const { nodes, horizonMs, random } = options;
  const gapMs = between(100, 3_000, random);
  const others = Array.from({ length: nodes }, (_, at) => at + 1).filter((node) => node !== first.node);
  return others
    .map((node, at) => ({ ...first, node, id: nextId + at, atMs: first.atMs + (at + 1) * gapMs }))
    .filter(({ atMs }) => atMs < horizonMs);
}

function chooseKinds({ nodes, kinds, random, broker = false }: DrawOptions): readonly FaultKind[] {
  const possible = (kinds ?? FAULT_KINDS).filter(
    (kind) => (nodes > 1 || !NEED_PEERS.includes(kind)) && (broker || !BROKER_KINDS.includes(kind)),
  );
  // No requested kind applies, for example because all need peers and there is only one node.
  if (possible.length === 0) return [];
  const dice = random.next();
  // Explicitly requested kinds are usually enabled together, to test their interactions.
  if (kinds !== undefined && dice < 0.6) return possible;
  if (dice < 0.04) return [];
  if (dice < 0.3) return [pick(possible, random)];
  if (dice < 0.4) return [pick(possible, random), pick(possible, random)];
  const share = 0.1 + random.next() * 0.5;
  const some = possible.filter(() => random.next() < share);
  return some.length > 0 ? some : [pick(possible, random)];
}

function weighted(kinds: readonly FaultKind[], random: Random): FaultKind {
  let total = 0;
  for (const kind of kinds) total += WEIGHTS[kind] ?? 1;
  let at = random.next() * total;
  for (const kind of kinds) {
    at -= WEIGHTS[kind] ?? 1;
    if (at < 0) return kind;
  }
  return kinds.at(-1)!;
}

function drawStep(kind: FaultKind, id: number, atMs: number, { nodes, random }: DrawOptions): FaultStep {
  const common = { id, atMs };
  const one = (): { node: NodeTarget } => ({ node: drawTarget(nodes, random) });
  const loss = (): LossRule => pick(LOSS_RULES, random);
  const away = { ...common, durationMs: between(50, 6_000, random) };
  const episode = { ...common, durationMs: between(100, 8_000, random) };
  const short = { ...common, durationMs: between(50, 2_500, random) };
  const rate = (): number => round3(random.next() * random.next() * 0.6);
  switch (kind) {
    case 'partition':
      return { kind, ...episode, minority: drawMinority(nodes, random) };
    case 'oneWay':
      return { kind, ...episode, ...one(), direction: random.next() < 0.5 ? 'in' : 'out' };
    case 'bridge':
    case 'brokerCut':
    case 'hold':
    case 'clientSilence':
    case 'clientRefused':
      return { kind, ...episode, ...one() };
    case 'leaderChurn':
      return {
        kind,
        ...common,
        durationMs: between(1_500, 8_000, random),
        cutMs: between(250, 1_200, random),
        gapMs: between(1, 400, random),
      };
    case 'cutLink':
      return { kind, ...episode, ...one(), to: drawTarget(nodes, random) };
    case 'drop':
    case 'duplicate':
    case 'reorder':
      return { kind, ...episode, ...one(), rate: rate() };
    case 'delay':
    case 'brokerSlow':
    case 'clientDelay':
      return { kind, ...episode, ...one(), delayMs: drawRange(300, random) };
    case 'brokerReset':
    case 'clientReset':
      return { kind, ...common, durationMs: 0, ...one() };
    case 'crash':
      return { kind, ...away, ...one(), loss: loss() };
    case 'crashAll':
      return { kind, ...short, loss: loss() };
    case 'powerCutAt':
      return { kind, ...away, ...one(), operations: between(1, 400, random), loss: loss() };
    case 'powerCutAfter': {
      const promise = random.next() < 0.5 ? 'vote' : 'holds';
      const nth = promise === 'vote' ? 1 : 1 + Math.floor(random.next() * 40);
      return { kind, ...episode, ...one(), promise, nth, loss: pick(HARSH, random) };
    }
    case 'brokerRestart':
      return { kind, ...short };
    case 'stop':
      return { kind, ...away, ...one() };
    case 'pause':
      return { kind, ...common, durationMs: between(300, 60_000, random), ...one() };
    case 'clockJump':
      return {
        kind,
        ...common,
        durationMs: between(500, 30_000, random),
        ...one(),
        offsetMs: signed(between(50, 120_000, random), random),
      };
    case 'clockDrift':
      return {
        kind,
        ...common,
        durationMs: between(1_000, 30_000, random),
        ...one(),
        rate: round3(0.9 + random.next() * 0.2),
      };
    case 'writeError':
    case 'syncError':
    case 'readError':
      return { kind, ...away, ...one(), nth: between(1, 200, random), loss: loss() };
    case 'noSpace':
      return { kind, ...episode, ...one(), freeBytes: between(1, 400_000, random) };
    case 'shortWrites':
      return { kind, ...episode, ...one(), bytes: between(1, 4_096, random) };
    case 'slowDisk':
      return { kind, ...episode, ...one(), delayMs: drawRange(200, random) };
    case 'stuckDisk':
      return { kind, ...short, ...one() };
    case 'bitRot':
      return { kind, ...away, ...one(), ...drawPlace(random), mask: 1 << Math.floor(random.next() * 8) };
    case 'misdirectedWrite':
      return {
        kind,
        ...away,
        ...one(),
        ...drawPlace(random),
        from: round3(random.next()),
        bytes: between(8, 8_192, random),
      };
    case 'truncation':
      return { kind, ...away, ...one(), ...drawPlace(random) };
    case 'lostFile': {
      const { area, file } = drawPlace(random);
      return { kind, ...away, ...one(), area, file };
    }
    case 'lostTree':
    case 'emptyDisk':
      return { kind, ...away, ...one() };
    case 'lostLogEnd':
      return { kind, ...away, ...one(), whole: random.next() < 0.3, place: round6(random.next()) };
    case 'oldCopy':
      return { kind, ...away, ...one(), ageMs: between(400, 8_000, random) };
    case 'newSettings':
      return { kind, ...away, ...one(), settings: drawSettings(random) };
    case 'roomTaken':
      return {
        kind,
        ...episode,
        ...one(),
        operations: random.next() < 0.5 ? 0 : between(1, 400, random),
        leftBytes: random.next() < 0.5 ? 0 : between(1, 100_000, random),
        copyOnWrite: random.next() < 0.3,
        backBytes: random.next() < 0.5 ? 0 : between(1, 400_000, random),
      };
    case 'addMember':
    case 'moveLeader':
      return { kind, ...common, durationMs: 0 };
    case 'removeMember':
      return { kind, ...common, durationMs: 0, ...one() };
  }
}

function drawPlace(random: Random): { area: DamageArea; file: number; place: number } {
  const dice = random.next();
  const area: DamageArea = dice < 0.5 ? 'tree' : dice < 0.8 ? 'log' : dice < 0.95 ? 'snapshots' : 'identity';
  return { area, file: round3(random.next()), place: round6(random.next()) };
}

/**
 * Picks a target node. Sometimes picks an id above the founding members', to hit nodes that may have joined
 * later.
 */
function drawTarget(nodes: number, random: Random): NodeTarget {
  const dice = random.next();
  if (dice < 0.35) return 'leader';
  if (dice < 0.5) return 'follower';
  return 1 + Math.floor(random.next() * (dice < 0.6 ? nodes + 3 : nodes));
}

function drawMinority(nodes: number, random: Random): NodeTarget[] {
  if (random.next() < 0.3) return ['leader'];
  const chosen: NodeTarget[] = [];
  for (let id = 1; id <= nodes; id++) if (random.next() < 0.5) chosen.push(id);
  if (chosen.length === 0 || chosen.length === nodes) return [1 + Math.floor(random.next() * nodes)];
  return chosen;
}

function drawRange(topMs: number, random: Random): [number, number] {
  const highMs = between(1, topMs, random);
  return [between(0, highMs, random), highMs];
}

/**
 * Returns a roughly log-uniform integer in [low, high]. Avoids `Math.log`, whose last bit differs between
 * JavaScript engine versions.
 */
function between(low: number, high: number, random: Random): number {
  let doublings = 1;
  while ((low + 1) * 2 ** doublings < high + 1) doublings++;
  const from = (low + 1) * 2 ** Math.floor(random.next() * doublings) - 1;
  const to = Math.min(high, 2 * (from + 1) - 1);
  return from + Math.floor(random.next() * (to - from + 1));
}

function signed(value: number, random: Random): number {
  return random.next() < 0.5 ? -value : value;
}

function pick<T>(list: readonly T[], random: Random): T {
  return list[Math.floor(random.next() * list.length)]!;
}

function round3(value: number): number {
  return Math.round(value * 1e3) / 1e3;
}

function round6(value: number): number {
  return Math.round(value * 1e6) / 1e6;
}

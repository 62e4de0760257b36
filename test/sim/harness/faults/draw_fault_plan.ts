/**
 * Generates a random fault plan from a seed.
 *
 * It uses swarm testing (Groce et al., ISSTA '12): each seed enables a random subset of fault kinds,
 * sometimes one or none. With all faults at once the cluster barely makes progress. Bugs tend to appear when
 * one fault is frequent and everything else works.
 */
import type { Random } from '../../../../src/foundation/ports.ts';
import type { ConfigInput } from '../../../../src/foundation/settings/config.ts';
import { LOSS_RULES, type LossRule } from '../../../../src/storage/disk/memory_disk_nodes.ts';
import {
  type DamageArea,
  FAULT_KINDS,
  type FaultKind,
  type FaultPlan,
  type FaultStep,
  type NodeTarget,
} from './fault_plan.ts';
import { BROKER_KINDS } from './network_faults.ts';

/** The options of `drawFaultPlan`. */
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
const MULTI_NODE_KINDS: readonly FaultKind[] = [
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
const HARSH_LOSS_RULES: readonly LossRule[] = ['all', 'all', 'random', 'torn512'];

const MEAN_GAP_MS = 1_200;
const GAP_FACTORS: readonly number[] = [0.25, 0.5, 1, 2, 4];

/** Draws a random plan of faults from `options.random`. */
export function drawFaultPlan(options: DrawOptions): FaultPlan {
  const { horizonMs, random } = options;
  const kinds = chooseKinds(options);
  const steps: FaultStep[] = [];
  if (kinds.length === 0) return { version: 1, steps };
  // Vary the fault intensity between runs.
  const gapMs = (options.meanGapMs ?? MEAN_GAP_MS) * pick(GAP_FACTORS, random);
  let atMs = 200 + random.next() * 1_000;
  while (atMs < horizonMs) {
    const kind = pickWeighted(kinds, random);
    const step = drawStep(kind, steps.length, Math.round(atMs * 10) / 10, options);
    steps.push(step);
    // Force an election, because a healthy cluster casts no votes.
    if (step.kind === 'powerCutAfter' && step.promise === 'vote' && step.atMs + 20 < horizonMs)
      steps.push({ kind: 'moveLeader', id: steps.length, atMs: step.atMs + 20, durationMs: 0 });
    // Roll the settings out node by node, as an operator would.
    if (step.kind === 'newSettings' && random.next() < 0.5)
      steps.push(...rollOutSettings(step, steps.length, options));
    // Mix short and long gaps, so that faults come in bursts.
    atMs += gapMs * (random.next() < 0.5 ? 0.2 : 1.8) * 2 * random.next();
  }
  const allows = (kind: FaultKind): boolean => options.kinds?.includes(kind) ?? true;
  const mayRepair = options.nodes > 2 && TIGHT_REPAIR_KINDS.every(allows);
  const isWanted = kinds.includes('bitRot') || kinds.includes('noSpace');
  if (mayRepair && isWanted && random.next() < TIGHT_REPAIR_CHANCE)
    steps.push(...drawTightRepair(steps.length, options));
  return { version: 1, steps: steps.sort((a, b) => a.atMs - b.atMs) };
}

const TIGHT_REPAIR_KINDS: readonly FaultKind[] = ['crash', 'bitRot', 'truncation', 'noSpace'];
const TIGHT_REPAIR_CHANCE = 0.6;
/** What an install needs besides its tables (snapshot_space.ts), with the usual preallocation. */
const INSTALL_MARGIN_BYTES = 272 * 1024;

/**
 * Independent faults rarely meet like this: while a minority is away, a table is damaged on a node whose disk
 * has space for one copy of the data, but not for two. That node can repair itself only by deleting its own.
 */
function drawTightRepair(firstId: number, { nodes, horizonMs, random }: DrawOptions): FaultStep[] {
  const node = 1 + Math.floor(random.next() * nodes);
  const awayAtMs = Math.floor(horizonMs * 0.3 * random.next());
  const atMs = Math.floor(horizonMs * (0.5 + 0.4 * random.next()));
  // A node that is low on space cuts its log, and only then depends on its tables.
  const tightAtMs = Math.max(0, atMs - 1_500);
  const durationMs = logUniform(1_500, 8_000, random);
  const damage = {
    id: firstId,
    atMs,
    durationMs: 50,
    node,
    ...drawDamageLocation(random),
    area: 'tree' as const,
  };
  // Sometimes fewer nodes are away, or none, so that the repair may go ahead.
  const away = Math.floor((nodes - 1) / 2) - (random.next() < 0.25 ? 1 : 0);
  return [
    // A read finds a flipped bit. A start finds a truncated table, and sets the tree aside.
    random.next() < 0.7
      ? { kind: 'bitRot', ...damage, mask: 1, hashAfterMs: 700 }
      : { kind: 'truncation', ...damage },
    {
      kind: 'noSpace',
      id: firstId + 1,
      atMs: tightAtMs,
      durationMs: atMs - tightAtMs + durationMs,
      node,
      freeBytes: INSTALL_MARGIN_BYTES,
      treeShare: round3(0.2 + 0.5 * random.next()),
    },
    ...Array.from({ length: away }, (_, at) => ({
      kind: 'crash' as const,
      id: firstId + 2 + at,
      atMs: awayAtMs,
      durationMs: atMs - awayAtMs + logUniform(1_000, 8_000, random),
      node: 1 + ((node + at) % nodes),
      loss: pick(LOSS_RULES, random),
    })),
  ];
}

type SettingsStep = Extract<FaultStep, { kind: 'newSettings' }>;

function rollOutSettings(first: SettingsStep, nextId: number, options: DrawOptions): SettingsStep[] {
  const { nodes, horizonMs, random } = options;
  const gapMs = logUniform(100, 3_000, random);
  const others = Array.from({ length: nodes }, (_, at) => at + 1).filter((node) => node !== first.node);
  return others
    .map((node, at) => ({ ...first, node, id: nextId + at, atMs: first.atMs + (at + 1) * gapMs }))
    .filter(({ atMs }) => atMs < horizonMs);
}

function chooseKinds({ nodes, kinds, random, broker = false }: DrawOptions): readonly FaultKind[] {
  const possible = (kinds ?? FAULT_KINDS).filter(
    (kind) => (nodes > 1 || !MULTI_NODE_KINDS.includes(kind)) && (broker || !BROKER_KINDS.includes(kind)),
  );
  // No requested kind applies, for example because all need peers and there is only one node.
  if (possible.length === 0) return [];
  const roll = random.next();
  // Explicitly requested kinds are usually enabled together, to test their interactions.
  if (kinds !== undefined && roll < 0.6) return possible;
  if (roll < 0.04) return [];
  if (roll < 0.3) return [pick(possible, random)];
  if (roll < 0.4) return [pick(possible, random), pick(possible, random)];
  const share = 0.1 + random.next() * 0.5;
  const some = possible.filter(() => random.next() < share);
  return some.length > 0 ? some : [pick(possible, random)];
}

function pickWeighted(kinds: readonly FaultKind[], random: Random): FaultKind {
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
  const target = (): { node: NodeTarget } => ({ node: drawTarget(nodes, random) });
  const loss = (): LossRule => pick(LOSS_RULES, random);
  const outage = { ...common, durationMs: logUniform(50, 6_000, random) };
  const episode = { ...common, durationMs: logUniform(100, 8_000, random) };
  const short = { ...common, durationMs: logUniform(50, 2_500, random) };
  const rate = (): number => round3(random.next() * random.next() * 0.6);
  switch (kind) {
    case 'partition':
      return { kind, ...episode, minority: drawMinority(nodes, random) };
    case 'oneWay':
      return { kind, ...episode, ...target(), direction: random.next() < 0.5 ? 'in' : 'out' };
    case 'bridge':
    case 'brokerCut':
    case 'hold':
    case 'clientSilence':
    case 'clientRefused':
      return { kind, ...episode, ...target() };
    case 'leaderChurn':
      return {
        kind,
        ...common,
        durationMs: logUniform(1_500, 8_000, random),
        cutMs: logUniform(250, 1_200, random),
        gapMs: logUniform(1, 400, random),
      };
    case 'cutLink':
      return { kind, ...episode, ...target(), to: drawTarget(nodes, random) };
    case 'drop':
    case 'duplicate':
    case 'reorder':
      return { kind, ...episode, ...target(), rate: rate() };
    case 'delay':
    case 'brokerSlow':
    case 'clientDelay':
      return { kind, ...episode, ...target(), delayMs: drawRange(300, random) };
    case 'brokerReset':
    case 'clientReset':
      return { kind, ...common, durationMs: 0, ...target() };
    case 'crash':
      return { kind, ...outage, ...target(), loss: loss() };
    case 'crashAll':
      return { kind, ...short, loss: loss() };
    case 'powerCutAt':
      return { kind, ...outage, ...target(), operations: logUniform(1, 400, random), loss: loss() };
    case 'powerCutAfter': {
      const promise = random.next() < 0.5 ? 'vote' : 'holds';
      const nth = promise === 'vote' ? 1 : 1 + Math.floor(random.next() * 40);
      return { kind, ...episode, ...target(), promise, nth, loss: pick(HARSH_LOSS_RULES, random) };
    }
    case 'brokerRestart':
      return { kind, ...short };
    case 'stop':
      return { kind, ...outage, ...target() };
    case 'pause':
      return { kind, ...common, durationMs: logUniform(300, 60_000, random), ...target() };
    case 'clockJump':
      return {
        kind,
        ...common,
        durationMs: logUniform(500, 30_000, random),
        ...target(),
        offsetMs: withRandomSign(logUniform(50, 120_000, random), random),
      };
    case 'clockDrift':
      return {
        kind,
        ...common,
        durationMs: logUniform(1_000, 30_000, random),
        ...target(),
        rate: round3(0.9 + random.next() * 0.2),
      };
    case 'writeError':
    case 'syncError':
    case 'readError':
      return { kind, ...outage, ...target(), nth: logUniform(1, 200, random), loss: loss() };
    case 'noSpace':
      return { kind, ...episode, ...target(), freeBytes: logUniform(1, 400_000, random) };
    case 'shortWrites':
      return { kind, ...episode, ...target(), bytes: logUniform(1, 4_096, random) };
    case 'slowDisk':
      return { kind, ...episode, ...target(), delayMs: drawRange(200, random) };
    case 'stuckDisk':
      return { kind, ...short, ...target() };
    case 'bitRot':
      return {
        kind,
        ...outage,
        ...target(),
        ...drawDamageLocation(random),
        mask: 1 << Math.floor(random.next() * 8),
      };
    case 'misdirectedWrite':
      return {
        kind,
        ...outage,
        ...target(),
        ...drawDamageLocation(random),
        from: round3(random.next()),
        bytes: logUniform(8, 8_192, random),
      };
    case 'truncation':
      return { kind, ...outage, ...target(), ...drawDamageLocation(random) };
    case 'lostFile': {
      const { area, file } = drawDamageLocation(random);
      return { kind, ...outage, ...target(), area, file };
    }
    case 'lostTree':
    case 'emptyDisk':
      return { kind, ...outage, ...target() };
    case 'lostLogEnd':
      return { kind, ...outage, ...target(), whole: random.next() < 0.3, place: round6(random.next()) };
    case 'oldCopy':
      return { kind, ...outage, ...target(), ageMs: logUniform(400, 8_000, random) };
    case 'newSettings':
      return { kind, ...outage, ...target(), settings: drawSettings(random) };
    case 'spaceTaken':
      return {
        kind,
        ...episode,
        ...target(),
        operations: random.next() < 0.5 ? 0 : logUniform(1, 400, random),
        leftBytes: random.next() < 0.5 ? 0 : logUniform(1, 100_000, random),
        copyOnWrite: random.next() < 0.3,
        backBytes: random.next() < 0.5 ? 0 : logUniform(1, 400_000, random),
      };
    case 'addMember':
    case 'moveLeader':
      return { kind, ...common, durationMs: 0 };
    case 'removeMember':
      return { kind, ...common, durationMs: 0, ...target() };
  }
}

function drawDamageLocation(random: Random): { area: DamageArea; file: number; place: number } {
  const roll = random.next();
  const area: DamageArea = roll < 0.5 ? 'tree' : roll < 0.8 ? 'log' : roll < 0.95 ? 'snapshots' : 'identity';
  return { area, file: round3(random.next()), place: round6(random.next()) };
}

/**
 * Picks a target node. Sometimes picks an id above the founding members', to hit nodes that may have joined
 * later.
 */
function drawTarget(nodes: number, random: Random): NodeTarget {
  const roll = random.next();
  if (roll < 0.35) return 'leader';
  if (roll < 0.5) return 'follower';
  return 1 + Math.floor(random.next() * (roll < 0.6 ? nodes + 3 : nodes));
}

function drawMinority(nodes: number, random: Random): NodeTarget[] {
  if (random.next() < 0.3) return ['leader'];
  const chosen: NodeTarget[] = [];
  for (let id = 1; id <= nodes; id++) if (random.next() < 0.5) chosen.push(id);
  if (chosen.length === 0 || chosen.length === nodes) return [1 + Math.floor(random.next() * nodes)];
  return chosen;
}

function drawRange(topMs: number, random: Random): [number, number] {
  const highMs = logUniform(1, topMs, random);
  return [logUniform(0, highMs, random), highMs];
}

/**
 * Returns a roughly log-uniform integer in [low, high]. Avoids `Math.log`, whose last bit differs between
 * JavaScript engine versions.
 */
export function logUniform(low: number, high: number, random: Random): number {
  let doublings = 1;
  while ((low + 1) * 2 ** doublings < high + 1) doublings++;
  const from = (low + 1) * 2 ** Math.floor(random.next() * doublings) - 1;
  const to = Math.min(high, 2 * (from + 1) - 1);
  return from + Math.floor(random.next() * (to - from + 1));
}

function withRandomSign(value: number, random: Random): number {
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

const KIB = 1024;

type SettingChoices = readonly [string, readonly number[]];

/** Candidate values. When a section is chosen, each of its settings is included with probability 0.5. */
const LIMITS: readonly SettingChoices[] = [
  ['maxKeyBytes', [64, 1 * KIB]],
  ['maxValueBytes', [256, 4 * KIB, 32 * KIB]],
  ['maxTxnOperations', [3, 10]],
  ['maxTxnDepth', [0, 1]],
  ['maxDeleteRangeKeys', [2, 20]],
  ['maxSessions', [16, 32]],
  ['maxSessionResults', [8]],
  ['maxLeases', [2, 8]],
  ['maxLeaseKeys', [1, 3]],
  ['minLeaseTtlMs', [50, 800]],
];
const STORAGE: readonly SettingChoices[] = [
  ['segmentSizeBytes', [64 * KIB, 256 * KIB]],
  ['preallocateBytes', [4 * KIB, 64 * KIB]],
  ['blockSizeBytes', [1 * KIB, 4 * KIB]],
  ['blockCacheBytes', [0, 1024 * KIB]],
  ['logRetainBytes', [0, 1024 * KIB]],
  ['maxFrozenMemtables', [1, 4]],
  ['minSeparatedBytes', [2, 1024 * KIB]],
];
const RAFT: readonly SettingChoices[] = [
  ['tickMs', [15, 30]],
  ['electionTicks', [9, 16]],
  ['maxAppendBytes', [4 * KIB, 1024 * KIB]],
  ['maxInflightBytes', [64 * KIB]],
  ['snapshotChunkBytes', [4 * KIB]],
];
const NODE: readonly SettingChoices[] = [['historyRevisions', [0, 20, 200]]];

/**
 * Generates random settings for a node's next start: limits low enough for the workload to hit, and different
 * storage sizes, message sizes, timings and history retention.
 *
 * Settings must never change applied state or make replicas diverge. A limit only rejects requests handled by
 * the node that has it.
 */
export function drawSettings(random: Random): ConfigInput {
  const roll = random.next();
  return {
    // Favour limits, because they are the settings that could make replicas diverge.
    ...(roll < 0.7 ? { limits: draw(LIMITS, random) } : {}),
    ...(roll > 0.5
      ? { storage: { ...draw(STORAGE, random), compression: roll > 0.75 ? 'lz4' : 'none' } }
      : {}),
    ...(roll > 0.7 ? { raft: draw(RAFT, random), node: draw(NODE, random) } : {}),
  };
}

function draw(settings: readonly SettingChoices[], random: Random): Record<string, number> {
  const drawn: Record<string, number> = {};
  for (const [name, values] of settings) {
    const value = values[Math.floor(random.next() * values.length)]!;
    if (random.next() < 0.5) drawn[name] = value;
  }
  return drawn;
}

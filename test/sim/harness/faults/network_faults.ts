/**
 * Injects faults into the links between nodes, to the message broker and to clients. Overlapping steps
 * combine.
 */
import type { NodeId } from '../../../../src/raft/types.ts';
import { HEALTHY, type LinkFault } from '../../../../src/sim/machines/node_network.ts';
import type { StreamFault } from '../../../../src/sim/machines/streams.ts';
import type { World } from '../../../../src/sim/world.ts';
import type { AccessFault, MessageBroker } from '../machines/message_broker.ts';
import type { FaultKind, FaultStep } from './fault_plan.ts';

const CUT: LinkFault = { blocked: true };

/** Returns a step's fault on one directed link, or undefined if the link is unaffected. */
export type LinkEffect = (from: NodeId, to: NodeId) => LinkFault | undefined;

export type LinkStep = Extract<
  FaultStep,
  { kind: 'oneWay' | 'bridge' | 'cutLink' | 'drop' | 'duplicate' | 'reorder' | 'delay' | 'hold' }
>;

/**
 * Returns a step's effect on the links of node `id`, or the reason why the step does not apply.
 * @param other The other end of the link, if the step names one.
 */
export function linkEffectOf(
  step: LinkStep,
  id: NodeId,
  other: NodeId | undefined,
  nodes: readonly NodeId[],
): LinkEffect | string {
  const touches = (from: NodeId, to: NodeId): boolean => from === id || to === id;
  const onEach = (fault: LinkFault): LinkEffect => {
    return (from, to) => (touches(from, to) ? fault : undefined);
  };
  switch (step.kind) {
    case 'oneWay': {
      const out = step.direction === 'out';
      return (from, to) => ((out ? from : to) === id ? CUT : undefined);
    }
    case 'bridge': {
      const others = nodes.filter((node) => node !== id);
      if (others.length < 2) return 'a bridge needs two sides';
      const left = new Set(others.slice(0, Math.ceil(others.length / 2)));
      return (from, to) => (touches(from, to) || left.has(from) === left.has(to) ? undefined : CUT);
    }
    case 'cutLink':
      if (other === undefined || other === id) return 'a link needs two ends';
      return (from, to) => (touches(from, to) && (from === other || to === other) ? CUT : undefined);
    case 'drop':
      return onEach({ dropRate: step.rate });
    case 'duplicate':
      return onEach({ duplicateRate: step.rate });
    case 'reorder':
      return onEach({ reorderRate: step.rate });
    case 'delay':
      return onEach({ delayMs: step.delayMs });
    case 'hold':
      return (_, to) => (to === id ? { held: true } : undefined);
  }
}

/**
 * Combines the effects of overlapping plan steps on the links between nodes.
 *
 * Invariant: a link has the combined effect of its active steps, regardless of the order in which they start
 * and end. It is healthy when there are none.
 */
export class LinkEffects {
  readonly #world: World;
  readonly #effects = new Map<number, LinkEffect>();
  /** The serialized fault currently applied to each unhealthy link. */
  readonly #appliedFaults = new Map<string, string>();

  constructor(world: World) {
    this.#world = world;
  }

  /** @param step The step id, which identifies the effect. */
  begin(step: number, effect: LinkEffect): void {
    this.#effects.set(step, effect);
    this.refresh();
  }

  end(step: number): void {
    if (this.#effects.delete(step)) this.refresh();
  }

  endAll(): void {
    this.#effects.clear();
    this.refresh();
  }

  /** Recomputes all link faults. Must also be called after a node is added. */
  refresh(): void {
    const nodes = [...this.#world.nodes.keys()].sort((a, b) => a - b);
    for (const from of nodes) for (const to of nodes) if (from !== to) this.#refreshLink(from, to);
  }

  #refreshLink(from: NodeId, to: NodeId): void {
    let combined: LinkFault = HEALTHY;
    for (const effect of this.#effects.values()) {
      const fault = effect(from, to);
      if (fault !== undefined) combined = combined === HEALTHY ? fault : combineFaults(combined, fault);
    }
    const link = `${from}>${to}`;
    const text = combined === HEALTHY ? '' : JSON.stringify(combined);
    if ((this.#appliedFaults.get(link) ?? '') === text) return;
    if (combined === HEALTHY) this.#appliedFaults.delete(link);
    else this.#appliedFaults.set(link, text);
    this.#world.setLink(from, to, combined);
  }
}

/** Combines two faults: the link is blocked if either blocks it, and the higher rate or delay wins. */
function combineFaults(a: LinkFault, b: LinkFault): LinkFault {
  return {
    blocked: a.blocked === true || b.blocked === true,
    held: a.held === true || b.held === true,
    dropRate: Math.max(a.dropRate ?? 0, b.dropRate ?? 0),
    duplicateRate: Math.max(a.duplicateRate ?? 0, b.duplicateRate ?? 0),
    reorderRate: Math.max(a.reorderRate ?? 0, b.reorderRate ?? 0),
    ...(a.delayMs === undefined && b.delayMs === undefined
      ? {}
      : {
          delayMs: [
            Math.max(a.delayMs?.[0] ?? 0, b.delayMs?.[0] ?? 0),
            Math.max(a.delayMs?.[1] ?? 0, b.delayMs?.[1] ?? 0),
          ],
        }),
  };
}

/**
 * Isolates each successive leader for a while, so that uncommitted entries pile up across several terms (Raft
 * paper, figure 8).
 *
 * Invariant: at most one node is isolated at a time, and none after the fault ends.
 *
 * Starts the churn and returns a function that ends it.
 */
export function beginLeaderChurn(
  world: World,
  links: LinkEffects,
  step: Extract<FaultStep, { kind: 'leaderChurn' }>,
): () => void {
  let isolated: NodeId | undefined;
  let ended = false;
  const toggleIsolation = (): void => {
    if (ended) return;
    const leader = isolated === undefined ? world.leader() : undefined;
    isolated = leader?.id;
    if (leader !== undefined)
      world.trace.add('fault', leader.lane, 'cut off', step.id, undefined, 0, 'the leader is cut off');
    links.refresh();
    world.ports.timers.after(leader === undefined ? step.gapMs : step.cutMs, toggleIsolation);
  };
  links.begin(step.id, (from, to) => (from === isolated || to === isolated ? { blocked: true } : undefined));
  toggleIsolation();
  return () => {
    ended = true;
    links.end(step.id);
  };
}

/** A fault on the link between the broker and one machine. */
type AccessStep = Extract<FaultStep, { kind: 'brokerCut' | 'brokerSlow' | 'brokerReset' }>;

/** The fault kinds that apply only to runs with a broker. */
export const BROKER_KINDS: readonly FaultKind[] = ['brokerCut', 'brokerSlow', 'brokerReset', 'brokerRestart'];

interface Effect {
  readonly lane: string;
  readonly fault: AccessFault;
}

/**
 * Injects faults into the message broker and its links to machines.
 *
 * Invariant: a machine's broker link has the combined effect of all steps active on it.
 */
export class BrokerFaults {
  readonly #broker: MessageBroker;
  readonly #effects = new Set<Effect>();
  #stops = 0;

  constructor(broker: MessageBroker) {
    this.#broker = broker;
  }

  /** Starts a broker link fault. Returns a function that ends it, or undefined for an instantaneous fault. */
  beginAccess(step: AccessStep, lane: string): (() => void) | undefined {
    if (step.kind === 'brokerReset') {
      this.#broker.reset(lane);
      return undefined;
    }
    const effect = { lane, fault: step.kind === 'brokerCut' ? { blocked: true } : { delayMs: step.delayMs } };
    this.#effects.add(effect);
    this.#refresh(lane);
    return () => {
      this.#effects.delete(effect);
      this.#refresh(lane);
    };
  }

  /** Stops the broker and returns a function that restarts it. */
  beginRestart(): () => void {
    this.#stops++;
    this.#broker.stop();
    return () => {
      if (--this.#stops === 0) this.#broker.start();
    };
  }

  #refresh(lane: string): void {
    const faults = [...this.#effects].filter((effect) => effect.lane === lane).map(({ fault }) => fault);
    this.#broker.setAccess(
      lane,
      faults.reduce((sum, fault) => combineFaults(sum, fault), {}),
    );
  }
}

export type ClientStep = Extract<
  FaultStep,
  { kind: 'clientSilence' | 'clientReset' | 'clientRefused' | 'clientDelay' }
>;

/**
 * Injects faults into client-to-node connections, combining overlapping plan steps.
 *
 * Invariant: a link has the combined effect of its active steps, and is healthy when there are none.
 */
export class ClientFaults {
  readonly #world: World;
  readonly #faults = new Map<number, { readonly node: NodeId; readonly fault: StreamFault }>();

  constructor(world: World) {
    this.#world = world;
  }

  /** Starts a fault between all current clients and one node. Returns a function that ends it. */
  begin(step: Exclude<ClientStep, { kind: 'clientReset' }>, node: NodeId): () => void {
    this.#faults.set(step.id, { node, fault: faultOf(step) });
    this.#refresh(node);
    return () => {
      this.#faults.delete(step.id);
      this.#refresh(node);
    };
  }

  #refresh(id: NodeId): void {
    let sum: StreamFault = {};
    for (const { node, fault } of this.#faults.values()) if (node === id) sum = { ...sum, ...fault };
    for (const { name } of this.#world.clients) this.#world.setClientLink(name, id, 'both', sum);
  }
}

function faultOf(step: Exclude<ClientStep, { kind: 'clientReset' }>): StreamFault {
  switch (step.kind) {
    case 'clientSilence':
      return { blocked: true };
    case 'clientRefused':
      return { refused: true };
    case 'clientDelay':
      return { delayMs: step.delayMs };
  }
}

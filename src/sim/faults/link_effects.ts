/**
 * Combines the effects of overlapping plan steps on the links between nodes.
 *
 * Invariant: a link has the combined effect of its active steps, regardless of the order in which they start
 * and end. It is healthy when there are none.
 */
import type { NodeId } from '../../raft/types.ts';
import { HEALTHY, type LinkFault } from '../machines/node_network.ts';
import type { FaultStep } from './fault_plan.ts';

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

export interface LinkEffectsOptions {
  /** Returns all node ids, in a stable order. */
  readonly nodes: () => readonly NodeId[];
  readonly setLink: (from: NodeId, to: NodeId, fault: LinkFault) => void;
}

export class LinkEffects {
  readonly #options: LinkEffectsOptions;
  readonly #effects = new Map<number, LinkEffect>();
  /** The serialized fault currently applied to each unhealthy link. */
  readonly #appliedFaults = new Map<string, string>();

  constructor(options: LinkEffectsOptions) {
    this.#options = options;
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
    const nodes = this.#options.nodes();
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
    this.#options.setLink(from, to, combined);
  }
}

/** Combines two faults: the link is blocked if either blocks it, and the higher rate or delay wins. */
export function combineFaults(a: LinkFault, b: LinkFault): LinkFault {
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

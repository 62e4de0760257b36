/**
 * Derives from a trace's fault events when links were blocked and which nodes were partitioned. Changes with
 * the same timestamp are applied together.
 */
import type { Lane } from '../../../../src/sim/core/trace.ts';

/** A period in which links from or to a node were blocked. */
export interface CutSpan {
  readonly lane: Lane;
  readonly fromMs: number;
  readonly toMs: number;
  /** True if the node is outside the largest connected group of nodes. */
  readonly apart: boolean;
  readonly text: string;
}

interface Change {
  readonly atMs: number;
  readonly from: Lane;
  readonly to: Lane;
  readonly cut: boolean;
}

export class LinkHistory {
  readonly #changes: Change[] = [];
  readonly #cut = new Map<string, Change>();

  /** Records a link's new fault, given as JSON. Returns false if the text is not a JSON object. */
  set(from: Lane, to: Lane, text: string, atMs: number): boolean {
    let fault: unknown;
    try {
      fault = JSON.parse(text);
    } catch {
      // Not a link fault from the simulator. The caller treats it as an ordinary event.
      return false;
    }
    if (typeof fault !== 'object' || fault === null) return false;
    this.#change(from, to, 'blocked' in fault && fault.blocked === true, atMs);
    return true;
  }

  heal(atMs: number): void {
    for (const { from, to } of [...this.#cut.values()]) this.#change(from, to, false, atMs);
  }

  #change(from: Lane, to: Lane, cut: boolean, atMs: number): void {
    const key = `${from}>${to}`;
    if (this.#cut.has(key) === cut) return;
    const change = { atMs, from, to, cut };
    this.#changes.push(change);
    if (cut) this.#cut.set(key, change);
    else this.#cut.delete(key);
  }

  /**
   * Returns the periods with blocked links for each affected node.
   * @param since The time at which each node first appears in the trace.
   */
  cuts(since: ReadonlyMap<Lane, number>, endMs: number): CutSpan[] {
    const spans: CutSpan[] = [];
    const open = new Map<Lane, CutSpan>();
    const cut = new Set<string>();
    for (let i = 0; i < this.#changes.length;) {
      const { atMs } = this.#changes[i]!;
      for (; i < this.#changes.length && this.#changes[i]!.atMs === atMs; i++) {
        const { from, to, cut: isCut } = this.#changes[i]!;
        if (isCut) cut.add(`${from}>${to}`);
        else cut.delete(`${from}>${to}`);
      }
      const nodes = [...since.keys()].filter((lane) => (since.get(lane) ?? 0) <= atMs);
      const mainGroup = largestConnectedGroup(nodes, cut);
      for (const lane of nodes) {
        const text = describeCut(lane, nodes, cut);
        const apart = !mainGroup.has(lane);
        const now = open.get(lane);
        if (now?.text === text && now.apart === apart) continue;
        if (now !== undefined) spans.push({ ...now, toMs: atMs });
        if (text === '') open.delete(lane);
        else open.set(lane, { lane, fromMs: atMs, toMs: atMs, apart, text });
      }
    }
    for (const now of open.values()) spans.push({ ...now, toMs: endMs });
    return spans.filter(({ fromMs, toMs }) => toMs > fromMs);
  }
}

function describeCut(lane: Lane, nodes: readonly Lane[], cut: ReadonlySet<string>): string {
  const silent = nodes.filter((other) => cut.has(`${other}>${lane}`));
  const unreachable = nodes.filter((other) => cut.has(`${lane}>${other}`));
  const parts: string[] = [];
  if (unreachable.length > 0) parts.push(`nothing gets to ${unreachable.join(', ')}`);
  if (silent.length > 0) parts.push(`nothing comes from ${silent.join(', ')}`);
  return parts.join('; ');
}

/**
 * Returns the largest group of nodes connected by two-way links, directly or transitively. On a tie, the
 * group with the earliest node wins.
 */
function largestConnectedGroup(nodes: readonly Lane[], cut: ReadonlySet<string>): Set<Lane> {
  let greatest = new Set<Lane>();
  const seen = new Set<Lane>();
  for (const start of nodes) {
    if (seen.has(start)) continue;
    const group = new Set([start]);
    for (const a of group) {
      for (const b of nodes) {
        if (!group.has(b) && !cut.has(`${a}>${b}`) && !cut.has(`${b}>${a}`)) group.add(b);
      }
    }
    for (const lane of group) seen.add(lane);
    if (group.size > greatest.size) greatest = group;
  }
  return greatest;
}

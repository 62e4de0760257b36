/**
 * Dependency graph of transactions, with cycle detection.
 *
 * Nodes 0 to n-1 are transactions. The others are junction nodes, which express an all-pairs ordering with
 * few edges. Examples are "all that returned by some time" and "all readers of a key's last version". An edge
 * from a transaction carries the reason for the dependency; an edge from a junction only continues it.
 *
 * Two transactions in one strongly connected component are a violation (Adya 1999; Kingsbury and Alvaro,
 * "Elle", 2020).
 */
export type EdgeKind = 'ww' | 'wr' | 'rw' | 'realtime' | 'revision' | 'on';

interface Edge {
  readonly to: number;
  readonly kind: EdgeKind;
  readonly text: string;
}

export interface Cycle {
  /** The transactions in cycle order. */
  readonly nodes: readonly number[];
  readonly kinds: readonly EdgeKind[];
  readonly because: readonly string[];
}

const MAX_STARTS = 64;

export class TxnGraph {
  readonly #transactions: number;
  readonly #edges: Edge[][] = [];

  constructor(transactions: number) {
    this.#transactions = transactions;
    for (let i = 0; i < transactions; i++) this.#edges.push([]);
  }

  /** Adds a junction node and returns its index. */
  addJunction(): number {
    this.#edges.push([]);
    return this.#edges.length - 1;
  }

  /** Records that `from` precedes `to`. Ignores self-edges. */
  add(from: number, to: number, kind: EdgeKind, text: string): void {
    if (from !== to) this.#edges[from]!.push({ to, kind, text });
  }

  /**
   * Returns a short cycle of at least two transactions, or undefined if there is none. Prefers cycles with
   * only data dependencies.
   */
  cycle(): Cycle | undefined {
    const all = this.#components(() => true);
    if (all.length === 0) return undefined;
    const isData = ({ kind }: Edge): boolean => kind !== 'realtime' && kind !== 'revision';
    const data = this.#components(isData);
    const component = smallestComponent(data.length > 0 ? data : all);
    return this.#shortestCycle(component, data.length > 0 ? isData : () => true);
  }

  /** Strongly connected components with two transactions or more (Tarjan's algorithm, without recursion). */
  #components(edgeFilter: (edge: Edge) => boolean): number[][] {
    const count = this.#edges.length;
    const index = new Int32Array(count).fill(-1);
    const low = new Int32Array(count);
    const onStack = new Uint8Array(count);
    const nextEdge = new Int32Array(count);
    const stack: number[] = [];
    const found: number[][] = [];
    let counter = 0;
    for (let root = 0; root < count; root++) {
      if (index[root] !== -1) continue;
      const path = [root];
      while (path.length > 0) {
        const node = path[path.length - 1]!;
        if (index[node] === -1) {
          index[node] = low[node] = counter++;
          stack.push(node);
          onStack[node] = 1;
        }
        const edges = this.#edges[node]!;
        if (nextEdge[node]! < edges.length) {
          const edge = edges[nextEdge[node]!++]!;
          if (!edgeFilter(edge)) continue;
          if (index[edge.to] === -1) path.push(edge.to);
          else if (onStack[edge.to] === 1) low[node] = Math.min(low[node]!, index[edge.to]!);
          continue;
        }
        path.pop();
        const parent = path[path.length - 1];
        if (parent !== undefined) low[parent] = Math.min(low[parent]!, low[node]!);
        if (low[node] !== index[node]) continue;
        const component = stack.splice(stack.lastIndexOf(node));
        for (const member of component) onStack[member] = 0;
        if (component.filter((member) => member < this.#transactions).length > 1) found.push(component);
      }
    }
    return found;
  }

  #shortestCycle(component: readonly number[], edgeFilter: (edge: Edge) => boolean): Cycle | undefined {
    const inside = new Set(component);
    const starts = component.filter((node) => node < this.#transactions).slice(0, MAX_STARTS);
    let best: Cycle | undefined;
    for (const start of starts) {
      const cycle = this.#cycleFrom(start, inside, edgeFilter);
      if (cycle !== undefined && (best === undefined || cycle.nodes.length < best.nodes.length)) best = cycle;
    }
    return best;
  }

  /** Returns the shortest cycle through `start` and at least one other transaction. */
  #cycleFrom(
    start: number,
    inside: ReadonlySet<number>,
    edgeFilter: (edge: Edge) => boolean,
  ): Cycle | undefined {
    // Each node has two search states: before and after the path has visited another transaction.
    const count = this.#edges.length;
    const cameFrom = new Map<number, { readonly from: number; readonly edge: Edge }>();
    let queue = [start];
    while (queue.length > 0) {
      const next: number[] = [];
      for (const state of queue) {
        const node = state % count;
        for (const edge of this.#edges[node]!) {
          if (!inside.has(edge.to) || !edgeFilter(edge)) continue;
          const visitedOther = state >= count || (edge.to < this.#transactions && edge.to !== start);
          if (edge.to === start && !visitedOther) continue;
          const to = edge.to + (visitedOther ? count : 0);
          if (cameFrom.has(to)) continue;
          cameFrom.set(to, { from: state, edge });
          if (edge.to === start) return this.#traceCycle(start, to, cameFrom);
          next.push(to);
        }
      }
      queue = next;
    }
    return undefined;
  }

  #traceCycle(
    start: number,
    end: number,
    cameFrom: ReadonlyMap<number, { readonly from: number; readonly edge: Edge }>,
  ): Cycle {
    const nodes: number[] = [];
    const kinds: EdgeKind[] = [];
    const because: string[] = [];
    const count = this.#edges.length;
    for (let state = end; state !== start; ) {
      const { from, edge } = cameFrom.get(state)!;
      const node = from % count;
      if (node < this.#transactions) {
        nodes.unshift(node);
        kinds.unshift(edge.kind);
        because.unshift(edge.text);
      }
      state = from;
    }
    return { nodes, kinds, because };
  }
}

function smallestComponent(components: readonly number[][]): number[] {
  return components.reduce((best, one) => (one.length < best.length ? one : best));
}

/** Returns the Adya/Elle anomaly name for a cycle with these edge kinds. */
export function cycleName(kinds: readonly EdgeKind[]): string {
  const reads = kinds.filter((kind) => kind === 'rw').length;
  const base =
    reads > 1
      ? 'G2'
      : reads === 1
        ? 'G-single'
        : kinds.includes('wr')
          ? 'G1c'
          : kinds.includes('ww')
            ? 'G0'
            : 'order';
  if (kinds.includes('revision')) return `${base}-revision`;
  return kinds.includes('realtime') ? `${base}-realtime` : base;
}

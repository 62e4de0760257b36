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

import type { Operation } from '../model/history.ts';
import type { Txn } from './txn_history.ts';

type EdgeKind = 'ww' | 'wr' | 'rw' | 'realtime' | 'revision' | 'on';

interface Edge {
  readonly to: number;
  readonly kind: EdgeKind;
  readonly text: string;
}

interface Cycle {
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
    for (let state = end; state !== start;) {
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

/** Orders each transaction after all those that returned before it was invoked. */
export function addRealtime(graph: TxnGraph, txns: readonly Txn[]): void {
  const moments: { at: number; isEnd: boolean; node: number }[] = [];
  txns.forEach(({ operation }, node) => {
    moments.push({ at: operation.invokedAt, isEnd: false, node });
    if (operation.outcome === 'ok') moments.push({ at: operation.returnedAt, isEnd: true, node });
  });
  moments.sort((x, y) => x.at - y.at || Number(x.isEnd) - Number(y.isEnd));
  let ended: number | undefined;
  for (const { isEnd, node } of moments) {
    if (!isEnd) {
      if (ended !== undefined) graph.add(ended, node, 'on', '');
      continue;
    }
    const now = graph.addJunction();
    if (ended !== undefined) graph.add(ended, now, 'on', '');
    graph.add(node, now, 'realtime', 'it had ended when the next one began');
    ended = now;
  }
}

/**
 * Orders transactions by revision. Within a revision, the writer precedes the readers.
 * @returns an anomaly for each revision with more than one writer
 */
export function addRevisions(graph: TxnGraph, txns: readonly Txn[]): TxnAnomaly[] {
  const anomalies: TxnAnomaly[] = [];
  const byRevision = new Map<number, number[]>();
  txns.forEach(({ operation }, node) => {
    if (operation.outcome !== 'ok' || operation.revision === undefined) return;
    const same = byRevision.get(operation.revision);
    if (same === undefined) byRevision.set(operation.revision, [node]);
    else same.push(node);
  });
  let before: number | undefined;
  for (const revision of [...byRevision.keys()].sort((x, y) => x - y)) {
    const nodes = byRevision.get(revision)!;
    const writers = nodes.filter((node) => txns[node]!.writes);
    if (writers.length > 1)
      anomalies.push({
        name: 'duplicate-revision',
        text: `revision ${revision} was given to ${writers.length} transactions that write`,
        operations: writers.map((node) => txns[node]!.operation),
      });
    const afterWrite = graph.addJunction();
    const afterRevision = graph.addJunction();
    const text = `revision ${revision} is before the next one's`;
    graph.add(afterWrite, afterRevision, 'on', '');
    for (const node of nodes) {
      if (before !== undefined) graph.add(before, node, 'on', '');
      if (txns[node]!.writes) graph.add(node, afterWrite, 'revision', text);
      else {
        graph.add(afterWrite, node, 'on', '');
        graph.add(node, afterRevision, 'revision', text);
      }
    }
    if (before !== undefined) graph.add(before, afterWrite, 'on', '');
    before = afterRevision;
  }
  return anomalies;
}

/** An isolation anomaly and the transactions that demonstrate it. */
export interface TxnAnomaly {
  /**
   * G0, G1a, G1b, G1c, G-single, G2, internal, incompatible-order, duplicate-element, unwritten-value or
   * order. The suffix `-realtime` means that a real-time edge closes the cycle.
   */
  readonly name: string;
  /** Human-readable description, with line numbers. */
  readonly text: string;
  /** The transactions involved, in cycle order if the anomaly is a cycle. */
  readonly operations: readonly Operation[];
  /** For a cycle: why each transaction precedes the next, and the last precedes the first. */
  readonly because?: readonly string[] | undefined;
}

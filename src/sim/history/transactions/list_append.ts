/**
 * Exact checker for list-append transactions whose elements are unique per key. Follows Kingsbury and Alvaro,
 * "Elle" (2020).
 *
 * A read reveals the order of all earlier appends, so every read of a key must be a prefix of the longest
 * one. For each observed element, this yields its predecessor (ww), the readers that saw it (wr) and those
 * that did not (rw). Unobserved appends follow all observed ones.
 *
 * The history is strictly serializable exactly when these edges and the real-time edges form no cycle,
 * because any topological order reproduces every read.
 *
 * A transaction of unknown outcome counts as committed if one of its elements was observed. Otherwise it is
 * omitted, which affects no read.
 */

import type { Operation } from '../model/history.ts';
import { canonical, isList, type JsonValue } from '../model/json_value.ts';
import type { TxnAnomaly } from './txn_graph.ts';
import { addRealtime, addRevisions, cycleName, TxnGraph } from './txn_graph.ts';
import type { MicroOp, Txn } from './txn_history.ts';
import { describePosition } from './txn_history.ts';

interface Append {
  readonly txn: Txn;
  /** Index among the transaction's appends to this key. `of` is their total. */
  readonly indexInTxn: number;
  of: number;
}

interface Read {
  readonly txn: Txn;
  /** Canonical texts of the elements read, excluding the transaction's own appends. */
  readonly elements: readonly string[];
}

interface KeyHistory {
  readonly appends: Map<string, Append>;
  readonly reads: Read[];
}

const MAX_ANOMALIES = 20;

/**
 * Returns the anomalies, or an empty list if the transactions are strictly serializable. Returns undefined if
 * an element is appended to a key twice, because this checker then does not apply.
 */
export function checkListAppend(txns: readonly Txn[]): TxnAnomaly[] | undefined {
  const keys = new Map<string, KeyHistory>();
  const anomalies: TxnAnomaly[] = [];
  for (const txn of txns) if (!collectAppends(txn, keys)) return undefined;
  for (const txn of txns) if (txn.operation.outcome === 'ok') collectReads(txn, keys, anomalies);
  const orders = new Map<string, readonly string[]>();
  for (const [key, history] of keys) orders.set(key, orderOf(key, history, anomalies));
  if (anomalies.length > 0) return anomalies.slice(0, MAX_ANOMALIES);
  const committed = committedTxns(txns, keys, orders);
  const graph = new TxnGraph(committed.length);
  const nodes = new Map(committed.map((txn, node) => [txn, node]));
  for (const [key, history] of keys) addEdges(graph, nodes, key, history, orders.get(key)!);
  addRealtime(graph, committed);
  anomalies.push(...addRevisions(graph, committed));
  const cycle = graph.cycle();
  if (cycle !== undefined) {
    const operations = cycle.nodes.map((node) => committed[node]!.operation);
    anomalies.push({
      name: cycleName(cycle.kinds),
      text: `each of these ${operations.length} transactions must come before the next, and the last before the first`,
      operations,
      because: cycle.because,
    });
  }
  return anomalies;
}

function historyOf(keys: Map<string, KeyHistory>, key: string): KeyHistory {
  return keys.getOrInsertComputed(key, () => ({ appends: new Map(), reads: [] }));
}

/** Indexes a transaction's appends. Returns false on a duplicate element. */
function collectAppends(txn: Txn, keys: Map<string, KeyHistory>): boolean {
  const own = new Map<string, Append[]>();
  for (const { kind, key, value } of txn.micros) {
    if (kind !== 'append') continue;
    const { appends } = historyOf(keys, key);
    const element = canonical(value ?? null);
    if (appends.has(element)) return false;
    const before = own.get(key) ?? [];
    const append = { txn, indexInTxn: before.length, of: 0 };
    own.set(key, [...before, append]);
    appends.set(element, append);
  }
  for (const appends of own.values()) for (const append of appends) append.of = appends.length;
  return true;
}

function elementsOf(value: JsonValue | undefined): string[] {
  return value !== undefined && value !== null && isList(value) ? value.map(canonical) : [];
}

function collectReads(txn: Txn, keys: Map<string, KeyHistory>, anomalies: TxnAnomaly[]): void {
  const own = new Map<string, string[]>();
  const before = new Map<string, readonly string[]>();
  const reportAnomaly = ({ key, value }: MicroOp, why: string, name = 'internal'): void => {
    anomalies.push({
      name,
      text: `${describePosition(txn.operation)}: read ${key} as ${canonical(value ?? null)}, ${why}`,
      operations: [txn.operation],
    });
  };
  for (const micro of txn.micros) {
    const { kind, key, value } = micro;
    const ownAppends = own.get(key) ?? [];
    if (kind === 'append') {
      own.set(key, [...ownAppends, canonical(value ?? null)]);
      continue;
    }
    if (value !== undefined && value !== null && !isList(value)) {
      // No transaction appends to this key. Otherwise the parser would have rejected this non-list read.
      reportAnomaly(micro, 'which was never written', 'unwritten-value');
      continue;
    }
    const elements = elementsOf(value);
    const external = elements.slice(0, Math.max(0, elements.length - ownAppends.length));
    const known = before.get(key);
    if (elements.slice(external.length).join() !== ownAppends.join() || elements.length < ownAppends.length)
      reportAnomaly(micro, 'which does not end with what it had appended itself');
    else if (known !== undefined && known.join() !== external.join())
      reportAnomaly(micro, `but had read ${known.length} elements of others before`);
    else if (known === undefined) {
      before.set(key, external);
      historyOf(keys, key).reads.push({ txn, elements: external });
    }
  }
}

/** Returns the order of a key's elements according to its longest read. */
function orderOf(key: string, { appends, reads }: KeyHistory, anomalies: TxnAnomaly[]): readonly string[] {
  let longest: Read | undefined;
  for (const read of reads)
    if (longest === undefined || read.elements.length > longest.elements.length) longest = read;
  if (longest === undefined) return [];
  for (const read of reads) {
    const problem = findReadAnomaly(key, read, longest, appends);
    if (problem !== undefined) anomalies.push(problem);
  }
  return longest.elements;
}

function findReadAnomaly(
  key: string,
  read: Read,
  longest: Read,
  appends: ReadonlyMap<string, Append>,
): TxnAnomaly | undefined {
  const { txn, elements } = read;
  const found = (name: string, what: string, other?: Operation): TxnAnomaly => ({
    name,
    text: `${describePosition(txn.operation)}: ${what}`,
    operations: other === undefined ? [txn.operation] : [txn.operation, other],
  });
  if (new Set(elements).size < elements.length)
    return found('duplicate-element', `read ${key} with an element twice: [${elements.join()}]`);
  const differs = elements.findIndex((element, i) => element !== longest.elements[i]);
  if (differs >= 0)
    return found(
      'incompatible-order',
      `read ${key} as [${elements.join()}], but ${describePosition(longest.txn.operation)} read [${longest.elements.join()}]`,
      longest.txn.operation,
    );
  for (const element of elements) {
    const append = appends.get(element);
    if (append === undefined)
      return found('unwritten-value', `read ${element} in ${key}, which was never appended`);
    if (append.txn.operation.outcome === 'fail')
      return found(
        'G1a',
        `read ${element} in ${key}, whose append failed (${describePosition(append.txn.operation)})`,
        append.txn.operation,
      );
    if (append.txn === txn) return found('internal', `read ${element} in ${key} before it appended it`);
  }
  const last = appends.get(elements[elements.length - 1] ?? '');
  if (last !== undefined && elements.length > 0 && last.indexInTxn + 1 < last.of)
    return found(
      'G1b',
      `read ${key} up to ${elements[elements.length - 1]}, in the middle of what ${describePosition(last.txn.operation)} appended`,
      last.txn.operation,
    );
  return undefined;
}

/** Returns the transactions that definitely committed. */
function committedTxns(
  txns: readonly Txn[],
  keys: ReadonlyMap<string, KeyHistory>,
  orders: ReadonlyMap<string, readonly string[]>,
): Txn[] {
  const seen = new Set<Txn>();
  for (const [key, order] of orders)
    for (const element of order) {
      const append = keys.get(key)!.appends.get(element);
      if (append !== undefined) seen.add(append.txn);
    }
  return txns.filter((txn) => txn.operation.outcome === 'ok' || seen.has(txn));
}

function addEdges(
  graph: TxnGraph,
  nodes: ReadonlyMap<Txn, number>,
  key: string,
  { appends, reads }: KeyHistory,
  order: readonly string[],
): void {
  const writers = order.map((element) => nodes.get(appends.get(element)!.txn)!);
  for (let i = 1; i < writers.length; i++)
    graph.add(writers[i - 1]!, writers[i]!, 'ww', `${key}: ${order[i]} follows its ${order[i - 1]}`);
  // Unobserved appends follow all observed ones.
  const end = graph.addJunction();
  const last = writers[writers.length - 1];
  if (last !== undefined) graph.add(last, end, 'ww', `${key}: no read saw the next one's append`);
  const observed = new Set(order);
  for (const [element, { txn }] of appends) {
    const node = nodes.get(txn);
    if (node !== undefined && !observed.has(element)) graph.add(end, node, 'on', '');
  }
  for (const { txn, elements } of reads) {
    const reader = nodes.get(txn)!;
    const count = elements.length;
    if (count > 0)
      graph.add(writers[count - 1]!, reader, 'wr', `${key}: the next one read its ${elements[count - 1]}`);
    const text = `${key}: it did not see ${order[count] ?? "the next one's append"}`;
    graph.add(reader, count < order.length ? writers[count]! : end, 'rw', text);
  }
}

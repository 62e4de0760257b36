/**
 * Infers the definite ordering constraints between read/write register transactions. txn_check.ts searches
 * the cases that remain undecided.
 *
 * - The only writer of a value precedes the readers of that value (wr).
 * - Those readers precede any transaction that replaced the value (rw).
 * - If no transaction writes null to a key, a reader of the unset key precedes all its writers.
 *
 * A cycle of these edges is a violation. The absence of a cycle proves nothing.
 */

import { canonical, type JsonValue } from '../model/json_value.ts';
import type { TxnAnomaly } from './txn_graph.ts';
import { addRealtime, addRevisions, cycleName, TxnGraph } from './txn_graph.ts';
import type { MicroOp, Txn } from './txn_history.ts';
import { describePosition } from './txn_history.ts';

const UNSET = 'null';
const MAX_ANOMALIES = 20;

interface Version {
  /** Non-failed transactions whose final write to the key is this value. */
  readonly writers: Set<Txn>;
  /** A transaction that wrote this value but then overwrote it or failed. */
  hidden: Txn | undefined;
  readonly readers: Set<Txn>;
}

type Versions = Map<string, Map<string, Version>>;

/** Returns the definite anomalies. An empty result means undecided. */
export function findDefiniteAnomalies(txns: readonly Txn[]): TxnAnomaly[] {
  const versions: Versions = new Map();
  const anomalies: TxnAnomaly[] = [];
  for (const txn of txns) collectWrites(txn, versions);
  for (const txn of txns) if (txn.operation.outcome === 'ok') collectReads(txn, versions, anomalies);
  if (anomalies.length > 0) return anomalies.slice(0, MAX_ANOMALIES);
  const committed = txns.filter(
    (txn) => txn.operation.outcome === 'ok' || (txn.operation.outcome === 'info' && isSeen(txn, versions)),
  );
  const graph = new TxnGraph(committed.length);
  const nodes = new Map(committed.map((txn, node) => [txn, node]));
  for (const [key, ofKey] of versions) addEdges(graph, nodes, key, ofKey);
  addRealtime(graph, committed);
  anomalies.push(...addRevisions(graph, committed));
  const cycle = graph.cycle();
  if (cycle === undefined) return anomalies;
  const operations = cycle.nodes.map((node) => committed[node]!.operation);
  const text = `each of these ${operations.length} transactions must come before the next, and the last before the first`;
  return [...anomalies, { name: cycleName(cycle.kinds), text, operations, because: cycle.because }];
}

function versionOf(versions: Versions, key: string, value: string): Version {
  const keyVersions = versions.getOrInsertComputed(key, () => new Map());
  return keyVersions.getOrInsert(value, { writers: new Set(), hidden: undefined, readers: new Set() });
}

function toJson(value: JsonValue | undefined): string {
  return canonical(value ?? null);
}

/** Returns the final value that a transaction writes to each key. */
function lastWrites({ micros }: Txn): Map<string, string> {
  const last = new Map<string, string>();
  for (const { kind, key, value } of micros) if (kind === 'w') last.set(key, toJson(value));
  return last;
}

function collectWrites(txn: Txn, versions: Versions): void {
  const last = lastWrites(txn);
  for (const { kind, key, value } of txn.micros) {
    if (kind !== 'w') continue;
    const version = versionOf(versions, key, toJson(value));
    if (txn.operation.outcome !== 'fail' && last.get(key) === toJson(value)) version.writers.add(txn);
    else version.hidden = txn;
  }
}

function collectReads(txn: Txn, versions: Versions, anomalies: TxnAnomaly[]): void {
  const own = new Map<string, string>();
  const before = new Map<string, string>();
  const reportAnomaly = (name: string, { key, value }: MicroOp, why: string, other?: Txn): void => {
    anomalies.push({
      name,
      text: `${describePosition(txn.operation)}: read ${key} as ${toJson(value)}, ${why}`,
      operations: other === undefined ? [txn.operation] : [txn.operation, other.operation],
    });
  };
  for (const micro of txn.micros) {
    const { kind, key } = micro;
    const value = toJson(micro.value);
    if (kind === 'w') {
      own.set(key, value);
      continue;
    }
    const expected = own.get(key) ?? before.get(key);
    if (expected !== undefined) {
      if (expected !== value) reportAnomaly('internal', micro, `but had written or read ${expected}`);
      continue;
    }
    before.set(key, value);
    const version = versionOf(versions, key, value);
    version.readers.add(txn);
    const others = [...version.writers].filter((writer) => writer !== txn);
    if (others.length > 0 || value === UNSET) continue;
    const { hidden } = version;
    if (hidden === undefined || hidden === txn)
      reportAnomaly('unwritten-value', micro, 'which was never written');
    else if (hidden.operation.outcome === 'fail')
      reportAnomaly('G1a', micro, `whose write failed (${describePosition(hidden.operation)})`, hidden);
    else
      reportAnomaly(
        'G1b',
        micro,
        `which ${describePosition(hidden.operation)} had overwritten itself`,
        hidden,
      );
  }
}

/** Returns the unique writer of a version, or undefined if there is none. */
function writerOf(version: Version, value: string): Txn | undefined {
  return version.writers.size === 1 && value !== UNSET ? [...version.writers][0] : undefined;
}

function isSeen(txn: Txn, versions: Versions): boolean {
  for (const [key, value] of lastWrites(txn)) {
    const version = versions.get(key)!.get(value)!;
    if (version.readers.size > 0 && writerOf(version, value) === txn) return true;
  }
  return false;
}

function addEdges(
  graph: TxnGraph,
  nodes: ReadonlyMap<Txn, number>,
  key: string,
  keyVersions: ReadonlyMap<string, Version>,
): void {
  for (const [value, version] of keyVersions) {
    const { readers, writers } = version;
    const isUnset = value === UNSET && writers.size === 0;
    const writer = writerOf(version, value);
    if (!isUnset && (writer === undefined || readers.size === 0)) continue;
    const after = graph.addJunction();
    for (const reader of readers) {
      const node = nodes.get(reader)!;
      if (writer !== undefined)
        graph.add(nodes.get(writer)!, node, 'wr', `${key}: the next one read its ${value}`);
      graph.add(node, after, 'rw', `${key}: it read ${value}, which the next one replaced`);
    }
    if (isUnset) addWriterEdges(graph, nodes, keyVersions, after);
    else
      for (const reader of readers)
        if (lastWrites(reader).has(key)) graph.add(after, nodes.get(reader)!, 'on', '');
  }
}

/** Orders all writers of a key after the transactions that read it as unset. */
function addWriterEdges(
  graph: TxnGraph,
  nodes: ReadonlyMap<Txn, number>,
  keyVersions: ReadonlyMap<string, Version>,
  after: number,
): void {
  for (const { writers } of keyVersions.values())
    for (const writer of writers) {
      const node = nodes.get(writer);
      if (node !== undefined) graph.add(after, node, 'on', '');
    }
}

/** Adds the graph edges that are not data dependencies: real-time order and revision order. */
import type { TxnAnomaly } from './txn_anomaly.ts';
import type { TxnGraph } from './txn_graph.ts';
import type { Txn } from './txn_history.ts';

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

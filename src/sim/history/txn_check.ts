/**
 * Checks strict serializability: each transaction must appear to take effect atomically between its
 * invocation and its return.
 *
 * - List appends with distinct elements are decided exactly, from the order that reads reveal
 *   (list_append.ts).
 * - For registers, register_txn.ts first finds the definite anomalies. An exact search, bounded by the
 *   limits, then checks each connected set of keys as one state. If every `ok` transaction has a `revision`,
 *   the search follows revision order and takes linear time.
 */

import type { CheckResult, Undecided } from './check_result.ts';
import { Budget, type Limits, reasonText } from './model/budget.ts';
import { compile } from './model/compiled.ts';
import type { Operation } from './model/history.ts';
import { canonical, isList, type JsonValue } from './model/json_value.ts';
import { TXN } from './model/models.ts';
import { searchFrontier } from './search/frontier.ts';
import { explainViolation } from './search/violation.ts';
import { checkListAppend } from './transactions/list_append.ts';
import { findDefiniteAnomalies } from './transactions/register_txn.ts';
import type { TxnAnomaly } from './transactions/txn_graph.ts';
import { type Txn, transactionsOf, txnModel } from './transactions/txn_history.ts';

/**
 * Checks operations against the `txn` model.
 * @throws KvError INVALID_ARGUMENT if they are not transactions
 */
export function checkTransactions(operations: readonly Operation[], limits: Limits): CheckResult {
  const txns = transactionsOf(operations);
  const parts = connectedComponents(relevantTxns(txns));
  const base = { model: TXN, operations: operations.length, partitions: parts.length };
  const onlyAppends = txns.every(({ micros }) => micros.every(({ kind }) => kind !== 'w'));
  const exact = onlyAppends ? checkListAppend(txns) : undefined;
  const anomalies = exact ?? (onlyAppends ? [] : findDefiniteAnomalies(registersOnly(txns)));
  if (anomalies.length > 0) return violationResult(base, anomalies);
  if (exact !== undefined) return { ...base, verdict: 'linearizable', steps: operations.length };
  return searchPartitions(base, parts, limits);
}

type ResultBase = Pick<CheckResult, 'model' | 'operations' | 'partitions'>;

function violationResult(base: ResultBase, anomalies: readonly TxnAnomaly[]): CheckResult {
  return { ...base, verdict: 'not linearizable', steps: base.operations, anomalies };
}

/**
 * Strips the operations on list keys. A definite anomaly in the remainder is also one in the full history.
 */
function registersOnly(txns: readonly Txn[]): Txn[] {
  const lists = new Set<string>();
  for (const { micros } of txns) for (const { kind, key } of micros) if (kind === 'append') lists.add(key);
  return txns.map((txn) => ({ ...txn, micros: txn.micros.filter(({ key }) => !lists.has(key)) }));
}

/**
 * Returns the transactions that can affect the verdict. One of unknown outcome is dropped if no read observed
 * its writes.
 */
function relevantTxns(txns: readonly Txn[]): Txn[] {
  const seen = new Set<string>();
  const versionText = (key: string, value: JsonValue): string => `${key} ${canonical(value)}`;
  for (const { micros, operation } of txns) {
    if (operation.outcome !== 'ok') continue;
    for (const { kind, key, value = null } of micros) {
      if (kind !== 'r') continue;
      seen.add(versionText(key, value));
      if (isList(value)) for (const element of value) seen.add(versionText(key, element));
    }
  }
  return txns.filter(
    ({ operation, micros }) =>
      operation.outcome === 'ok' ||
      (operation.outcome === 'info' &&
        micros.some(({ kind, key, value = null }) => kind !== 'r' && seen.has(versionText(key, value)))),
  );
}

/** Groups transactions into connected components by shared keys, smallest first. */
function connectedComponents(txns: readonly Txn[]): Txn[][] {
  const parent = new Map<string, string>();
  const find = (key: string): string => {
    let root = key;
    for (let up = parent.get(root); up !== undefined; up = parent.get(root)) root = up;
    return root;
  };
  for (const { micros } of txns)
    for (const { key } of micros) {
      const [one, other] = [find(micros[0]!.key), find(key)];
      if (one !== other) parent.set(one, other);
    }
  const parts = new Map<string, Txn[]>();
  for (const txn of txns) {
    if (txn.micros.length === 0) continue;
    const root = find(txn.micros[0]!.key);
    const part = parts.get(root);
    if (part === undefined) parts.set(root, [txn]);
    else part.push(txn);
  }
  return [...parts.values()].sort((x, y) => x.length - y.length);
}

function searchPartitions(base: ResultBase, parts: readonly (readonly Txn[])[], limits: Limits): CheckResult {
  const undecided: Undecided[] = [];
  let steps = 0;
  for (const part of parts) {
    const inOrder = orderByRevision(part) ?? part;
    const model = txnModel(inOrder);
    const operations = inOrder.map(({ operation }) => operation);
    const budget = new Budget({ ...limits, maxSteps: Math.max(1, limits.maxSteps - steps) });
    const { verdict } = searchFrontier(compile(model, operations), budget);
    steps += budget.steps;
    if (verdict === 'not linearizable') {
      const violation = explainViolation(operations, model, limits);
      return { ...base, verdict, steps, violation };
    }
    if (verdict === 'undecided')
      undecided.push({
        key: undefined,
        operations: part.length,
        unknown: operations.filter(({ outcome }) => outcome === 'info').length,
        reason: reasonText(budget.exhausted, limits),
      });
  }
  if (undecided.length > 0) return { ...base, verdict: 'undecided', steps, undecided };
  return { ...base, verdict: 'linearizable', steps };
}

/**
 * Assigns synthetic times that force the transactions into revision order. One of unknown outcome starts
 * after the last transaction that returned before its invocation. Returns undefined unless every `ok`
 * transaction has a revision.
 */
function orderByRevision(txns: readonly Txn[]): Txn[] | undefined {
  const ended = txns.filter(({ operation }) => operation.outcome === 'ok');
  if (ended.length === 0 || ended.some(({ operation }) => operation.revision === undefined)) return undefined;
  const revisionOf = ({ operation }: Txn): number => operation.revision ?? 0;
  ended.sort(
    (x, y) =>
      revisionOf(x) - revisionOf(y) ||
      Number(y.writes) - Number(x.writes) ||
      x.operation.invokedAt - y.operation.invokedAt,
  );
  const placed = ended.map((txn, i) => withInterval(txn, i * 4, i * 4 + 1));
  for (const txn of txns) {
    if (txn.operation.outcome === 'ok') continue;
    const last = ended.findLastIndex(({ operation }) => operation.returnedAt < txn.operation.invokedAt);
    placed.push(withInterval(txn, last * 4 + 2, Number.POSITIVE_INFINITY));
  }
  return placed;
}

function withInterval(txn: Txn, invokedAt: number, returnedAt: number): Txn {
  return { ...txn, operation: { ...txn.operation, invokedAt, returnedAt } };
}

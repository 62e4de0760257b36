/**
 * Checks the guarantees of the weaker read levels:
 * - A sequential read is never older than any response that its client has seen.
 * - An eventual read returns only values that were written, as of one real revision.
 * - A historical read returns the state at exactly its revision, on any node.
 *
 * revision_check.ts also compares reads with the history, but this module names the broken guarantee. It runs
 * in linear time apart from sorting.
 */
import type { EventHistory } from '../events/event_history.ts';
import {
  hasOwnChecker,
  isWrite,
  type OperationRecord,
  type Violation,
  Violations,
} from '../events/observations.ts';
import { StateChecker } from './state_check.ts';

/** Returns the violations found, up to `MAX_VIOLATIONS`. */
export function checkReadLevels(
  operations: readonly OperationRecord[],
  history: EventHistory,
): readonly Violation[] {
  const violations = new Violations('read level');
  const judge = new StateChecker(history);
  const settled = operations.filter(({ outcome }) => outcome === 'ok');
  checkSequential(settled, violations);
  for (const operation of settled) {
    if (isWrite(operation)) continue;
    checkWritten(operation, history, violations);
    if (operation.atRevision > 0) checkHistoricalRead(operation, judge, violations);
  }
  return violations.list;
}

/** Checks each sequential read against the highest revision that its client had seen at invocation. */
function checkSequential(operations: readonly OperationRecord[], violations: Violations): void {
  const byClient = new Map<string, OperationRecord[]>();
  for (const operation of operations) {
    const list = byClient.get(operation.client);
    if (list === undefined) byClient.set(operation.client, [operation]);
    else list.push(operation);
  }
  for (const [client, own] of byClient) {
    const byCompletion = [...own].sort((a, b) => a.settledMs - b.settledMs);
    const byInvocation = [...own].sort((a, b) => a.invokedMs - b.invokedMs);
    let next = 0;
    let seen = 0;
    for (const operation of byInvocation) {
      for (; next < byCompletion.length && byCompletion[next]!.settledMs <= operation.invokedMs; next++) {
        if (byCompletion[next]!.id !== operation.id) seen = Math.max(seen, byCompletion[next]!.revision);
      }
      if (isWrite(operation) || operation.level !== 'sequential' || operation.atRevision !== 0) continue;
      const minRevision = Math.max(seen, operation.seenRevision);
      if (operation.revision >= minRevision) continue;
      violations.add(
        `sequential read ${operation.id} is at revision ${operation.revision}, its client was at ${minRevision}`,
        {
          operation: operation.id,
          client,
          revision: operation.revision,
          seen: minRevision,
        },
      );
    }
  }
}

function checkWritten(operation: OperationRecord, history: EventHistory, violations: Violations): void {
  for (const result of operation.results) {
    const entries = result.type === 'get' ? [result.entry] : result.type === 'scan' ? result.entries : [];
    for (const entry of entries) {
      if (entry === undefined || hasOwnChecker(entry.key)) continue;
      const putOperation = history.operationByValue.get(entry.value);
      const details = { operation: operation.id, level: operation.level, key: entry.key, value: entry.value };
      if (putOperation === undefined) {
        violations.add(
          `${operation.level} read ${operation.id} shows a value that was never written`,
          details,
        );
      } else if (putOperation.invokedMs > operation.settledMs) {
        violations.add(
          `${operation.level} read ${operation.id} shows a value before it was written`,
          details,
        );
      } else if (putOperation.outcome === 'fail') {
        violations.add(`${operation.level} read ${operation.id} shows a write that failed`, details);
      }
    }
  }
}

function checkHistoricalRead(operation: OperationRecord, judge: StateChecker, violations: Violations): void {
  const { id, atRevision, revision, results } = operation;
  const details = { operation: id, atRevision, revision, level: operation.level };
  if (revision < atRevision) {
    violations.add(`read ${id} of revision ${atRevision} was answered by a node at ${revision}`, details);
  }
  for (let at = 0; at < operation.steps.length; at++) {
    const step = operation.steps[at]!;
    const result = results[at];
    if (step.type === 'get' && result?.type === 'get') {
      judge.checkEntry(step.key, result.entry, atRevision, violations, details);
    } else if (step.type === 'scan' && result?.type === 'scan') {
      judge.checkScan(step, result.entries, atRevision, violations, details);
    }
  }
}

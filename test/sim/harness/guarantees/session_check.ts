/**
 * Checks that every write was applied at most once, and that its effect matches its response.
 *
 * Values are unique, so each put can be traced in the history:
 * - An acknowledged write appears exactly once, at the revision in its response.
 * - A write that definitely failed does not appear.
 * - A write of unknown outcome appears at most once, and never partially.
 *
 * Deletes and touches write no unique value, so they are counted: a key cannot be deleted more often than
 * requests and TTL expiry explain. Each (session, sequence) pair must identify one operation.
 *
 * Runs in time linear in operations and versions.
 */
import type { EventHistory, KeyVersion } from '../events/event_history.ts';
import {
  APPLICATION_PREFIX,
  hasOwnChecker,
  inRange,
  isWrite,
  type OperationRecord,
  type Step,
  takenSteps,
  type Violation,
  Violations,
} from '../events/observations.ts';

/** Returns the violations found, up to `MAX_VIOLATIONS`. */
export function checkSessions(
  operations: readonly OperationRecord[],
  history: EventHistory,
): readonly Violation[] {
  const found = new Violations('session');
  checkIds(operations, found);
  const unknown = new UnknownWrites(operations);
  const appliedRevisions = new Map<OperationRecord, number[]>();
  for (const [key, versions] of history.byKey)
    checkKey(key, versions, history, unknown, appliedRevisions, found);
  for (const [operation, revisions] of appliedRevisions)
    checkAppliedOnce(operation, revisions, history, found);
  return found.list;
}

function checkIds(operations: readonly OperationRecord[], found: Violations): void {
  const owners = new Map<string, OperationRecord>();
  for (const operation of operations) {
    for (const id of operation.writeIds) {
      const owner = owners.get(id);
      if (owner !== undefined && owner !== operation) {
        found.add(`two operations were sent as session/sequence ${id}`, {
          writeId: id,
          first: owner.id,
          second: operation.id,
        });
      }
      owners.set(id, operation);
    }
  }
}

/** Indexes deletes and touches of unknown outcome by the keys they may have changed. */
class UnknownWrites {
  private readonly deletes = new Map<string, number>();
  private readonly touches = new Map<string, number>();
  private readonly ranges: { start: string; end: string }[] = [];

  constructor(operations: readonly OperationRecord[]) {
    for (const operation of operations) {
      if (operation.outcome !== 'info' || !isWrite(operation)) continue;
      for (const steps of [operation.steps, operation.elseSteps]) {
        for (const step of steps) {
          if (step.type === 'delete') this.deletes.set(step.key, this.deletesOf(step.key) + 1);
          else if (step.type === 'deleteRange') this.ranges.push(step);
          else if (step.type === 'touch') this.touches.set(step.key, this.touchesOf(step.key) + 1);
        }
      }
    }
  }

  /** Returns the maximum number of unacknowledged deletes that may have removed `key`. */
  maxDeletes(key: string): number {
    let count = this.deletesOf(key);
    for (const { start, end } of this.ranges) if (inRange(key, start, end)) count++;
    return count;
  }

  touchesOf(key: string): number {
    return this.touches.get(key) ?? 0;
  }

  private deletesOf(key: string): number {
    return this.deletes.get(key) ?? 0;
  }
}

function checkKey(
  key: string,
  versions: readonly KeyVersion[],
  history: EventHistory,
  unknown: UnknownWrites,
  appliedRevisions: Map<OperationRecord, number[]>,
  found: Violations,
): void {
  let unexplainedDeletes = 0;
  let unexplainedTouches = 0;
  let previous: KeyVersion | undefined;
  /** The key's last known value. An acknowledged touch does not record the value. */
  let value: string | undefined;
  for (const version of versions) {
    const { revision } = version;
    const writer = history.writers.get(revision);
    if (writer !== undefined) {
      if (!wroteVersion(writer, version)) {
        found.add(`${version.type} of ${key} at revision ${revision}, which belongs to another write`, {
          key,
          revision,
          value: version.value ?? '?',
          writer: writer.id,
        });
      }
    } else if (version.type === 'delete') {
      // The store itself deletes keys with a TTL or lease. An unknown previous version may have had one.
      const mayExpire =
        previous === undefined ||
        previous.type === 'delete' ||
        previous.expiresAtMs !== 0 ||
        history.leaseOf(previous.value) !== undefined ||
        !history.covers(previous.revision, revision);
      if (!mayExpire && !key.startsWith(APPLICATION_PREFIX)) unexplainedDeletes++;
    } else if (previous?.type === 'put' && value === version.value) {
      if (!hasOwnChecker(key)) unexplainedTouches++;
      previous = version;
      continue;
    }
    if (version.type === 'put' && version.value !== undefined) {
      recordAppliedRevision(version, version.value, history, appliedRevisions, found);
    }
    previous = version;
    value = version.value ?? value;
  }
  if (unexplainedDeletes > unknown.maxDeletes(key)) {
    found.add(`${key} was deleted more often than requested`, {
      key,
      unexplained: unexplainedDeletes,
      ofUnknownOutcome: unknown.maxDeletes(key),
    });
  }
  if (unexplainedTouches > unknown.touchesOf(key)) {
    found.add(`${key} was written again with the same value`, {
      key,
      unexplained: unexplainedTouches,
      ofUnknownOutcome: unknown.touchesOf(key),
    });
  }
}

/** Whether an acknowledged operation wrote this version. */
function wroteVersion(writer: OperationRecord, version: KeyVersion): boolean {
  return takenSteps(writer).some((step) => {
    switch (step.type) {
      case 'put':
        return version.type === 'put' && step.key === version.key && step.value === version.value;
      case 'touch':
        return version.type === 'put' && step.key === version.key;
      case 'delete':
        return version.type === 'delete' && step.key === version.key;
      case 'deleteRange':
        return version.type === 'delete' && inRange(version.key, step.start, step.end);
      default:
        return false;
    }
  });
}

/** Records the revision at which the operation that put `value` took effect. */
function recordAppliedRevision(
  version: KeyVersion,
  value: string,
  history: EventHistory,
  appliedRevisions: Map<OperationRecord, number[]>,
  found: Violations,
): void {
  const { revision, key } = version;
  // Skip if a touch of unknown outcome may have written this version and the previous one was not observed.
  if (history.maybeTouched(key) && !history.covers(Math.max(2, revision - 1), revision)) return;
  if (hasOwnChecker(key)) return;
  const putter = history.operationByValue.get(value);
  if (putter === undefined) {
    found.add(`${key} has a value that was never written`, { key, revision, value });
    return;
  }
  if (history.writers.get(revision) !== undefined && history.writers.get(revision) !== putter) {
    // An acknowledged touch rewrites the same value.
    return;
  }
  if (!putsValue(putter.steps, key, value) && !putsValue(putter.elseSteps, key, value)) {
    found.add(`${key} has a value that was written to another key`, {
      key,
      revision,
      value,
      writer: putter.id,
    });
    return;
  }
  const revisions = appliedRevisions.get(putter);
  if (revisions === undefined) appliedRevisions.set(putter, [revision]);
  else if (!revisions.includes(revision)) revisions.push(revision);
}

function checkAppliedOnce(
  operation: OperationRecord,
  revisions: readonly number[],
  history: EventHistory,
  found: Violations,
): void {
  const { id, client, outcome } = operation;
  const details = {
    operation: id,
    client,
    revisions: revisions.join(' '),
    ids: operation.writeIds.join(' '),
  };
  if (outcome === 'fail') {
    found.add(`operation ${id} failed with ${operation.errorCode}, but took effect`, details);
  } else if (revisions.length > 1) {
    found.add(`operation ${id} was applied ${revisions.length} times`, details);
  } else if (outcome === 'ok' && revisions[0] !== operation.revision) {
    found.add(`operation ${id} took effect at another revision than ${operation.revision}`, details);
  } else if (outcome === 'info') {
    checkAtomic(operation, revisions[0]!, history, found);
  }
}

/** Checks that an operation of unknown outcome that took effect did so atomically. */
function checkAtomic(
  operation: OperationRecord,
  revision: number,
  history: EventHistory,
  found: Violations,
): void {
  // nested_check.ts checks the branches of nested transactions.
  if (operation.nested !== undefined || !history.covers(revision, revision)) return;
  const versions = history.byRevision.get(revision) ?? [];
  const branch = versions.some((v) => v.value !== undefined && putsValue(operation.steps, v.key, v.value))
    ? operation.steps
    : operation.elseSteps;
  for (const step of branch) {
    if (step.type !== 'put') continue;
    if (versions.some(({ key, value }) => key === step.key && value === step.value)) continue;
    found.add(`operation ${operation.id} took effect in part`, {
      operation: operation.id,
      revision,
      missing: step.key,
    });
  }
}

function putsValue(steps: readonly Step[], key: string, value: string): boolean {
  return steps.some((step) => step.type === 'put' && step.key === key && step.value === value);
}

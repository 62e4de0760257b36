/**
 * Checks strict serializability using the store's revisions, cheaply enough for a whole run.
 *
 * Each response's revision claims a position in a total order. Two conditions make that order a
 * linearization:
 * - It respects real time. An operation that completed before another began has no higher revision, and a
 *   strictly lower one if both write.
 * - Replaying the writes in order reproduces every response: reads and scans (also within transactions),
 *   transaction branches and delete counts.
 *
 * No search is needed, so the cost is O(n log n) for sorting and otherwise linear. linearizability.ts checks
 * the same runs by search, without trusting revisions.
 *
 * Reads of all levels are compared with the history at their revision. Only linearizable reads are checked
 * against real time (see read_level_check.ts for the others).
 */
import type { EventHistory, KeyVersion } from '../events/event_history.ts';
import {
  hasWrites,
  inRange,
  isWrite,
  type NestedCall,
  type OperationRecord,
  takenSteps,
  type Violation,
  Violations,
  type WatcherRecord,
} from '../events/observations.ts';
import { checkVersionNumbers, StateChecker } from './state_check.ts';

/** Returns the violations found, up to `MAX_VIOLATIONS`. */
export function checkRevisions(
  operations: readonly OperationRecord[],
  watchers: readonly WatcherRecord[],
  history: EventHistory,
): readonly Violation[] {
  const violations = new Violations('revision');
  checkRealTime(operations, watchers, violations);
  const judge = new StateChecker(history);
  for (const operation of operations) {
    if (operation.outcome === 'ok') checkResponse(operation, judge, violations);
  }
  checkVersionNumbers(history, violations);
  return violations.list;
}

/** A revision that an operation or watcher observed, and when. */
interface RevisionObservation {
  readonly atMs: number;
  readonly revision: number;
  readonly by: string;
}

function checkRealTime(
  operations: readonly OperationRecord[],
  watchers: readonly WatcherRecord[],
  violations: Violations,
): void {
  const observations: RevisionObservation[] = [];
  for (const { id, outcome, settledMs: atMs, revision } of operations) {
    if (outcome === 'ok') observations.push({ atMs, revision, by: `operation ${id}` });
  }
  for (const { name, batches } of watchers) {
    for (const { atMs, revision } of batches) observations.push({ atMs, revision, by: `watcher ${name}` });
  }
  observations.sort((a, b) => a.atMs - b.atMs);
  const inOrder = operations.filter(({ outcome }) => outcome === 'ok');
  inOrder.sort((a, b) => a.invokedMs - b.invokedMs);
  let next = 0;
  let newest: RevisionObservation = { atMs: 0, revision: 0, by: 'nobody' };
  for (const operation of inOrder) {
    for (; next < observations.length && observations[next]!.atMs < operation.invokedMs; next++) {
      if (observations[next]!.revision > newest.revision) newest = observations[next]!;
    }
    const { id, revision, invokedMs } = operation;
    const details = { operation: id, revision, invokedMs, newest: newest.revision, newestBy: newest.by };
    if (!isWrite(operation)) {
      if (operation.level !== 'linearizable' || operation.atRevision !== 0) continue;
      if (revision < newest.revision) {
        violations.add(`read ${id} shows revision ${revision}, ${newest.revision} was known before`, details);
      }
    } else if (hasWrites(operation) ? revision <= newest.revision : revision < newest.revision) {
      violations.add(`write ${id} got revision ${revision}, ${newest.revision} was known before`, details);
    }
  }
}

/** Checks an operation's response against the state at its revision. */
function checkResponse(operation: OperationRecord, judge: StateChecker, violations: Violations): void {
  const { id, client, kind, revision, atRevision } = operation;
  const writes = hasWrites(operation);
  const at = isWrite(operation)
    ? writes
      ? revision - 1
      : revision
    : atRevision === 0
      ? revision
      : atRevision;
  const details = { operation: id, client, kind, revision, level: operation.level };
  if (operation.nested !== undefined) {
    // nested_check.ts checks the response, unless the history has a gap.
    if (kind === 'range') checkNoKeyMissing(operation.nested, at, judge, violations, details);
    if (writes) checkNoExtraWrites(operation, judge.history, violations);
    return;
  }
  if (kind === 'txn') checkBranch(operation, at, judge, violations, details);
  const steps = takenSteps(operation);
  if (operation.results.length !== steps.length) {
    violations.add(
      `operation ${id} has ${steps.length} steps and ${operation.results.length} results`,
      details,
    );
    return;
  }
  const ownWrites = new Map<string, string | undefined>();
  for (let index = 0; index < steps.length; index++) {
    const step = steps[index]!;
    const result = operation.results[index]!;
    if (step.type === 'put') ownWrites.set(step.key, step.value);
    else if (step.type === 'get' && result.type === 'get') {
      if (ownWrites.has(step.key)) {
        if (result.entry?.value !== ownWrites.get(step.key))
          violations.add(`operation ${id} did not see its own write of ${step.key}`, details);
      } else judge.checkEntry(step.key, result.entry, at, violations, details);
    } else if (step.type === 'scan' && result.type === 'scan') {
      judge.checkScan(step, result.entries, at, violations, details);
    } else if (step.type === 'delete' && result.type === 'delete') {
      ownWrites.set(step.key, undefined);
      const live = judge.isLive(step.key, at);
      if (live !== undefined && result.deleted !== (live ? 1 : 0))
        violations.add(`delete ${id} of ${step.key} says it removed ${result.deleted}`, details);
    } else if (step.type === 'deleteRange' && result.type === 'delete') {
      const live = judge.countLiveKeys(step.start, step.end, at);
      if (live !== undefined && result.deleted !== live)
        violations.add(`delete ${id} of a range of ${live} keys says it removed ${result.deleted}`, details);
    } else if (step.type === 'touch' && result.type === 'touch') {
      const live = judge.isLive(step.key, at);
      if (live !== undefined && result.found !== live)
        violations.add(`touch ${id} of ${step.key} says ${result.found ? 'found' : 'not found'}`, details);
    }
  }
  if (writes) checkNoExtraWrites(operation, judge.history, violations);
}

/** Checks that a range without a limit or a filter has every key that certainly exists. */
function checkNoKeyMissing(
  { asked, answer }: NestedCall,
  at: number,
  judge: StateChecker,
  violations: Violations,
  details: Violation['details'],
): void {
  const [range] = asked.success;
  const [result] = answer?.results ?? [];
  if (range?.type !== 'range' || result?.type !== 'range' || result.more || range.countOnly) return;
  if (range.minModRevision + range.maxModRevision + range.minCreateRevision + range.maxCreateRevision > 0)
    return;
  for (const key of judge.keysIn(range.key, range.end ?? `${range.key}\0`))
    if (!result.entries.some((entry) => entry.key === key))
      judge.checkEntry(key, undefined, at, violations, details);
}

function checkBranch(
  operation: OperationRecord,
  at: number,
  judge: StateChecker,
  violations: Violations,
  details: Violation['details'],
): void {
  let holds: boolean | undefined = true;
  for (const compare of operation.compares) {
    const one = judge.evaluateCompare(compare, at);
    if (one === false) {
      holds = false;
      break;
    }
    if (one === undefined) holds = undefined;
  }
  if (holds !== undefined && holds !== operation.succeeded) {
    const branch = operation.succeeded ? 'then' : 'else';
    violations.add(`transaction ${operation.id} took its ${branch} branch wrongly`, details);
  }
}

/**
 * Checks that an acknowledged write's revision contains no other writes. watch_check.ts detects partially
 * delivered revisions.
 */
function checkNoExtraWrites(operation: OperationRecord, history: EventHistory, violations: Violations): void {
  const { id, revision } = operation;
  const versions = history.byRevision.get(revision) ?? [];
  const steps = takenSteps(operation);
  for (const version of versions) {
    if (steps.some((step) => writesTo(step, version))) continue;
    violations.add(`revision ${revision} of operation ${id} also wrote ${version.key}`, {
      operation: id,
      revision,
      key: version.key,
      toldBy: version.source,
    });
  }
}

function writesTo(step: OperationRecord['steps'][number], version: KeyVersion): boolean {
  if (step.type === 'deleteRange')
    return version.type === 'delete' && inRange(version.key, step.start, step.end);
  switch (step.type) {
    case 'put':
    case 'touch':
      return step.key === version.key && version.type === 'put';
    case 'delete':
      return step.key === version.key && version.type === 'delete';
    default:
      return false;
  }
}

/**
 * Checks the responses and writes of nested transactions and range reads against the reference model
 * (reference_txn.ts), at their position in revision order.
 *
 * revision_check.ts verifies that this order respects real time, which makes it a linearization. This module
 * verifies that each transaction ran correctly and atomically at its position. A transaction with an unknown
 * outcome is checked if its writes were observed. Transactions that read unknown state (event_history.ts) are
 * skipped, and `judged` counts the rest.
 */
import type { EventHistory, KeyVersion } from '../events/event_history.ts';
import {
  hasWrites,
  isWrite,
  type OperationRecord,
  type Violation,
  Violations,
} from '../events/observations.ts';
import {
  type Entry,
  executeTxn,
  hasWriteConflict,
  type ModelStepResult,
  type ModelTxnResult,
  type StateAt,
  type Write,
} from '../events/reference_txn.ts';

interface NestedFindings {
  readonly violations: readonly Violation[];
  /** The number of operations checked against the reference model. */
  readonly judged: number;
  /** The number of operations skipped because the history around them is incomplete. */
  readonly undecided: number;
}

export function checkNested(operations: readonly OperationRecord[], history: EventHistory): NestedFindings {
  return new NestedCheck(operations, history).run();
}

class NestedCheck {
  readonly #operations: readonly OperationRecord[];
  readonly #history: EventHistory;
  readonly #violations = new Violations('nested transaction');
  readonly #keys: readonly string[];
  readonly #stateAt: StateAt;
  #checked = 0;
  #undecided = 0;

  constructor(operations: readonly OperationRecord[], history: EventHistory) {
    this.#operations = operations;
    this.#history = history;
    this.#keys = [...history.byKey.keys()].sort();
    this.#stateAt = (revision, start, end) => this.#entries(revision, start, end);
  }

  run(): NestedFindings {
    for (const operation of this.#operations) {
      const { nested, outcome, id, errorCode } = operation;
      if (nested === undefined) continue;
      const mustReject = hasWriteConflict(nested.asked);
      if (outcome === 'ok' && mustReject)
        this.#violations.add(`transaction ${id} writes a key twice and was carried out`, { operation: id });
      else if (outcome === 'ok') this.#checkResponse(operation, nested.answer);
      else if (errorCode === 'DUPLICATE_KEY' && !mustReject)
        this.#violations.add(`transaction ${id} was refused for writing a key twice, which it does not`, {
          operation: id,
        });
      else if (outcome === 'info') this.#checkUnknownOutcome(operation);
    }
    return { violations: this.#violations.list, judged: this.#checked, undecided: this.#undecided };
  }

  #checkResponse(operation: OperationRecord, answer: ModelTxnResult | undefined): void {
    const { id, client, revision, nested } = operation;
    const before = isWrite(operation) && hasWrites(operation) ? revision - 1 : revision;
    const expected = executeTxn(nested!.asked, before, this.#stateAt);
    if (expected === undefined) {
      this.#undecided++;
      return;
    }
    this.#checked++;
    const difference =
      answer === undefined ? 'there is no answer' : differenceOf(expected.answer, answer, '');
    if (difference !== undefined)
      this.#violations.add(`transaction ${id} at revision ${before}: ${difference}`, {
        operation: id,
        client,
        revision,
      });
    if (expected.writes.length > 0) this.#checkWrites(operation, revision, expected.writes);
    else if (before !== revision)
      this.#violations.add(`transaction ${id} took revision ${revision} and had nothing to write`, {
        operation: id,
        revision,
      });
  }

  /** Checks the observed writes of a transaction with an unknown outcome. */
  #checkUnknownOutcome(operation: OperationRecord): void {
    const values = new Set(operation.steps.flatMap((step) => (step.type === 'put' ? [step.value] : [])));
    for (const step of operation.steps) {
      if (step.type !== 'put') continue;
      const seen = this.#history.byKey
        .get(step.key)
        ?.find(({ value }) => value !== undefined && values.has(value));
      if (seen === undefined) continue;
      const expected = executeTxn(operation.nested!.asked, seen.revision - 1, this.#stateAt);
      if (expected === undefined) this.#undecided++;
      else {
        this.#checked++;
        this.#checkWrites(operation, seen.revision, expected.writes);
      }
      return;
    }
  }

  #checkWrites({ id }: OperationRecord, revision: number, expected: readonly Write[]): void {
    if (!this.#history.covers(revision, revision)) return;
    const versions = this.#history.byRevision.get(revision) ?? [];
    const details = { operation: id, revision };
    for (const { type, key, value } of expected) {
      const version = versions.find((one) => one.key === key);
      if (version === undefined)
        this.#violations.add(
          `transaction ${id} had to ${type} ${key} at revision ${revision}, and did not`,
          details,
        );
      else if (version.type !== type || (type === 'put' && version.value !== value))
        this.#violations.add(
          `transaction ${id} had to ${type} ${key} ("${value}") at revision ${revision}: it is ${version.type} "${version.value}"`,
          details,
        );
    }
    for (const { key, type } of versions) {
      if (expected.some((write) => write.key === key)) continue;
      this.#violations.add(
        `transaction ${id} made an unexpected ${type} of ${key} at revision ${revision}`,
        details,
      );
    }
  }

  #entries(revision: number, start: string, end: string | undefined): Entry[] | undefined {
    const keys = end === undefined ? [start] : this.#keysIn(start, end);
    const entries: Entry[] = [];
    if (end !== undefined && keys.length === 0 && !this.#history.covers(2, revision)) return undefined;
    for (const key of keys) {
      const version = this.#history.versionAt(key, revision);
      if (!this.#history.covers(version === undefined ? 2 : version.revision + 1, revision)) return undefined;
      if (version === undefined || version.type === 'delete') continue;
      const entry = this.#entry(version);
      if (entry === undefined) return undefined;
      entries.push(entry);
    }
    return entries;
  }

  #entry({ key, value, createRevision, revision: modRevision, version }: KeyVersion): Entry | undefined {
    if (value === undefined || version === 0 || createRevision === 0) return undefined;
    return { key, value, createRevision, modRevision, version, lease: this.#history.leaseOf(value) ?? '0' };
  }

  #keysIn(start: string, end: string): string[] {
    return this.#keys.filter((key) => key >= start && key < end);
  }
}

/** Describes the first difference between two responses, or returns undefined if they match. */
function differenceOf(expected: ModelTxnResult, answer: ModelTxnResult, path: string): string | undefined {
  if (expected.succeeded !== answer.succeeded)
    return `${path}took its ${answer.succeeded ? 'then' : 'else'} branch, expected the other`;
  if (expected.results.length !== answer.results.length)
    return `${path}has ${answer.results.length} results, expected ${expected.results.length}`;
  for (let at = 0; at < expected.results.length; at++) {
    const difference = stepDifference(expected.results[at]!, answer.results[at]!, `${path}${at}: `);
    if (difference !== undefined) return difference;
  }
  return undefined;
}

function stepDifference(
  expected: ModelStepResult,
  answer: ModelStepResult,
  path: string,
): string | undefined {
  if (expected.type === 'txn' && answer.type === 'txn') return differenceOf(expected, answer, path);
  const expectedText = describeResult(expected);
  const actualText = describeResult(answer);
  return expectedText === actualText ? undefined : `${path}returned ${actualText}, expected ${expectedText}`;
}

function describeResult(answer: ModelStepResult): string {
  switch (answer.type) {
    case 'put':
      return `put, before ${entryText(answer.previous)}`;
    case 'delete':
      return `deleted ${answer.deleted}, before ${answer.previous.map(entryText).join(' ')}`;
    case 'range':
      return `${answer.count} keys${answer.more ? ' and more' : ''}: ${answer.entries.map(entryText).join(' ')}`;
    case 'txn':
      return 'a transaction';
  }
}

function entryText(entry: Entry | undefined): string {
  if (entry === undefined) return 'nothing';
  const { key, value, createRevision, modRevision, version, lease } = entry;
  return `${key}="${value}" (${createRevision}, ${modRevision}, version ${version}, lease ${lease})`;
}

/**
 * Explains a violation: a small counterexample, its longest valid linearization, and why that cannot be
 * extended.
 */
import { Budget, type Limits } from '../model/budget.ts';
import { compile, isUnknown } from '../model/compiled.ts';
import type { Operation } from '../model/history.ts';
import { canonical, formatValue, type JsonValue } from '../model/json_value.ts';
import type { Model } from '../model/models.ts';
import { searchFrontier } from './frontier.ts';
import { shrink } from './shrink.ts';

/** The operations that show why a history is not linearizable, in the result of `checkHistory`. */
export interface Violation {
  readonly key: string | number | undefined;
  /** How many operations the key (or partition) has in the whole history. */
  readonly operationsInAll: number;
  /** The smallest counterexample found, in invocation order. */
  readonly operations: readonly Operation[];
  /** The operation whose return cannot be linearized. */
  readonly stuck: Operation;
  /** A valid linearization of everything before the return of `stuck`. */
  readonly order: readonly Operation[];
  /** All states possible just before `stuck` returns, or undefined if unknown. */
  readonly states: readonly JsonValue[] | undefined;
  /** The start states checked: the initial state, or every relevant value if a prefix was dropped. */
  readonly before: readonly JsonValue[];
  /** A one-sentence description of the violation. */
  readonly reason: string;
  /** False if a limit stopped the shrinking early. */
  readonly shortest: boolean;
}

const EXPLAIN_STEPS = 200_000;

/** @param part the operations of one partition, which are not linearizable */
export function explainViolation(part: readonly Operation[], model: Model, limits: Limits): Violation {
  const { operations, stuck, before, shortest } = shrink(part, model, limits);
  const order = longestLinearization(operations, stuck, model, before) ?? [];
  const states = statesBefore(operations, model, before, limits);
  return {
    key: stuck.key,
    operationsInAll: part.length,
    operations,
    stuck,
    order,
    states,
    before,
    reason: reasonOf(part, stuck, model, states),
    shortest,
  };
}

/** Returns the states in the frontier when the search failed on the last return. */
function statesBefore(
  operations: readonly Operation[],
  model: Model,
  before: readonly JsonValue[],
  limits: Limits,
): JsonValue[] | undefined {
  // Disable the register optimizations: they discard unobserved values, which the report must show.
  const { register: _, ...plain } = model;
  const states = new Map<string, JsonValue>();
  for (const value of before) {
    const compiled = compile(plain, operations, value);
    const result = searchFrontier(compiled, new Budget({ ...limits, maxSteps: EXPLAIN_STEPS }));
    if (result.states === undefined) return undefined;
    // Skip start values from which the search fails before the last event.
    const last = compiled.events.length - 1;
    if (before.length > 1 && result.stuckAt !== last) continue;
    for (const id of result.states) states.set(canonical(compiled.valueOf(id)), compiled.valueOf(id));
  }
  return [...states.values()];
}

/**
 * Finds a linearization of all completed operations except `stuck`, avoiding operations of unknown outcome
 * where possible. Runs Wing and Gong's search with Lowe's memoization on the shrunk history. Returns
 * undefined at the step limit.
 */
function longestLinearization(
  operations: readonly Operation[],
  stuck: Operation,
  model: Model,
  before: readonly JsonValue[],
): Operation[] | undefined {
  const needed = operations.filter((operation) => operation !== stuck && !isUnknown(operation));
  const optional = operations.filter((operation) => operation !== stuck && isUnknown(operation));
  const order: Operation[] = [];
  const taken = new Set<Operation>();
  const seen = new Set<string>();
  let steps = 0;
  const search = (state: JsonValue): boolean => {
    if (needed.every((operation) => taken.has(operation))) return true;
    const memoKey = `${operations.map((operation) => (taken.has(operation) ? 1 : 0)).join('')}${canonical(state)}`;
    if (seen.has(memoKey) || ++steps > EXPLAIN_STEPS / 10) return false;
    seen.add(memoKey);
    let deadline = Number.POSITIVE_INFINITY;
    for (const operation of needed)
      if (!taken.has(operation)) deadline = Math.min(deadline, operation.returnedAt);
    for (const operation of [...needed, ...optional]) {
      if (taken.has(operation) || operation.invokedAt > deadline) continue;
      const next = model.step(state, operation);
      if (next === undefined) continue;
      taken.add(operation);
      order.push(operation);
      if (search(next)) return true;
      order.pop();
      taken.delete(operation);
    }
    return false;
  };
  return before.some((value) => search(value)) ? order : undefined;
}

function reasonOf(
  part: readonly Operation[],
  stuck: Operation,
  model: Model,
  states: readonly JsonValue[] | undefined,
): string {
  const what = `process ${stuck.process}: ${model.describe?.(stuck) ?? stuck.f}`;
  const action = model.register?.(stuck);
  if (action !== undefined && (action.kind === 'read' || action.kind === 'cas')) {
    const value = canonical(action.kind === 'read' ? action.value : action.from);
    const writes = (operation: Operation): boolean => {
      if (model.isRead?.(operation) === true) return false;
      const one = model.register!(operation);
      return canonical(one.kind === 'cas' ? one.to : one.value) === value;
    };
    const mayBeSource = (operation: Operation): boolean =>
      operation.outcome !== 'fail' &&
      operation.invokedAt < stuck.returnedAt &&
      operation !== stuck &&
      writes(operation);
    if (value !== canonical(model.init) && !part.some(mayBeSource)) {
      const failed = part.find((operation) => operation.outcome === 'fail' && writes(operation));
      if (failed !== undefined)
        return `${what}: the only operation that would have set ${value} failed (process ${failed.process}${failed.invokeLine === undefined ? '' : `, line ${failed.invokeLine}`})`;
      const late = part.find((operation) => operation.invokedAt > stuck.returnedAt && writes(operation));
      const later =
        late === undefined
          ? ''
          : ` (process ${late.process} did later${late.invokeLine === undefined ? '' : `, line ${late.invokeLine}`})`;
      return `${what}: no write of ${value} had started by then${later}`;
    }
  }
  if (states === undefined || states.length === 0) return `${what}: no order of these operations explains it`;
  const stateTexts = states.map((state) => formatValue(state)).sort();
  const list = stateTexts.length > 6 ? `${stateTexts.slice(0, 6).join(', ')}, ...` : stateTexts.join(' or ');
  if (action?.kind === 'read' || action?.kind === 'cas' || action?.kind === 'differs')
    return `${what}: by then the value can only be ${list}`;
  return `${what}: no order of these operations puts it before its end; by then the state can only be ${list}`;
}

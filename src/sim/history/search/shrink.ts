/**
 * Shrinks a non-linearizable history to a small counterexample.
 *
 * Invariant: the result is not linearizable, which proves that the full history is not. The shrinker removes
 * only operations whose removal preserves linearizability:
 * - Everything after the first return that cannot be linearized. Operations pending at that point stay, with
 *   an unknown outcome.
 * - Read-only operations.
 * - For registers without failed comparisons: all operations on a set of values that no compare-and-set links
 *   to other values. No remaining operation observes the register while it holds one of them.
 * - For registers: a write together with all operations that may have observed it (dependents.ts).
 * - For registers, if many operations remain: a prefix, provided that the rest is impossible from every start
 *   value (window.ts).
 */
import { Budget, type Limits } from '../model/budget.ts';
import { compile, DIFFERS, isIrrelevant, isUnknown } from '../model/compiled.ts';
import type { Operation } from '../model/history.ts';
import { canonical, type JsonValue } from '../model/json_value.ts';
import type { Model, RegisterAction } from '../model/models.ts';
import { dependents } from './dependents.ts';
import { checkDistinct } from './distinct_values.ts';
import { searchFrontier } from './frontier.ts';
import { operationsFrom, startValues } from './window.ts';

const SHRINK_STEPS = 20_000_000;
const SHRINK_MS = 5_000;
/** Steps charged per operation for each recheck, in addition to the search steps. */
const STEPS_PER_OPERATION = 16;
/** Maximum number of operations passed to `dependents`, whose cost is quadratic. */
const MAX_DEPENDENTS_INPUT = 5_000;
/** A counterexample with this many operations is small enough to read. */
const SMALL_RESULT_SIZE = 8;

export interface ShrinkResult {
  /** Sorted by invocation time. */
  readonly operations: readonly Operation[];
  /** The operation whose return cannot be linearized. */
  readonly stuck: Operation;
  /** Possible start values of the register. The operations are not linearizable from any of them. */
  readonly before: readonly JsonValue[];
  /** False if a limit stopped the shrinking, so a smaller counterexample may exist. */
  readonly shortest: boolean;
}

class Shrinker {
  readonly #model: Model;
  readonly #limits: Limits;
  #steps = 0;
  shortest = true;
  before: readonly JsonValue[];

  constructor(model: Model, limits: Limits) {
    this.#model = model;
    this.before = [model.init];
    const endMs = limits.now === undefined ? undefined : limits.now() + SHRINK_MS;
    this.#limits = { ...limits, maxSteps: SHRINK_STEPS, endMs };
  }

  /**
   * Returns the first operation whose return cannot be linearized, or undefined if the history is
   * linearizable or undecided.
   */
  stuck(operations: readonly Operation[]): Operation | undefined {
    const compiled = compile(this.#model, operations);
    const budget = new Budget({ ...this.#limits, maxSteps: Math.max(1, SHRINK_STEPS - this.#steps) });
    const distinct = checkDistinct(compiled);
    if (distinct === 'linearizable') return undefined;
    if (distinct === 'not linearizable') return this.#firstFailingReturn(operations);
    const result = searchFrontier(compiled, budget);
    this.#steps += budget.steps;
    if (result.verdict === 'undecided') this.shortest = false;
    if (result.stuckAt === undefined) return undefined;
    return compiled.operations[compiled.events[result.stuckAt]! >> 1];
  }

  /** Consumes `steps`. Returns true once the step or time budget is exhausted. */
  #exceedsBudget(steps: number): boolean {
    this.#steps += steps;
    const { now, endMs } = this.#limits;
    if (this.#steps > SHRINK_STEPS || (now !== undefined && now() > (endMs ?? 0))) this.shortest = false;
    return !this.shortest;
  }

  isViolation(operations: readonly Operation[], before = this.before): boolean {
    return before.every((value) => this.#isViolationFrom(value, operations));
  }

  #isViolationFrom(value: JsonValue, operations: readonly Operation[]): boolean {
    if (this.#exceedsBudget(operations.length * STEPS_PER_OPERATION)) return false;
    const compiled = compile(this.#model, operations, value);
    const distinct = checkDistinct(compiled);
    if (distinct !== 'does not apply') return distinct === 'not linearizable';
    const budget = new Budget({ ...this.#limits, maxSteps: Math.max(1, SHRINK_STEPS - this.#steps) });
    const { verdict } = searchFrontier(compiled, budget);
    this.#steps += budget.steps;
    if (verdict === 'undecided') this.shortest = false;
    return verdict === 'not linearizable';
  }

  /**
   * Finds the first failing return by binary search. Every prefix of a linearizable history is linearizable.
   */
  #firstFailingReturn(operations: readonly Operation[]): Operation | undefined {
    const ended = operations.filter((operation) => !isUnknown(operation));
    ended.sort((x, y) => x.returnedAt - y.returnedAt);
    let low = 0;
    let high = ended.length - 1;
    while (low < high) {
      const middle = (low + high) >> 1;
      if (this.isViolation(prefixUntil(operations, ended[middle]!.returnedAt, this.#model))) high = middle;
      else low = middle + 1;
    }
    return ended[low];
  }

  /** Removes as many of `units` as possible, in progressively smaller chunks (Zeller's delta debugging). */
  removeUnits(
    operations: readonly Operation[],
    stuck: Operation,
    units: readonly (readonly Operation[])[],
    isReadable: (remaining: readonly Operation[]) => boolean = () => true,
  ): readonly Operation[] {
    let remaining = operations;
    // Never remove `stuck`: it is the first failing return, so the rest is linearizable without it.
    let rest = units.filter((unit) => !unit.includes(stuck));
    for (let size = Math.ceil(rest.length / 2); size >= 1 && rest.length > 0; ) {
      const kept: (readonly Operation[])[] = [];
      for (let i = 0; i < rest.length; i += size) {
        const piece = rest.slice(i, i + size);
        const removed = new Set(piece.flat());
        const without = remaining.filter((operation) => !removed.has(operation));
        if (this.shortest && isReadable(without) && this.isViolation(without)) remaining = without;
        else kept.push(...piece);
      }
      rest = kept;
      if (size === 1) break;
      size = Math.ceil(size / 2);
    }
    return remaining;
  }

  /** Drops the longest prefix that the violation does not need, found by binary search. */
  window(operations: readonly Operation[]): readonly Operation[] {
    const { register } = this.#model;
    if (register === undefined) return operations;
    const moments = operations.map(({ invokedAt }) => invokedAt).sort((x, y) => x - y);
    let best = operations;
    let low = 1;
    let high = moments.length - 1;
    while (low <= high && this.shortest) {
      const middle = (low + high) >> 1;
      const part = operationsFrom(operations, moments[middle]!, this.#model);
      const before = startValues(part, register);
      if (this.isViolation(part, before)) {
        best = part;
        this.before = before;
        low = middle + 1;
      } else high = middle - 1;
    }
    return best;
  }

  reads(operations: readonly Operation[]): Operation[][] {
    return operations
      .filter((operation) => this.#model.isRead?.(operation) === true)
      .map((operation) => [operation]);
  }

  /**
   * Groups operations by sets of values linked through compare-and-sets. Returns undefined if removing such a
   * group would be unsound.
   */
  valueSets(operations: readonly Operation[]): Operation[][] | undefined {
    const { register } = this.#model;
    if (register === undefined || compile(this.#model, operations).kind.includes(DIFFERS)) return undefined;
    const parent = new Map<string, string>();
    const find = (value: string): string => {
      let root = value;
      for (let up = parent.get(root); up !== undefined; up = parent.get(root)) root = up;
      return root;
    };
    const actions = operations.map((operation) => register(operation));
    for (const action of actions) {
      if (action.kind !== 'cas') continue;
      const from = find(canonical(action.from));
      const to = find(canonical(action.to));
      if (from !== to) parent.set(from, to);
    }
    const sets = new Map<string, Operation[]>();
    actions.forEach((action, i) => {
      const root = find(canonical(action.kind === 'cas' ? action.from : action.value));
      const set = sets.get(root);
      if (set === undefined) sets.set(root, [operations[i]!]);
      else set.push(operations[i]!);
    });
    return [...sets.values()];
  }
}

/**
 * Returns the prefix of a history up to `moment`. Writes still pending then get an unknown outcome, and
 * pending reads are dropped.
 */
function prefixUntil(operations: readonly Operation[], moment: number, model: Model): Operation[] {
  const part: Operation[] = [];
  for (const operation of operations) {
    if (operation.invokedAt > moment) continue;
    if (operation.returnedAt <= moment || isUnknown(operation)) part.push(operation);
    else if (model.isRead?.(operation) !== true)
      part.push({
        ...operation,
        outcome: 'info',
        output: undefined,
        returnedAt: Number.POSITIVE_INFINITY,
        succeeded: undefined,
      });
  }
  return part;
}

/**
 * Returns a predicate that keeps a counterexample readable: each observed value that was originally written
 * must retain at least one write. The other operations then show why that write cannot be the source.
 */
function readabilityCheck(
  operations: readonly Operation[],
  register: (operation: Operation) => RegisterAction,
  initial: JsonValue,
): (remaining: readonly Operation[]) => boolean {
  const needs = new Map<Operation, string>();
  const sets = new Map<Operation, string>();
  for (const operation of operations) {
    const action = register(operation);
    if (action.kind === 'read') needs.set(operation, canonical(action.value));
    if (action.kind === 'write') sets.set(operation, canonical(action.value));
    if (action.kind !== 'cas') continue;
    needs.set(operation, canonical(action.from));
    sets.set(operation, canonical(action.to));
  }
  const written = new Set(sets.values());
  written.delete(canonical(initial));
  return (remaining) => {
    const kept = new Set(remaining.map((operation) => sets.get(operation)));
    return remaining.every((operation) => {
      const value = needs.get(operation);
      return value === undefined || !written.has(value) || kept.has(value);
    });
  };
}

/** Shrinks the operations of one partition, which are known not to be linearizable. */
export function shrink(part: readonly Operation[], model: Model, limits: Limits): ShrinkResult {
  const all = part.filter((operation) => !isIrrelevant(model, operation));
  const shrinker = new Shrinker(model, limits);
  const stuck = shrinker.stuck(all);
  if (stuck === undefined)
    return { operations: all, stuck: part[part.length - 1]!, before: [model.init], shortest: false };
  const whole = prefixUntil(all, stuck.returnedAt, model);
  let operations = minimize(whole, stuck, model, shrinker);
  let { before } = shrinker;
  if (operations.length > SMALL_RESULT_SIZE) {
    const window = minimize(shrinker.window(whole), stuck, model, shrinker);
    if (window.length < operations.length) {
      operations = window;
      before = shrinker.before;
    }
  }
  operations = [...operations].sort((x, y) => x.invokedAt - y.invokedAt);
  return { operations, stuck, before, shortest: shrinker.shortest };
}

function minimize(
  from: readonly Operation[],
  stuck: Operation,
  model: Model,
  shrinker: Shrinker,
): readonly Operation[] {
  let operations = from;
  for (let before = -1; before !== operations.length && shrinker.shortest; ) {
    before = operations.length;
    const sets = shrinker.valueSets(operations);
    if (sets !== undefined) operations = shrinker.removeUnits(operations, stuck, sets);
    operations = shrinker.removeUnits(operations, stuck, shrinker.reads(operations));
    if (model.register !== undefined && operations.length <= MAX_DEPENDENTS_INPUT)
      operations = shrinker.removeUnits(
        operations,
        stuck,
        dependents(operations, model.register),
        readabilityCheck(operations, model.register, model.init),
      );
  }
  return operations;
}

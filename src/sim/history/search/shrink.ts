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
 * - For registers: a write together with all operations that may have observed it (`dependents`).
 * - For registers, if many operations remain: a prefix, provided that the rest is impossible from every start
 *   value (`operationsFrom`).
 */
import { Budget, type Limits } from '../model/budget.ts';
import { compile, DIFFERS, isIrrelevant, isUnknown } from '../model/compiled.ts';
import type { Operation } from '../model/history.ts';
import { canonical, type JsonValue } from '../model/json_value.ts';
import type { Model, RegisterAction } from '../model/models.ts';
import { checkDistinct } from './distinct_values.ts';
import { searchFrontier } from './frontier.ts';

const SHRINK_STEPS = 20_000_000;
const SHRINK_MS = 5_000;
/** Steps charged per operation for each recheck, in addition to the search steps. */
const STEPS_PER_OPERATION = 16;
/** Maximum number of operations passed to `dependents`, whose cost is quadratic. */
const MAX_DEPENDENTS_INPUT = 5_000;
/** A counterexample with this many operations is small enough to read. */
const SMALL_RESULT_SIZE = 8;

interface ShrinkResult {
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
    for (let size = Math.ceil(rest.length / 2); size >= 1 && rest.length > 0;) {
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
  for (let before = -1; before !== operations.length && shrinker.shortest;) {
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

/** Maximum size of a dependent set. Larger sets are slow to compute and rarely removable. */
const MAX_SET_SIZE = 200;

interface RegisterAccess {
  readonly operation: Operation;
  /**
   * Canonical text of the value that the operation writes (`sets`), requires (`needs`) or must not see
   * (`shuns`).
   */
  readonly sets: string | undefined;
  readonly needs: string | undefined;
  readonly shuns: string | undefined;
}

/**
 * Finds the operations that must be removed together with a write, so that a linearizable register history
 * stays linearizable.
 *
 * In a linearization, each operation observes the value of one write, its source. A write can be removed
 * together with every operation that may have it as a source. The remaining operations then observe the same
 * values.
 *
 * The write cannot be an operation's source if:
 * - the operation returned before the write was invoked,
 * - the operation requires a different value, or
 * - another write definitely took effect and ran entirely between the two.
 *
 * Any union of these sets can also be removed, provided that all come from the same history.
 *
 * Returns one set per write: the write and all its dependents. Omits oversized sets. Runs in time quadratic
 * in the number of operations.
 */
export function dependents(
  operations: readonly Operation[],
  register: (operation: Operation) => RegisterAction,
): Operation[][] {
  const all = operations.map((operation) => accessOf(operation, register(operation)));
  const definiteWrites = all
    .filter(({ sets, operation }) => sets !== undefined && !isUnknown(operation))
    .sort((x, y) => x.operation.invokedAt - y.operation.invokedAt);
  /** `earliestEnd[i]` is the earliest return among the definite writes from index `i` on. */
  const earliestEnd: number[] = [];
  for (let i = definiteWrites.length - 1; i >= 0; i--)
    earliestEnd[i] = Math.min(
      definiteWrites[i]!.operation.returnedAt,
      earliestEnd[i + 1] ?? Number.POSITIVE_INFINITY,
    );
  const observers = all.filter(({ needs, shuns }) => needs !== undefined || shuns !== undefined);
  const observersOf = (write: RegisterAccess): RegisterAccess[] => {
    const { operation, sets } = write;
    const next = definiteWrites.findIndex((other) => other.operation.invokedAt > endOf(operation));
    const overwrittenAt = next < 0 ? Number.POSITIVE_INFINITY : earliestEnd[next]!;
    return observers.filter(
      (other) =>
        other !== write &&
        endOf(other.operation) > operation.invokedAt &&
        other.operation.invokedAt < overwrittenAt &&
        (other.needs === sets || (other.shuns !== undefined && other.shuns !== sets)),
    );
  };
  const known = new Map<RegisterAccess, readonly RegisterAccess[]>();
  const cachedObserversOf = (write: RegisterAccess) => known.getOrInsertComputed(write, observersOf);
  const sets = all
    .filter(({ sets }) => sets !== undefined)
    .map((write) => dependentClosure(write, cachedObserversOf));
  return sets.filter((set) => set !== undefined);
}

function accessOf(operation: Operation, action: RegisterAction): RegisterAccess {
  const known = { operation, sets: undefined, needs: undefined, shuns: undefined };
  switch (action.kind) {
    case 'read':
      return { ...known, needs: canonical(action.value) };
    case 'differs':
      return { ...known, shuns: canonical(action.value) };
    case 'write':
      return { ...known, sets: canonical(action.value) };
    case 'cas':
      return { ...known, sets: canonical(action.to), needs: canonical(action.from) };
  }
}

function endOf(operation: Operation): number {
  return isUnknown(operation) ? Number.POSITIVE_INFINITY : operation.returnedAt;
}

/** Returns a write and its transitive dependents, or undefined if there are too many. */
function dependentClosure(
  write: RegisterAccess,
  observersOf: (write: RegisterAccess) => readonly RegisterAccess[],
): Operation[] | undefined {
  const closure = new Set([write]);
  for (const one of closure) {
    if (closure.size > MAX_SET_SIZE) return undefined;
    if (one.sets === undefined) continue;
    // The outer loop also visits the elements added here.
    for (const other of observersOf(one)) closure.add(other);
  }
  return [...closure].map(({ operation }) => operation);
}

/** Placeholder start value that no operation reads or writes. */
const PLACEHOLDER_VALUE: JsonValue = { 'any other value': [] };

/**
 * Extracts a suffix (window) of a register history.
 *
 * Every suffix of a linearizable history is linearizable from some start value, if the operations pending at
 * the cut are made optional. Each of those took effect either before the cut or after it. So a suffix that
 * fails from every start value proves that the full history is not linearizable.
 *
 * Start values that no operation in the suffix requires are equivalent, so one placeholder represents them
 * all.
 *
 * Returns the suffix that starts at `moment`. Writes pending at that time become optional.
 */
export function operationsFrom(
  operations: readonly Operation[],
  moment: number,
  model: Model,
): readonly Operation[] {
  const part: Operation[] = [];
  for (const operation of operations) {
    if (operation.invokedAt >= moment || isUnknown(operation)) part.push(operation);
    else if (operation.returnedAt > moment && model.isRead?.(operation) !== true)
      part.push({
        ...operation,
        outcome: 'info',
        output: undefined,
        succeeded: undefined,
        returnedAt: Number.POSITIVE_INFINITY,
      });
  }
  return part;
}

/**
 * Returns the start values to check a suffix from: every value that it observes, plus `PLACEHOLDER_VALUE`.
 */
export function startValues(
  part: readonly Operation[],
  register: (operation: Operation) => RegisterAction,
): JsonValue[] {
  const needed = new Map<string, JsonValue>();
  for (const operation of part) {
    const action = register(operation);
    if (action.kind === 'write') continue;
    const value = action.kind === 'cas' ? action.from : action.value;
    needed.set(canonical(value), value);
  }
  return [PLACEHOLDER_VALUE, ...needed.values()];
}

/**
 * Compiles one partition of a history into the integer arrays that the searches run on.
 *
 * Invariants:
 * - Register values and the states of other models are interned: equal ones have equal ids. Id 0 is the
 *   initial state.
 * - Failed operations and reads with an unknown result are dropped, because they cannot affect the verdict.
 * - `events` holds `operation << 1` for an invocation and `operation << 1 | 1` for a return. It is sorted by
 *   time, with invocations first on ties.
 * - An operation without a return is optional: it may never take effect.
 */
import type { Operation } from './history.ts';
import { canonical, type JsonValue } from './json_value.ts';
import type { Model } from './models.ts';

/** Requires the state to be `a`. */
export const READ = 0;
/** Requires the state to differ from `a`. */
export const DIFFERS = 1;
/** Sets the state to `b` unconditionally. */
export const WRITE = 2;
/** Requires the state to be `a` and sets it to `b`. */
export const CAS = 3;
/** Evaluated by the model's `step`. Never changes the state. */
export const MODEL_READ = 4;
export const MODEL_STEP = 5;

export interface Compiled {
  readonly operations: readonly Operation[];
  readonly kind: Uint8Array;
  readonly a: Int32Array;
  readonly b: Int32Array;
  /** Equivalence class of each operation. Operations that differ only in timing share a class. */
  readonly classOf: Int32Array;
  readonly events: Int32Array;
  /**
   * Index in `events` of each operation's invocation and return. An optional operation returns at
   * `events.length`.
   */
  readonly invokedAt: Int32Array;
  readonly returnedAt: Int32Array;
  /** Number of distinct values. Register models only. */
  readonly values: number;
  /** Non-register models only. Returns the state after applying `op` to `state`, or -1 if that is illegal. */
  readonly step: ((state: number, op: number) => number) | undefined;
  /** Returns the value or state with the given interned id. */
  valueOf(id: number): JsonValue;
}

class InternTable {
  readonly values: JsonValue[] = [];
  readonly #ids = new Map<string, number>();

  id(value: JsonValue): number {
    // Most values are short strings or numbers, whose canonical text is plain JSON.
    return this.#ids.getOrInsertComputed(canonical(value), () => this.values.push(value) - 1);
  }
}

/** Whether an operation's outcome is unknown. */
export function isUnknown(operation: Operation): boolean {
  return operation.outcome === 'info' || operation.returnedAt === Number.POSITIVE_INFINITY;
}

/** Whether an operation cannot affect the verdict: it failed, or it is a read with an unknown result. */
export function isIrrelevant(model: Model, operation: Operation): boolean {
  if (operation.outcome === 'fail') return true;
  return isUnknown(operation) && model.isRead?.(operation) === true;
}

/** Compiles the operations of one partition, starting from the state `initial`. */
export function compile(
  model: Model,
  operations: readonly Operation[],
  initial: JsonValue = model.init,
): Compiled {
  const relevant = operations.filter((operation) => !isIrrelevant(model, operation));
  return model.register === undefined
    ? compileSteps(model, relevant, initial)
    : compileRegister(model, relevant, initial);
}

function compileRegister(model: Model, all: readonly Operation[], initial: JsonValue): Compiled {
  const interned = new InternTable();
  interned.id(initial);
  const operations: Operation[] = [];
  const kinds: number[] = [];
  const as: number[] = [];
  const bs: number[] = [];
  for (const operation of all) {
    const action = model.register!(operation);
    let kind = READ;
    let a = 0;
    let b = 0;
    if (action.kind === 'cas') {
      a = interned.id(action.from);
      b = interned.id(action.to);
      // A compare-and-set that leaves the value unchanged is equivalent to a read.
      kind = a === b ? READ : CAS;
    } else if (action.kind === 'write') {
      kind = WRITE;
      b = interned.id(action.value);
    } else {
      kind = action.kind === 'read' ? READ : DIFFERS;
      a = interned.id(action.value);
    }
    if (isUnknown(operation) && kind <= DIFFERS) continue;
    operations.push(operation);
    kinds.push(kind);
    as.push(a);
    bs.push(b);
  }
  const classes = new Map<number, number>();
  const values = interned.values.length;
  const classOf = Int32Array.from(kinds, (kind, op) => {
    const id = (kind * values + as[op]!) * values + bs[op]!;
    return classes.getOrInsert(id, classes.size);
  });
  return {
    operations,
    kind: Uint8Array.from(kinds),
    a: Int32Array.from(as),
    b: Int32Array.from(bs),
    classOf,
    ...sortEvents(operations),
    values,
    step: undefined,
    valueOf: (id) => interned.values[id]!,
  };
}

function compileSteps(model: Model, operations: readonly Operation[], initial: JsonValue): Compiled {
  const states = new InternTable();
  states.id(initial);
  const classes = new InternTable();
  const classOf = Int32Array.from(
    operations,
    ({ process: who, f, key, input, output, outcome, succeeded, revision }) =>
      classes.id([
        who,
        f,
        key ?? null,
        input === undefined ? [] : [input],
        output === undefined ? [] : [output],
        outcome,
        succeeded ?? null,
        revision ?? null,
      ]),
  );
  const known = new Map<number, number>();
  const count = classes.values.length;
  const step = (state: number, op: number): number => {
    const at = state * count + classOf[op]!;
    let next = known.get(at);
    if (next === undefined) {
      const after = model.step(states.values[state]!, operations[op]!);
      next = after === undefined ? -1 : states.id(after);
      known.set(at, next);
    }
    return next;
  };
  return {
    operations,
    kind: Uint8Array.from(operations, (operation) =>
      model.isRead?.(operation) === true ? MODEL_READ : MODEL_STEP,
    ),
    a: new Int32Array(operations.length),
    b: new Int32Array(operations.length),
    classOf,
    ...sortEvents(operations),
    values: 0,
    step,
    valueOf: (id) => states.values[id]!,
  };
}

function sortEvents(operations: readonly Operation[]): Pick<Compiled, 'events' | 'invokedAt' | 'returnedAt'> {
  const events: number[] = [];
  operations.forEach((operation, op) => {
    events.push(op * 2);
    if (!isUnknown(operation)) events.push(op * 2 + 1);
  });
  const at = (event: number): number => {
    const operation = operations[event >> 1]!;
    return (event & 1) === 1 ? operation.returnedAt : operation.invokedAt;
  };
  events.sort((x, y) => at(x) - at(y) || (x & 1) - (y & 1) || x - y);
  const invokedAt = new Int32Array(operations.length);
  const returnedAt = new Int32Array(operations.length).fill(events.length);
  events.forEach((event, position) => {
    if ((event & 1) === 1) returnedAt[event >> 1] = position;
    else invokedAt[event >> 1] = position;
  });
  return { events: Int32Array.from(events), invokedAt, returnedAt };
}

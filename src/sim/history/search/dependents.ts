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
 */
import { isUnknown } from '../model/compiled.ts';
import type { Operation } from '../model/history.ts';
import { canonical } from '../model/json_value.ts';
import type { RegisterAction } from '../model/models.ts';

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
  const cachedObserversOf = (write: RegisterAccess): readonly RegisterAccess[] => {
    const seen = known.get(write) ?? observersOf(write);
    known.set(write, seen);
    return seen;
  };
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

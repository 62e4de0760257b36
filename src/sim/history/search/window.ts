/**
 * Extracts a suffix (window) of a register history.
 *
 * Every suffix of a linearizable history is linearizable from some start value, if the operations pending at
 * the cut are made optional. Each of those took effect either before the cut or after it. So a suffix that
 * fails from every start value proves that the full history is not linearizable.
 *
 * Start values that no operation in the suffix requires are equivalent, so one placeholder represents them
 * all.
 */
import { isUnknown } from '../model/compiled.ts';
import type { Operation } from '../model/history.ts';
import { canonical, type JsonValue } from '../model/json_value.ts';
import type { Model, RegisterAction } from '../model/models.ts';

/** Placeholder start value that no operation reads or writes. */
export const PLACEHOLDER_VALUE: JsonValue = { 'any other value': [] };

/** Returns the suffix that starts at `moment`. Writes pending at that time become optional. */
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

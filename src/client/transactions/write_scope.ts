/**
 * A scope is the set of keys and ranges on which a call takes its ticket (write_order.ts). A call waits for
 * the earlier calls whose scopes overlap its own. For example, a `txn` that compares `a` and puts `b` has the
 * scope of both keys.
 *
 * Keys appear here as "names": strings with one character per byte (`nameOf`), which can be keys of a `Map`
 * and sort as the bytes do.
 */
import type { Operation } from '../../kv/model/command.ts';
import type { StoredRange } from '../requests/key_range.ts';
import { nameOf } from './write_buffer.ts';

export interface NameRange {
  readonly start: string;
  readonly end: string;
}

export interface Scope {
  readonly keys?: readonly string[];
  readonly ranges?: readonly NameRange[];
  /**
   * Calls with the same group keep their order once they have started, as plain writes do in the channel. So
   * a call waits only for the start of an earlier call of its group, not for its end.
   */
  readonly group?: string | object | undefined;
  /**
   * Changes what the call waits for, or what waits for it:
   * - `retried`: a plain write that may need several commands, so all later calls wait for its end.
   * - `new`: its keys were just generated, so a running `clear` need not delete them before it writes.
   * - `inner`: a step of a call that is under way, so it does not wait for queued plain writes of other keys.
   */
  readonly kind?: 'retried' | 'new' | 'inner' | undefined;
}

/** The `Scope.group` of plain writes. Each sends its command as it starts, so the next need not await it. */
export const PLAIN = 'plain';
/**
 * A character above the byte range, so a string that begins with it cannot collide with a real key.
 * Collections queue the calls within one transaction on such strings, so that they wait only for each other.
 */
export const NO_KEY = '\u0100';

export const contains = ({ start, end }: NameRange, key: string): boolean => start <= key && key < end;
export const covers = (a: NameRange, b: NameRange): boolean => a.start <= b.start && b.end <= a.end;
export const overlap = (a: NameRange, b: NameRange): boolean => a.start < b.end && b.start < a.end;
export const namesOf = ({ start, end }: StoredRange): NameRange => ({
  start: nameOf(start),
  end: nameOf(end),
});

/** Returns the keys and ranges that the operations may compare, read or write, in any branch. */
export function scopeOf(operations: readonly Operation[], group?: string): Scope {
  const keys: string[] = [];
  const ranges: NameRange[] = [];
  const addKeys = ({ key, end }: { readonly key: Uint8Array; readonly end?: Uint8Array | undefined }) =>
    end === undefined ? keys.push(nameOf(key)) : ranges.push(namesOf({ start: key, end }));
  const add = (one: Operation): void => {
    if (one.type !== 'txn') return void addKeys(one);
    one.compares.forEach(addKeys);
    for (const branch of [one.success, one.failure]) branch.forEach(add);
  };
  operations.forEach(add);
  return { keys, ranges, group };
}

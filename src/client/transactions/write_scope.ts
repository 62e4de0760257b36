/**
 * A scope is the set of keys and ranges on which a call takes its ticket (write_order.ts). A call waits for
 * the earlier calls whose scopes overlap its own. For example, a `txn` that compares `a` and puts `b` has the
 * scope of both keys.
 *
 * Keys appear here as "names": strings with one character per byte (`nameOf`), which can be keys of a `Map`
 * and sort as the bytes do.
 */

import { nameOf } from '../../foundation/encoding/byte_views.ts';
import type { Operation } from '../../kv/model/command.ts';
import type { StoredRange } from '../requests/key_range.ts';

export interface NameRange {
  readonly start: string;
  readonly end: string;
}

export interface Scope {
  readonly keys?: readonly string[];
  readonly ranges?: readonly NameRange[];
  /**
   * Marks calls that cannot overtake each other once they have started. Plain writes are such a group,
   * because the channel keeps their commands in order. So a call waits only until an earlier call of its
   * group has started, not until it has ended.
   */
  readonly group?: string | object | undefined;
}

/**
 * The `Scope.group` of plain writes. A plain write sends its command as soon as it starts, and the channel
 * keeps commands in order. So the next plain write waits only for its start, not for its result.
 */
export const PLAIN = 'plain';
/**
 * A prefix for made-up keys. The character is above the byte range, so no real key begins with it. The
 * collection calls within one transaction take their tickets on keys with this prefix. They then wait only
 * for each other, and not for the store's other writes to the same records.
 */
export const NO_KEY = '\u0100';

export const contains = ({ start, end }: NameRange, key: string): boolean => start <= key && key < end;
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

/** The keys on which a call takes its ticket (write_order.ts), named by `nameOf`. */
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
  /** The calls of a group keep their order once they have started, so each waits only for that. */
  readonly group?: string | object | undefined;
  /**
   * - `retried`: a plain write that may need several commands, so all later calls wait for its end.
   * - `new`: its keys were just generated, so no clear has to delete them first.
   * - `inner`: a step of an earlier call, so it does not wait for the plain writes of other keys.
   */
  readonly kind?: 'retried' | 'new' | 'inner' | undefined;
}

/** The group of the plain writes, which send one command as they start. */
export const PLAIN = 'plain';
/** No stored key has this character, so names that begin with it are free for other uses. */
export const NO_KEY = '\u0100';

export const contains = ({ start, end }: NameRange, key: string): boolean => start <= key && key < end;
export const covers = (a: NameRange, b: NameRange): boolean => a.start <= b.start && b.end <= a.end;
export const overlap = (a: NameRange, b: NameRange): boolean => a.start < b.end && b.start < a.end;
export const namesOf = ({ start, end }: StoredRange): NameRange => ({
  start: nameOf(start),
  end: nameOf(end),
});

/** Returns what the operations may compare, read or write, in any branch. */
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

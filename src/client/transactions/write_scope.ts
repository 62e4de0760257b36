/** The keys on which a call takes its turn (write_order.ts), named by `nameOf`. */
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
  /** For a key that the calls on ranges leave alone. */
  readonly ignoresRanges?: boolean;
}

/** The group of the calls that send one command as they start. */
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

/** Returns what the operations may write, in any branch. */
export function scopeOf(operations: readonly Operation[], group?: string): Scope {
  const keys: string[] = [];
  const ranges: NameRange[] = [];
  const add = (one: Operation): void => {
    if (one.type === 'txn') for (const branch of [one.success, one.failure]) branch.forEach(add);
    else if (one.type === 'delete' && one.end !== undefined)
      ranges.push(namesOf({ start: one.key, end: one.end }));
    else if (one.type !== 'range') keys.push(nameOf(one.key));
  };
  operations.forEach(add);
  return { keys, ranges, group };
}

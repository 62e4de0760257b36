/**
 * Finds the values of all field indexes of a record in one pass over its arrays, so that the time follows
 * the size of the record plus the number of entries, and not the size times the number of indexes.
 *
 * Invariant: a function of this file gives the same entries as that of `byFields`, or fails where it fails.
 * REQUIRES: nobody changes a record after it was seen. That holds for tools, which parse their own.
 */
import { KvError } from '../../foundation/errors.ts';
import {
  type By,
  combinations,
  encodedValue,
  fieldOf,
  isMissing,
  itemsOf,
  MAX_VALUES,
  tooMany,
} from './indexes.ts';
import { MAX_PARTS } from './keys.ts';

const POSITION = /^(0|[1-9]\d*)$/;
/** Bounds the memory for one record. Far more than 64 indexes of 8 fields need. */
const MAX_KEPT_COLUMNS = 20_000;

/** The fields of one name in the items of an array. It is an array too, but holds only its present items. */
class Column {
  readonly items: unknown[] = [];
  readonly positions: number[] = [];
  length: number;
  readonly #sourceLength: number;

  constructor(sourceLength: number) {
    this.length = this.#sourceLength = sourceLength;
  }

  /** A field that is an array takes as many positions as it has items. */
  add(from: number, field: unknown): void {
    const items = Array.isArray(field) ? field : [field];
    for (let at = 0; at < items.length; at++) {
      this.items.push(items[at]);
      this.positions.push(from + this.length - this.#sourceLength + at);
    }
    this.length += items.length - 1;
  }
}

/** The functions of the field indexes of one registry. */
export class SharedPaths {
  readonly #names = new Set<string>();
  readonly #columns = new WeakMap<object, ReadonlyMap<string, Column>>();
  readonly #parts = new WeakMap<object, readonly unknown[]>();
  readonly #values = new WeakMap<object, readonly unknown[]>();
  /** By record. */
  readonly #kept = new WeakMap<object, { columns: number }>();

  /** REQUIRES: all calls come before the first use of a result. */
  byFields(fields: readonly string[]): By {
    // One part too many refuses a value as well as all of them.
    const paths = fields.slice(0, MAX_PARTS + 1).map((field) => field.split('.'));
    for (const path of paths) for (const name of path) this.#names.add(name);
    return (record) => {
      const kept = once(this.#kept, record, () => ({ columns: 0 }));
      const found = paths.map((path) => path.reduce((value, name) => this.#below(value, name, kept), record));
      if (found.length > 1) return combinations(found.map((one) => once(this.#parts, one, distinct)));
      const values = once(this.#values, found[0], deciding);
      if (values.length > MAX_VALUES) throw tooMany();
      return values;
    };
  }

  #below(list: unknown, name: string, kept: { columns: number }): unknown {
    if (!(list instanceof Column || Array.isArray(list))) return fieldOf(list, name);
    if (name === 'length') return list.length;
    if (POSITION.test(name) && Number(name) < list.length)
      return list instanceof Column ? list.items[list.positions.indexOf(Number(name))] : list[Number(name)];
    if (list instanceof Column && list.items.length === 0) return list;
    let columns = this.#columns.get(list);
    if (columns === undefined) {
      columns = this.#columnsOf(list);
      kept.columns += columns.size;
      if (kept.columns <= MAX_KEPT_COLUMNS) this.#columns.set(list, columns);
    }
    return columns.get(name) ?? new Column(list.length);
  }

  #columnsOf(list: Column | readonly unknown[]): Map<string, Column> {
    const columns = new Map<string, Column>();
    const { items, positions } = list instanceof Column ? list : { items: list, positions: undefined };
    for (const [at, item] of items.entries()) {
      if (typeof item !== 'object' || item === null) continue;
      for (const name of Object.getOwnPropertyNames(item)) {
        if (!this.#names.has(name)) continue;
        if (!columns.has(name)) columns.set(name, new Column(list.length));
        columns.get(name)!.add(positions?.[at] ?? at, Reflect.get(item, name));
      }
    }
    return columns;
  }
}

function once<T>(results: WeakMap<object, T>, value: unknown, compute: (value: unknown) => T): T {
  if (typeof value !== 'object' || value === null) return compute(value);
  if (!results.has(value)) results.set(value, compute(value));
  return results.get(value)!;
}

const presentIn = (found: unknown): readonly unknown[] =>
  found instanceof Column ? found.items : itemsOf(found);

/** The parts that a field gives to an index on several. */
function distinct(found: unknown): unknown[] {
  const parts = new Set<unknown>();
  for (const part of presentIn(found)) if (parts.add(part).size > MAX_VALUES) break;
  if (found instanceof Column && found.items.length < found.length) parts.add(undefined);
  return [...parts];
}

/** Leaves out missing and repeated values, and those after the first that an index refuses. */
function deciding(found: unknown): unknown[] {
  const byEncoding = new Map<string, unknown>();
  for (const value of presentIn(found)) {
    if (isMissing(Array.isArray(value) ? value[0] : value)) continue;
    try {
      if (byEncoding.set(encodedValue(value, ''), value).size > MAX_VALUES) break;
    } catch (error) {
      if (!(error instanceof KvError)) throw error;
      return [value];
    }
  }
  return [...byEncoding.values()];
}

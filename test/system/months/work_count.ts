/**
 * Counts the product's work without a clock: one unit for each pass of a loop, and one for each element that
 * a method of an array may move or visit. Work inside WebAssembly is not counted.
 */
import { register } from 'node:module';

export const work = { count: 0 };

const WHOLE_ARRAY_METHODS = [
  ...['shift', 'unshift', 'splice', 'slice', 'sort', 'indexOf', 'includes', 'filter', 'map', 'forEach'],
  ...['reduce', 'some', 'every', 'find', 'findIndex', 'findLast', 'findLastIndex'],
];

/** Counts for the rest of the process. REQUIRES: the product is imported later. */
export function countWork(): void {
  Object.assign(globalThis, { countedWork: work });
  register('./loop_hooks.js', import.meta.url);
  for (const name of WHOLE_ARRAY_METHODS) {
    const method: (...parameters: unknown[]) => unknown = Reflect.get(Array.prototype, name);
    Object.defineProperty(Array.prototype, name, {
      value(this: readonly unknown[], ...parameters: unknown[]): unknown {
        work.count += this.length;
        return method.apply(this, parameters);
      },
    });
  }
}

/**
 * Tunes the garbage collector of a process that runs a node and nothing else.
 *
 * V8 counts short-lived network buffers against the growth limit of the heap. A node's heap is small, so
 * under load V8 would run several full collections a second.
 */
import { setFlagsFromString } from 'node:v8';

/** The largest growth that V8 chooses by itself. */
const GROWTH_PERCENT = 300;

/** Does nothing if the operator has set the flag. */
export function allowHeapGrowth(): void {
  if (process.execArgv.some((flag) => /heap.growing.percent/.test(flag))) return;
  setFlagsFromString(`--heap-growing-percent=${GROWTH_PERCENT}`);
}

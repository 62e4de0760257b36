/**
 * Tunes the garbage collector of a process that runs a node and nothing else.
 *
 * V8 counts short-lived network buffers against the growth limit of the heap. A node's heap is small, so
 * under load V8 would run several full collections a second.
 */
import { setFlagsFromString } from 'node:v8';
import { processMemory } from '../storage/process_memory.ts';

/** The largest growth that V8 chooses by itself. */
const GROWTH_PERCENT = 300;

/** With less memory, the garbage would crowd out the caches or exceed the limit. */
const MIN_MEMORY_BYTES = 1024 * 1024 * 1024;

/** Does nothing if the operator has set the flag, or if the process has little memory. */
export function allowHeapGrowth(): void {
  if (process.execArgv.some((flag) => /heap.growing.percent/.test(flag))) return;
  if (processMemory().limitBytes < MIN_MEMORY_BYTES) return;
  setFlagsFromString(`--heap-growing-percent=${GROWTH_PERCENT}`);
}

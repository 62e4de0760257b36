/**
 * Makes the operating system map the pages of a shared memory, without changing a byte. Another thread may
 * write to the memory meanwhile. A compare-and-swap of zero with zero cannot overwrite its data.
 */
import type { WasmMemory } from '../wasm_module.ts';

/** The smallest page size of any supported system. */
const PAGE_BYTES = 4096;

/** The part of a memory from an offset to `toByte`, or to its present end. */
export interface MemoryTail {
  readonly memory: WasmMemory;
  readonly fromByte: number;
  readonly toByte?: number;
}

export function touchPages({ memory, fromByte, toByte = Number.POSITIVE_INFINITY }: MemoryTail): void {
  const bytes = new Uint8Array(memory.buffer);
  const end = Math.min(toByte, bytes.length);
  // `Atomics.add` would read first, so that each page faults twice and interrupts the other threads.
  for (let at = fromByte; at < end; at += PAGE_BYTES) Atomics.compareExchange(bytes, at, 0, 0);
}

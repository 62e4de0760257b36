/**
 * Has another thread map a new memtable's pages while writes are fast. The first write to each page would
 * otherwise block the writer in a page fault. The benchmark case that it serves is `embedded put os`.
 *
 * Invariants: a memtable is prefaulted at most once, and a slow writer's memory grows only with its data.
 */
import type { Memtable } from '../memtable/memtable.ts';
import type { MemoryTail } from '../memtable/touch_pages.ts';

/** Writes are fast if they fill a window within this time: 64 MiB a second. */
const WINDOW_BYTES = 2 * 1024 * 1024;
const FAST_WINDOW_MS = 32;

export class MemtablePrefault {
  readonly #prefault: (tail: MemoryTail) => void;
  /** Memtables whose pages are already mapped, by a prefault or by earlier writes. */
  readonly #mapped = new WeakSet<Memtable>();
  #windowBytes = 0;
  #windowStartMs = Number.NEGATIVE_INFINITY;
  #isFast = false;

  constructor(prefault: (tail: MemoryTail) => void) {
    this.#prefault = prefault;
  }

  /** Reports that `bytes` more were written to the active memtable. */
  written(active: Memtable, bytes: number, nowMs: number): void {
    this.#windowBytes += bytes;
    if (this.#windowBytes < WINDOW_BYTES) return;
    this.#isFast = nowMs - this.#windowStartMs <= (FAST_WINDOW_MS * this.#windowBytes) / WINDOW_BYTES;
    this.#windowBytes = 0;
    this.#windowStartMs = nowMs;
    this.#prefaultIfFast(active);
  }

  /** Call before the flush of `frozen` starts, because it keeps the other thread busy. */
  rotated(frozen: Memtable, active: Memtable): void {
    if (!frozen.full) return;
    this.#mapped.add(frozen);
    this.#prefaultIfFast(active);
  }

  #prefaultIfFast(memtable: Memtable): void {
    if (!this.#isFast || this.#mapped.has(memtable)) return;
    this.#mapped.add(memtable);
    memtable.markTouched();
    this.#prefault({ memory: memtable.sharedMemory, fromByte: memtable.usedBytes });
  }
}

/**
 * Finds a transaction whose function conflicts with itself, through a call that was not given `tx`.
 *
 * Following a function across its awaits slows down every promise of the process, so it is done only for the
 * attempt after a conflict.
 */
import type { AsyncLocalStorage } from 'node:async_hooks';
import { rangeContains } from '../../kv/model/keyspace.ts';
import type { Footprint } from './key_locks.ts';
import { nameOf } from './write_buffer.ts';

export class NestedWrites<Note = Uint8Array[]> {
  readonly #context: AsyncLocalStorage<Note | undefined> = new (process.getBuiltinModule(
    'node:async_hooks',
  ).AsyncLocalStorage)();
  #running = 0;

  /** The note of the function from which the caller was called, if that is being followed. */
  get enclosing(): Note | undefined {
    return this.#context.getStore();
  }

  /** Starts background work, whose writes are not those of the function that has caused it. */
  outside(start: () => void): void {
    if (this.enclosing === undefined) start();
    else this.#context.run(undefined, start);
  }

  /** Runs a function, whose nested calls see `note`, such as a list for the keys that they write. */
  async follow<T>(note: Note, run: () => T | Promise<T>): Promise<T> {
    this.#running++;
    try {
      return await this.#context.run(note, run);
    } finally {
      if (--this.#running === 0) this.#context.disable();
    }
  }
}

/** Returns one of the written keys that an attempt has read. */
export function findRead(
  written: readonly Uint8Array[],
  { reads, ranges }: Footprint,
): Uint8Array | undefined {
  const names = new Set(reads);
  return written.find(
    (key) => names.has(nameOf(key)) || ranges.some(({ start, end }) => rangeContains(start, end, key)),
  );
}

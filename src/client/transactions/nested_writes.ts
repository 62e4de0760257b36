/**
 * Finds the writes that a transaction's function makes through the store instead of through its `tx`. If the
 * function also reads such a key through `tx`, every attempt conflicts, so attempts.ts fails the call early.
 *
 * Invariant: the `AsyncLocalStorage` is enabled only while a function runs again after a conflict, so that
 * a first attempt pays nothing for it.
 */
import type { AsyncLocalStorage } from 'node:async_hooks';

/** One run of a transaction's function. */
export class FunctionRun {
  /** The keys that it has written through the store. */
  readonly written: Uint8Array[] = [];
  isRunning = true;
  readonly #outer: FunctionRun | undefined;

  constructor(outer: FunctionRun | undefined) {
    this.#outer = outer;
  }

  note(keys: readonly Uint8Array[]): void {
    for (const key of keys) this.written.push(key);
    this.#outer?.note(keys);
  }
}

export class NestedWrites {
  #context: AsyncLocalStorage<FunctionRun | undefined> | undefined;
  #running = 0;

  /** The followed function within which the current code runs, also after an `await`. */
  get enclosing(): FunctionRun | undefined {
    const run = this.#running === 0 ? undefined : this.#context!.getStore();
    return run?.isRunning ? run : undefined;
  }

  /** Runs `work`, and makes `run` the `enclosing` of its code until it has settled. */
  async follow<T>(run: FunctionRun, work: () => T | Promise<T>): Promise<T> {
    this.#context ??= new (process.getBuiltinModule('node:async_hooks').AsyncLocalStorage)();
    this.#running++;
    try {
      return await this.#context.run(run, work);
    } finally {
      run.isRunning = false;
      if (--this.#running === 0) this.#context.disable();
    }
  }

  /** Starts the store's own work, such as an index build, whose writes are not those of the function. */
  outside(start: () => void): void {
    if (this.enclosing === undefined) start();
    else this.#context!.run(undefined, start);
  }
}

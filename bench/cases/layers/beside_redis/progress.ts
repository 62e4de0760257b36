/** Follows the jobs or log entries of a round, and checks that each runs once, and each group in order. */
import type { Payload } from './rows.ts';

const RESULT = { status: 200 };

export class Progress {
  lastRunMs = 0;
  /** The number of the round's first job. Numbers rise across rounds, so that a late repetition shows. */
  #first = 0;
  #hasRun = new Uint8Array();
  #left = 0;
  readonly #lastOfGroup = new Map<string, number>();
  #end = Promise.withResolvers<void>();
  #failure: { readonly error: unknown } | undefined;

  readonly handle = async ({ n }: Payload, group?: string): Promise<unknown> => {
    this.lastRunMs = performance.now();
    if (this.#hasRun[n - this.#first] !== 0) this.onError(new Error(`job ${n} ran twice`));
    this.#hasRun[n - this.#first] = 1;
    if (group !== undefined) {
      if (n < (this.#lastOfGroup.get(group) ?? 0)) this.onError(new Error(`job ${n} ran out of order`));
      this.#lastOfGroup.set(group, n);
    }
    if (--this.#left === 0) this.#end.resolve();
    return RESULT;
  };

  readonly onError = (error: unknown): void => {
    this.#failure ??= { error };
    this.#end.resolve();
  };

  /** Throws the first error, also one that came between two rounds. */
  check(): void {
    if (this.#failure !== undefined) throw this.#failure.error;
  }

  /** Resolves when the `count` jobs that `produce` numbers from `first` on have run. */
  async run(count: number, produce: (first: number) => Promise<unknown>): Promise<void> {
    this.check();
    this.#first += this.#hasRun.length;
    this.#hasRun = new Uint8Array(count);
    this.#left = count;
    this.#end = Promise.withResolvers();
    await Promise.all([this.#end.promise, produce(this.#first)]);
    this.check();
  }
}

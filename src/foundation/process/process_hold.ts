/**
 * Keeps the process alive while calls are pending on a store whose own timers and sockets are unreferenced.
 * Node would otherwise emit `beforeExit`, which test runners and AWS Lambda take for the program's end.
 */
import { MAX_TIMER_MS, type TimerHandle, type Timers } from '../ports.ts';

export class ProcessHold {
  #timers: Timers | undefined;
  #timer: TimerHandle | undefined;
  #pending = 0;

  /** @param timers Referenced timers. Without them, this holds nothing. */
  constructor(timers: Timers | undefined) {
    this.#timers = timers;
  }

  begin(): void {
    if (this.#pending++ > 0 || this.#timers === undefined) return;
    // A lone caller would otherwise make and cancel a timer for each call.
    if (this.#timer?.ref !== undefined) this.#timer.ref();
    else this.#timer = this.#timers.every(MAX_TIMER_MS, () => undefined);
  }

  readonly end = (): void => {
    if (--this.#pending > 0) return;
    if (this.#timer?.ref !== undefined) this.#timer.unref?.();
    else this.#timer?.cancel();
  };

  /** Holds the process until `result` settles, if it is a promise. Returns `result`. */
  during<T>(result: T): T {
    if (result instanceof Promise && this.#timers !== undefined) {
      this.begin();
      result.then(this.end, this.end);
    }
    return result;
  }

  /** Holds the process while the consumer waits for an item. */
  async *duringEach<T>(items: AsyncIterable<T>): AsyncGenerator<T, void, undefined> {
    const iterator = items[Symbol.asyncIterator]();
    yield* {
      [Symbol.asyncIterator]: () => ({
        next: () => this.during(iterator.next()),
        return: async () => (await iterator.return?.()) ?? { done: true as const, value: undefined },
      }),
    };
  }

  /** Lets go for good, because an abandoned stream never calls `end`. */
  close(): void {
    this.#timers = undefined;
    this.#timer?.cancel();
  }
}

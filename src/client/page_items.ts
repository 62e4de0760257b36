/**
 * Iterates over the items of a sequence of pages.
 *
 * It behaves like an async generator with two nested loops, but needs one promise for each item instead of
 * three.
 */
export class PageItems<Item, T> implements AsyncGenerator<T, void, undefined> {
  readonly #pages: AsyncGenerator<readonly Item[], void, undefined>;
  readonly #convert: (item: Item) => T;
  #page: readonly Item[] = [];
  #at = 0;
  /** Calls that have not settled yet. Later calls queue behind the last of them. */
  #queuedCalls = 0;
  #lastCall: Promise<unknown> = Promise.resolve();

  constructor(pages: AsyncGenerator<readonly Item[], void, undefined>, convert: (item: Item) => T) {
    this.#pages = pages;
    this.#convert = convert;
  }

  next(): Promise<IteratorResult<T, void>> {
    if (this.#queuedCalls > 0 || this.#at === this.#page.length) return this.#enqueue(this.#fetchAndTake);
    return Promise.resolve(this.#take());
  }

  return(): Promise<IteratorResult<T, void>> {
    return this.#enqueue(() => this.#end());
  }

  throw(error: unknown): Promise<IteratorResult<T, void>> {
    return this.return().then(() => Promise.reject(error));
  }

  [Symbol.asyncIterator](): this {
    return this;
  }

  async [Symbol.asyncDispose](): Promise<void> {
    await this.return();
  }

  #take(): IteratorResult<T, void> | Promise<never> {
    try {
      return { done: false, value: this.#convert(this.#page[this.#at++]!) };
    } catch (error) {
      return this.#end().then(() => Promise.reject(error));
    }
  }

  readonly #fetchAndTake = async (): Promise<IteratorResult<T, void>> => {
    while (this.#at === this.#page.length) {
      const step = await this.#pages.next();
      if (step.done) return step;
      this.#page = step.value;
      this.#at = 0;
    }
    return this.#take();
  };

  async #end(): Promise<IteratorResult<T, void>> {
    this.#at = this.#page.length;
    await this.#pages.return();
    return { done: true, value: undefined };
  }

  #enqueue(call: () => Promise<IteratorResult<T, void>>): Promise<IteratorResult<T, void>> {
    const started = this.#queuedCalls++ === 0 ? call() : this.#lastCall.then(call, call);
    const result = started.finally(() => this.#queuedCalls--);
    this.#lastCall = result;
    return result;
  }
}

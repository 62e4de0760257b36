/** A promise that knows whether anybody waits for it. `await` calls the `then` of a subclass. */
export class NoticedPromise<T> extends Promise<T> {
  isNoticed = false;

  static override get [Symbol.species](): PromiseConstructor {
    return Promise;
  }

  override then<A = T, B = never>(
    onValue?: ((value: T) => A | PromiseLike<A>) | null,
    onError?: ((error: unknown) => B | PromiseLike<B>) | null,
  ): Promise<A | B> {
    this.isNoticed = true;
    return super.then(onValue, onError);
  }

  /** Keeps a rejection from ending the process, for an owner that reports it in another way. */
  handleUnnoticed(): void {
    super.then(undefined, () => undefined);
  }
}

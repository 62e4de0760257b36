/** Fetches up to `count` of an archive's objects concurrently, and yields the results in order. */
export async function* prefetchInOrder<T, R>(
  items: readonly T[],
  count: number,
  fetch: (item: T) => Promise<R>,
): AsyncGenerator<{ readonly item: T; readonly result: R }, void, undefined> {
  const running: Promise<R>[] = [];
  for (let at = 0; at < items.length; at++) {
    while (running.length < count && at + running.length < items.length) {
      const result = fetch(items[at + running.length]!);
      // Prevent an unhandled rejection. The error is thrown when the loop awaits this result.
      result.catch(() => undefined);
      running.push(result);
    }
    yield { item: items[at]!, result: await running.shift()! };
  }
}

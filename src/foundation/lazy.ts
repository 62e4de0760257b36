/**
 * Returns a function that builds a value on its first call and keeps it. The modules that `open` loads wrap
 * their zod schemas in this: building them all takes longer than a short program's reads and writes.
 */
export function lazy<T extends object>(build: () => T): () => T {
  let value: T | undefined;
  return () => {
    value ??= build();
    return value;
  };
}

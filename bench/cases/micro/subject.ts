/** What a microbenchmark measures: one side's structure of one size, and the operations on it. */

export type Side = 'kvorum' | 'javascript';

export interface Operation {
  /** The operations that one call of `run` makes. */
  readonly count: number;
  /** Throws if a result is wrong, which also keeps the compiler from dropping the work. */
  run(): unknown;
}

export interface Subject {
  /** In order. The first fills the structure, and the others read it. */
  readonly operations: Readonly<Record<string, Operation>>;
  /** Names the implementation. Called after the operations. */
  describe(): string;
  /** The WebAssembly memory in use, which Node's own figures leave out. */
  wasmBytes?(): number;
}

export function expect(what: string, found: number, wanted: number): void {
  if (found !== wanted) throw new Error(`${what} is ${found}, expected ${wanted}`);
}

/** What the counted programs and the process that runs them agree on. */

export const GROUPS = ['embedded', 'layers', 'transfer', 'cluster'] as const;
export type Group = (typeof GROUPS)[number];

/** `writes`, `reads` and `syncs` are system calls. A message between processes or threads is one write. */
export const COUNTS = ['instructions', 'heapBytes', 'writes', 'reads', 'syncs', 'clocks'] as const;
export type Count = (typeof COUNTS)[number];
export type Counts = Record<Count, number>;

/** The case and the count of written_bytes.ts, which runs without callgrind. */
export const WRITTEN = { group: 'disk', case: 'overwrites of 1 KiB', count: 'bytesPerByte' } as const;

/** The cases of full_cache.ts, which are compared with each other. */
export const CACHE = {
  group: 'cache',
  whole: 'a miss of a full cache',
  fragmented: 'a miss of a full, fragmented cache',
} as const;

/** A put with a tenth more work, which the gate must find. */
export const PLANTED = 'put with a planted loss';

/** Appears in the workload's directory once callgrind counts. */
export const COUNTING_FILE = 'counting';

export interface Window {
  readonly name: string;
  readonly operations: number;
  /** The bytes allocated on the JavaScript heap. */
  readonly heapBytes: number;
  /** The readings of a clock. */
  readonly clocks: number;
}

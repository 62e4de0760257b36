/** What a process of the steady benchmark (child.ts) gets on its command line. */
import { z } from 'zod';

const store = {
  peer: z.string(),
  directory: z.string(),
  keys: z.int().min(1),
  valueBytes: z.int().min(1),
  seconds: z.number().positive(),
};

const writesSchema = z.object({
  kind: z.literal('writes'),
  ...store,
  /** The entry point of a version of Kvorum. Without one, the engine is RocksDB. */
  library: z.string().optional(),
  case: z.string(),
  callers: z.int().min(1),
  /** Whether every key is written before the load is held. */
  isLoaded: z.boolean(),
});
export type WritesTask = z.infer<typeof writesSchema>;

/** `load` fills the store for `reads`, in a process of its own, so that its memory does not count. */
const readsSchema = z.object({
  kind: z.enum(['load', 'reads']),
  ...store,
  library: z.string(),
  rounds: z.int().min(1),
});
export type ReadsTask = z.infer<typeof readsSchema>;

export const taskSchema = z.union([writesSchema, readsSchema]);

/** What a process of the steady benchmark (child.ts) gets on its command line. */
import { z } from 'zod';

export const taskSchema = z.object({
  peer: z.string(),
  directory: z.string(),
  keys: z.int().min(1),
  valueBytes: z.int().min(1),
  seconds: z.number().positive(),
  /** The entry point of a version of Kvorum. Without one, the engine is RocksDB. */
  library: z.string().optional(),
  case: z.string(),
  callers: z.int().min(1),
  /** Whether every key is written before the load is held. */
  isLoaded: z.boolean(),
  /** Only for Kvorum. */
  ttlMs: z.int().min(1).optional(),
});
export type WritesTask = z.infer<typeof taskSchema>;

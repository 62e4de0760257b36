/** What a client process receives on its command line. */
import { z } from 'zod';

const kvorumSchema = z.object({
  /** The entry point of a version of Kvorum. */
  library: z.string(),
  /** Without endpoints, the store is embedded in `directory`. */
  endpoints: z.array(z.string()).readonly().optional(),
  directory: z.string(),
  agingJobs: z.int(),
});
export type KvorumTask = z.infer<typeof kvorumSchema>;

export const taskSchema = z.object({
  peer: z.string(),
  system: z.union([kvorumSchema, z.object({ redisPort: z.int() })]),
  serverPids: z.array(z.int()).readonly(),
  place: z.enum(['embedded', 'one node', 'three nodes']),
  titles: z.array(z.string()),
  seconds: z.number().positive(),
  rounds: z.int().min(1),
});
export type Task = z.infer<typeof taskSchema>;

/**
 * The IPC protocol between the benchmark and the child process that measures one peer.
 *
 * A child first sends its plan, an ordered list of steps. The parent runs the peers' steps round-robin, so
 * machine noise affects all peers. It waits for each response, so only one process works at a time. Finally
 * it requests the results. A child exits when the channel closes.
 */
import { z } from 'zod';
import { PEER_NAMES } from '../../peers/engines/peer.ts';

export const SECTIONS = ['small', 'fsync', 'large', 'threads'] as const;
export type SectionName = (typeof SECTIONS)[number];

/** The task that a child receives on its command line. */
export const taskSchema = z.object({
  section: z.enum(SECTIONS),
  peer: z.enum(PEER_NAMES),
  /** The entry point of the version of Kvorum, except in `threads`. */
  library: z.string(),
  directory: z.string(),
  keys: z.int().min(1),
  /** Base duration of every time-limited round. */
  seconds: z.number().positive(),
  rounds: z.int().min(1),
  /** For `threads`: the cases to measure. Default: all. */
  cases: z.array(z.string()).optional(),
});
export type Task = z.infer<typeof taskSchema>;

export const requestSchema = z.object({ step: z.string() });
export type Request = z.infer<typeof requestSchema>;

const number = z.number().optional();
export const resultSchema = z.object({
  peer: z.string(),
  case: z.string(),
  opsPerSecond: number,
  p50Us: number,
  p95Us: number,
  p99Us: number,
  mbPerSecond: number,
  gcPercent: number,
  bytesPerKey: number,
  rssMb: number,
  p999Us: number,
  longestWaitMs: number,
  cpuMs: number,
  bytesPerByte: number,
  diskRatio: number,
  samples: z
    .array(
      z.object({
        atSeconds: z.number(),
        opsPerSecond: z.number(),
        longestWaitMs: z.number(),
        bytesPerByte: number,
        rssMb: number,
        diskMb: number,
        keptMb: number,
      }),
    )
    .readonly()
    .optional(),
  note: z.string().optional(),
});
export const responseSchema = z.union([
  z.object({ plan: z.array(z.string()) }),
  z.object({ done: z.string() }),
  z.object({ results: z.array(resultSchema) }),
  z.object({ failed: z.string() }),
]);
export type ChildResponse = z.infer<typeof responseSchema>;

/** The final step: the child closes its stores and responds with its results. */
export const REPORT_STEP = 'report';

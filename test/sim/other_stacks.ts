/** Runs a simulation while errors have shorter stacks, as they have in another folder or release of Node. */
import { type RunOptions, type RunResult, runSeed } from './harness/run.ts';

export async function runWithOtherStacks(options: RunOptions): Promise<RunResult> {
  const { stackTraceLimit } = Error;
  Error.stackTraceLimit = 1;
  try {
    return await runSeed(options);
  } finally {
    Error.stackTraceLimit = stackTraceLimit;
  }
}

/** The processor time of a node's main thread, which other processes on the machine do not change. */
import { existsSync, readFileSync } from 'node:fs';

export const HAS_PROCESSOR_TIME = existsSync('/proc/self/schedstat');

/** Returns the elapsed time instead without /proc, or after the process has ended. */
export function busyMsOf(pid: number): number {
  const file = `/proc/${pid}/task/${pid}/schedstat`;
  return existsSync(file) ? Number.parseInt(readFileSync(file, 'latin1'), 10) / 1e6 : performance.now();
}

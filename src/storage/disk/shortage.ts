/**
 * Calls of the operating system that fail because the process is short of file descriptors, memory or threads for a while: they are tried again, for a minute, and then
 * fail with the system's own error.
 *
 * Invariants: only what certainly did not happen is tried again, so never a sync (a second one may succeed although the data is gone); a call that has to wait
 * says so once, as a warning of the process.
 */

import { setTimeout as sleep } from 'node:timers/promises';
import { messageOf } from '../../errors.ts';

const FIRST_WAIT_MS = 20;
const MAX_WAIT_MS = 1_000;
const LIMIT_MS = 60_000;

const SHORTAGES: ReadonlySet<unknown> = new Set(['EMFILE', 'ENFILE', 'ENOMEM', 'EAGAIN']);
/** `fstat`: the file was opened, and perhaps made, by then. */
const NOT_REPEATABLE: ReadonlySet<unknown> = new Set(['fsync', 'fdatasync', 'fstat']);

export interface RetryBackoffOptions {
  readonly wait?: (ms: number) => Promise<void>;
  readonly warn?: (message: string) => void;
}

/** Not by `instanceof Error`: under test runners with contexts of their own Node's errors are none. */
export function isShortage(error: unknown): boolean {
  if (typeof error !== 'object' || error === null || !('code' in error)) return false;
  if (!SHORTAGES.has(error.code)) return false;
  return !('syscall' in error && NOT_REPEATABLE.has(error.syscall));
}

/** REQUIRES: `run` has done nothing when it throws a shortage, or may be done twice. */
export async function patiently<T>(run: () => Promise<T>, options: RetryBackoffOptions = {}): Promise<T> {
  const wait = options.wait ?? ((ms) => sleep(ms));
  const warn = options.warn ?? ((message) => process.emitWarning(message, 'KvorumWarning'));
  let waitedMs = 0;
  for (let waitMs = FIRST_WAIT_MS; ; waitMs = Math.min(2 * waitMs, MAX_WAIT_MS)) {
    try {
      return await run();
    } catch (error) {
      if (!isShortage(error) || waitedMs >= LIMIT_MS) throw error;
      if (waitedMs === 0) {
        const problem = messageOf(error);
        warn(`the process is short of file descriptors or memory, the store waits for some: ${problem}`);
      }
    }
    await wait(waitMs);
    waitedMs += waitMs;
  }
}

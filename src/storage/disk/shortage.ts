/**
 * Retries system calls that fail because the process is temporarily out of file descriptors, memory or
 * threads. After one minute, the original error is thrown.
 *
 * Invariants:
 * - Only calls that certainly had no effect are retried. A sync never is, because a retry may succeed
 *   although the data is lost.
 * - A call that has to wait emits one process warning.
 */

import { setTimeout as sleep } from 'node:timers/promises';
import { messageOf } from '../../foundation/errors.ts';

const FIRST_WAIT_MS = 20;
const MAX_WAIT_MS = 1_000;
const RETRY_TIMEOUT_MS = 60_000;

const SHORTAGE_CODES: ReadonlySet<unknown> = new Set(['EMFILE', 'ENFILE', 'ENOMEM', 'EAGAIN']);
/**
 * System calls that are unsafe to retry. When `fstat` fails, the file has already been opened and possibly
 * created.
 */
const NON_RETRYABLE_SYSCALLS: ReadonlySet<unknown> = new Set(['fsync', 'fdatasync', 'fstat']);

export interface RetryBackoffOptions {
  readonly wait?: (ms: number) => Promise<void>;
  readonly warn?: (message: string) => void;
}

/**
 * Returns true for a retryable resource shortage. Avoids `instanceof Error`, which fails for Node's errors in
 * test runners that use VM contexts.
 */
export function isShortage(error: unknown): boolean {
  if (typeof error !== 'object' || error === null || !('code' in error)) return false;
  if (!SHORTAGE_CODES.has(error.code)) return false;
  return !('syscall' in error && NON_RETRYABLE_SYSCALLS.has(error.syscall));
}

/**
 * Calls `run`, retrying resource shortages with exponential backoff.
 * REQUIRES: `run` is idempotent, or has no effect when it fails with a shortage.
 */
export async function retryOnShortage<T>(
  run: () => Promise<T>,
  options: RetryBackoffOptions = {},
): Promise<T> {
  const wait = options.wait ?? ((ms) => sleep(ms));
  const warn = options.warn ?? ((message) => process.emitWarning(message, 'KvorumWarning'));
  let waitedMs = 0;
  for (let waitMs = FIRST_WAIT_MS; ; waitMs = Math.min(2 * waitMs, MAX_WAIT_MS)) {
    try {
      return await run();
    } catch (error) {
      if (!isShortage(error) || waitedMs >= RETRY_TIMEOUT_MS) throw error;
      if (waitedMs === 0) {
        const problem = messageOf(error);
        warn(`the process is short of file descriptors or memory, the store waits for some: ${problem}`);
      }
    }
    await wait(waitMs);
    waitedMs += waitMs;
  }
}

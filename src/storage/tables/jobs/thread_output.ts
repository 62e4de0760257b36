/**
 * Redirects the worker thread's output directly to the stderr file descriptor.
 *
 * Using the process's streams would keep the process alive as long as the thread runs. It would also make
 * stdout non-blocking for every process that shares it.
 */
import { writeSync } from 'node:fs';

const STDERR = 2;

function write(chunk: Uint8Array | string, ...more: unknown[]): boolean {
  try {
    if (typeof chunk === 'string') writeSync(STDERR, chunk);
    else writeSync(STDERR, chunk);
  } catch {
    // stderr is closed or full. Drop the output, since there is nowhere else to report it.
  }
  const done = more.at(-1);
  if (typeof done === 'function') process.nextTick(done);
  return true;
}

process.stdout.write = write;
process.stderr.write = write;

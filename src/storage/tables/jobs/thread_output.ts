/**
 * What the thread prints: straight to the process's stderr. Through streams of the process it would keep that process going for as long as the thread lives, and
 * would switch the program's stdout to writes that do not wait, for everybody who shares it.
 */
import { writeSync } from 'node:fs';

const STDERR = 2;

function write(chunk: Uint8Array | string, ...more: unknown[]): boolean {
  try {
    if (typeof chunk === 'string') writeSync(STDERR, chunk);
    else writeSync(STDERR, chunk);
  } catch {
    // Nobody reads it any more, or not now: a thread has no other way to say anything.
  }
  const done = more.at(-1);
  if (typeof done === 'function') process.nextTick(done);
  return true;
}

process.stdout.write = write;
process.stderr.write = write;

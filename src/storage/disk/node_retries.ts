/** Repeats a rename or a removal of node:fs while another program holds the file (held_files.ts). */
import { rmSync } from 'node:fs';
import { setTimeout as sleep } from 'node:timers/promises';
import { HeldFileRetries } from './held_files.ts';

export async function retryWhileHeld(change: () => Promise<void>): Promise<void> {
  for (const retries = new HeldFileRetries(); ;) {
    try {
      return await change();
    } catch (error) {
      await sleep(retries.pauseAfterMs(error));
    }
  }
}

/** Removes a path if it exists. Blocks the thread while it waits, so it is only for opening and closing. */
export function removeWhenFreeSync(path: string, { recursive = false } = {}): void {
  for (const retries = new HeldFileRetries(); ;) {
    try {
      rmSync(path, { recursive, force: true });
      return;
    } catch (error) {
      const pauseMs = retries.pauseAfterMs(error);
      Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, pauseMs);
    }
  }
}

/** Repeats a rename or a removal of node:fs while another program holds the file (held_files.ts). */
import { setTimeout as sleep } from 'node:timers/promises';
import { HeldFileRetries } from './held_files.ts';

export async function retryWhileHeld(change: () => Promise<void>): Promise<void> {
  for (const retries = new HeldFileRetries(); ; ) {
    try {
      return await change();
    } catch (error) {
      await sleep(retries.pauseAfterMs(error));
    }
  }
}

/** Blocks the thread while it waits, so it is only for opening and closing. */
export function retryWhileHeldSync(change: () => void): void {
  for (const retries = new HeldFileRetries(); ; ) {
    try {
      change();
      return;
    } catch (error) {
      const pauseMs = retries.pauseAfterMs(error);
      Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, pauseMs);
    }
  }
}

/** Lets a node serve its other callers between the long steps of one request, or of one user's requests. */
import type { Ports } from './ports.ts';
import { sleep } from './sleep.ts';

export const LONG_STEP_MS = 20;
/** Long enough to accept a connection and answer its request, which takes several turns of the event loop. */
export const PAUSE_MS = 5;

/** Lets the event loop run freely for a moment, if the step that began at `startedMs` was long. */
export async function pauseIfLong({ clock, timers }: Ports, startedMs: number): Promise<void> {
  if (clock.monotonicMs() - startedMs >= LONG_STEP_MS) await sleep({ timers }, PAUSE_MS);
}

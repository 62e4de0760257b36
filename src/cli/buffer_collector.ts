/**
 * Collects garbage when buffers take much of the memory limit. V8 begins to mark after some 64 MiB of new
 * buffers whatever the limit is, and as much again may arrive before it has finished.
 *
 * Invariant: buffers that stay alive cause one collection for each `STEP_SHARE` that they grow.
 */

/** Below this share of the limit, V8 decides alone. */
const START_SHARE = 1 / 5;
const STEP_SHARE = 1 / 16;
const BUSY_CHECK_MS = 5;
const IDLE_CHECK_MS = 200;

export interface BufferHeap {
  /** The size of all buffers, alive or not yet collected. */
  bufferBytes(): number;
  collect(): void;
}

export function collectBuffers(
  heap: BufferHeap,
  limitBytes: number,
  after: (delayMs: number, run: () => void) => void,
): void {
  /** The lowest size since the last collection, which frees its buffers in the background. */
  let lowestBytes = 0;
  let lastBytes = 0;
  let delayMs = IDLE_CHECK_MS;
  const check = (): void => {
    const bytes = heap.bufferBytes();
    lowestBytes = Math.min(lowestBytes, bytes);
    if (bytes > Math.max(limitBytes * START_SHARE, lowestBytes + limitBytes * STEP_SHARE)) {
      heap.collect();
      lowestBytes = heap.bufferBytes();
    }
    const isBusy = Math.abs(bytes - lastBytes) > (limitBytes * STEP_SHARE) / 8;
    delayMs = isBusy ? BUSY_CHECK_MS : Math.min(IDLE_CHECK_MS, delayMs + BUSY_CHECK_MS);
    lastBytes = bytes;
    after(delayMs, check);
  };
  check();
}

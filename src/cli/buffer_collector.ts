/**
 * Collects garbage when buffers take much of the memory limit. V8 begins to mark after some 64 MiB of new
 * buffers whatever the limit is, and as much again may arrive before it has finished.
 *
 * If V8 has sized its heap for more memory than there is, this also collects near the heap's real limit.
 *
 * Invariant: buffers and objects that stay alive cause one collection for each `STEP_SHARE` that they grow.
 */

/** Below this share of the limit, V8 decides alone. */
const START_SHARE = 1 / 5;
const STEP_SHARE = 1 / 16;
/** With less, the buffers of running requests survive two collections, and only a full one frees them. */
const YOUNG_STEP_BYTES = 8 * 1024 * 1024;
const BUSY_CHECK_MS = 5;
const IDLE_CHECK_MS = 200;

interface BufferHeap {
  /** The size of all buffers, alive or not yet collected. */
  bufferBytes(): number;
  collect(): void;
}

type After = (delayMs: number, run: () => void) => void;

export function collectBuffers(heap: BufferHeap, limitBytes: number, after: After): void {
  collectAbove(
    () => limitBytes * START_SHARE,
    heap.bufferBytes,
    heap.collect,
    limitBytes * STEP_SHARE,
    after,
  );
}

/**
 * Frees short-lived buffers by collecting the young generation, which `heap.collect` must do. Large requests
 * allocate too few objects for V8 to do that, so it would run a full collection several times a second.
 */
export function collectYoungBuffers(heap: BufferHeap, after: After): void {
  collectAbove(() => 0, heap.bufferBytes, heap.collect, YOUNG_STEP_BYTES, after);
}

interface ObjectHeap {
  /** What the heap may take of the real memory. */
  readonly limitBytes: number;
  /** The size of all objects, alive or not yet collected. */
  usedBytes(): number;
  collect(): void;
}

/** Collects halfway between the live objects and the heap's limit, as V8 does at the latest. */
export function collectObjects(heap: ObjectHeap, limitBytes: number, after: After): void {
  const halfway = (liveBytes: number): number => (liveBytes + heap.limitBytes) / 2;
  collectAbove(halfway, heap.usedBytes, heap.collect, limitBytes * STEP_SHARE, after);
}

function collectAbove(
  startBytes: (liveBytes: number) => number,
  measure: () => number,
  collect: () => void,
  stepBytes: number,
  after: After,
): void {
  /** The lowest size since the last collection, which frees its buffers in the background. */
  let lowestBytes = 0;
  let lastBytes = 0;
  let delayMs = IDLE_CHECK_MS;
  const check = (): void => {
    const bytes = measure();
    lowestBytes = Math.min(lowestBytes, bytes);
    if (bytes > Math.max(startBytes(lowestBytes), lowestBytes + stepBytes)) {
      collect();
      lowestBytes = measure();
    }
    const isBusy = Math.abs(bytes - lastBytes) > stepBytes / 8;
    delayMs = isBusy ? BUSY_CHECK_MS : Math.min(IDLE_CHECK_MS, delayMs + BUSY_CHECK_MS);
    lastBytes = bytes;
    after(delayMs, check);
  };
  check();
}

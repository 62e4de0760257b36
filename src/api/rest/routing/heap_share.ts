/**
 * Bounds the heap that routes fill with what they make of users' values.
 *
 * Invariants:
 * - All requests of the process together hold at most a quarter of the heap, apart from the small ones.
 * - A small request is never refused, so large ones of another user cannot starve it.
 */
import { KvError } from '../../../foundation/errors.ts';
import { heapLimitBytes } from '../../../storage/process_memory.ts';
import { countJsonParts } from '../../../wire/bytes/json_outline.ts';

const MAX_BYTES = Math.floor(heapLimitBytes() / 4);
const SMALL_BYTES = 128 * 1024;
const PART_HEAP_BYTES = 32;
const RETRY_MS = 100;

let heldBytes = 0;

/** Estimates what JSON takes once it is parsed. */
export const parsedBytesOf = (json: Uint8Array): number =>
  2 * json.length + PART_HEAP_BYTES * countJsonParts(json);

/**
 * Reserves heap until the request ends. What has the same name is counted once.
 * @throws KvError REQUEST_TOO_LARGE, RATE_LIMITED
 */
export type Hold = (name: string, bytes: number) => void;

/** @param remedy Tells a caller whose request can never fit what to do instead. */
export async function withHeapShare<T>(remedy: string, work: (hold: Hold) => Promise<T>): Promise<T> {
  const held = new Map<string, number>();
  let [ownBytes, hasEnded] = [0, false];
  const hold: Hold = (name, bytes) => {
    const moreBytes = bytes - (held.get(name) ?? 0);
    if (moreBytes <= 0 || hasEnded) return;
    const sizeBytes = ownBytes + moreBytes;
    if (sizeBytes > MAX_BYTES)
      throw new KvError(
        'REQUEST_TOO_LARGE',
        `the request needs more than ${MAX_BYTES} bytes, a quarter of the node's heap: ${remedy}`,
        { details: { sizeBytes, limitBytes: MAX_BYTES } },
      );
    if (sizeBytes > SMALL_BYTES && heldBytes + moreBytes > MAX_BYTES)
      throw new KvError('RATE_LIMITED', "other large requests hold the node's heap: try again", {
        details: { retryAfterMs: RETRY_MS },
      });
    held.set(name, bytes);
    ownBytes = sizeBytes;
    heldBytes += moreBytes;
  };
  try {
    return await work(hold);
  } finally {
    hasEnded = true;
    heldBytes -= ownBytes;
  }
}

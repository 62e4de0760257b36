/**
 * Vectored writes that complete only when every byte is written. The OS may perform a short write, and
 * accepts at most IOV_MAX buffers per call. The real disk and the in-memory disk share this loop.
 */

/**
 * Maximum buffers per writev. POSIX guarantees only 16, but Linux, macOS and the Windows emulation accept
 * 1024.
 */
export const MAX_WRITE_PARTS = 1024;

export function totalBytes(parts: readonly Uint8Array[]): number {
  let total = 0;
  for (let i = 0; i < parts.length; i++) total += parts[i]!.length;
  return total;
}

/** Returns up to `MAX_WRITE_PARTS` buffers that remain after the first `written` bytes. */
function remainingParts(parts: readonly Uint8Array[], written: number): Uint8Array[] {
  const rest: Uint8Array[] = [];
  let skip = written;
  for (const part of parts) {
    if (skip >= part.length) {
      skip -= part.length;
      continue;
    }
    rest.push(skip > 0 ? part.subarray(skip) : part);
    skip = 0;
    if (rest.length === MAX_WRITE_PARTS) break;
  }
  return rest;
}

function noProgress(): Error {
  return new Error('a write took no bytes and gave no error');
}

/**
 * Calls `writev` until all of `parts` is written at `offset`. `writev` returns the number of bytes it wrote.
 */
export function writeFullySync(
  writev: (parts: readonly Uint8Array[], offset: number) => number,
  parts: readonly Uint8Array[],
  offset: number,
): void {
  const total = totalBytes(parts);
  let written = parts.length <= MAX_WRITE_PARTS && total > 0 ? writev(parts, offset) : 0;
  while (written < total) {
    const count = writev(remainingParts(parts, written), offset + written);
    if (count <= 0) throw noProgress();
    written += count;
  }
}

/** Asynchronous version of `writeFullySync`. */
export async function writeFully(
  writev: (parts: readonly Uint8Array[], offset: number) => Promise<number>,
  parts: readonly Uint8Array[],
  offset: number,
): Promise<void> {
  const total = totalBytes(parts);
  let written = 0;
  while (written < total) {
    const count = await writev(remainingParts(parts, written), offset + written);
    if (count <= 0) throw noProgress();
    written += count;
  }
}

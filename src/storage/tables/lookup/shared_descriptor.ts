/**
 * Lends the descriptor of an open table to reader threads, through two words of the table's header. A reader
 * thus keeps no file of its own, which it could not close while it is idle or blocked.
 *
 * Invariant: a read counts only if the descriptor was still lent after it, because a closed descriptor's
 * number is reused.
 */

/** Offsets in words. */
const DESCRIPTOR = 18;
const BORROWERS = 19;
const NONE = -1;
/** A thread that is terminated within a read never returns the descriptor. */
const MAX_WAIT_MS = 50;

/** REQUIRES: the table is not published yet. */
export function lendDescriptor(words: Int32Array, table: number, descriptor = NONE): void {
  words[(table >>> 2) + DESCRIPTOR] = descriptor;
  words[(table >>> 2) + BORROWERS] = 0;
}

/** Call it before the file is closed. It blocks while another thread reads a block of this table. */
export function recallDescriptor(words: Int32Array, table: number): void {
  const at = table >>> 2;
  Atomics.store(words, at + DESCRIPTOR, NONE);
  for (let ms = 0; ms < MAX_WAIT_MS;) {
    const borrowers = Atomics.load(words, at + BORROWERS);
    if (borrowers === 0) return;
    if (Atomics.wait(words, at + BORROWERS, borrowers, 1) === 'timed-out') ms++;
  }
}

/**
 * Returns the result of `read`, or undefined if no descriptor is lent.
 * REQUIRES: the thread is inside an epoch.
 */
export function withDescriptor<T>(
  words: Int32Array,
  table: number,
  read: (descriptor: number) => T,
): T | undefined {
  const at = table >>> 2;
  Atomics.add(words, at + BORROWERS, 1);
  try {
    const descriptor = Atomics.load(words, at + DESCRIPTOR);
    if (descriptor === NONE) return undefined;
    const result = read(descriptor);
    return Atomics.load(words, at + DESCRIPTOR) === NONE ? undefined : result;
  } finally {
    Atomics.sub(words, at + BORROWERS, 1);
  }
}

/**
 * Keeps what the tree has answered when plain puts were checked (prefetch.ts), until they are applied. Puts
 * are applied in the order of their checks, so a queue finds each answer without hashing its key.
 *
 * Invariants:
 * - An answer is about the tree alone, so the writes in the memtables do not outdate it. It holds until a
 *   flush or an install changes the tree, which must call `clear`.
 * - An answer is found by a copy of its key's bytes, so any of them may be skipped or dropped.
 */
import type { RecordHeader } from '../../foundation/record.ts';

/** Holds a command that expires a thousand keys, and the puts that are on their way beside it. */
const SLOTS = 4096;
/** A slot holds a length and a key. Longer keys are looked up twice. */
const SLOT_BYTES = 64;
/** How many answers a search passes: those of puts that were refused, or have found their key in memory. */
const MAX_SKIPPED = 64;

export class CheckedHeaders {
  #keys: Uint8Array | undefined;
  readonly #headers: (RecordHeader | undefined)[] = [];
  #first = 0;
  #count = 0;

  /** @param header Undefined if the tree lacks the key. */
  add(key: Uint8Array, header: RecordHeader | undefined): void {
    if (key.length >= SLOT_BYTES) return;
    if (this.#count === SLOTS) this.clear();
    this.#keys ??= new Uint8Array(SLOTS * SLOT_BYTES);
    const keys = this.#keys;
    const slot = (this.#first + this.#count++) % SLOTS;
    const at = slot * SLOT_BYTES;
    keys[at] = key.length;
    for (let i = 0; i < key.length; i++) keys[at + 1 + i] = key[i]!;
    this.#headers[slot] = header;
  }

  /** Removes the key's answer and those before it. Returns null if there is none. */
  take(key: Uint8Array): RecordHeader | undefined | null {
    for (let skipped = 0; skipped < Math.min(this.#count, MAX_SKIPPED); skipped++) {
      if (!this.#holds((this.#first + skipped) % SLOTS, key)) continue;
      let header: RecordHeader | undefined;
      for (let left = skipped; left >= 0; left--) {
        header = this.#headers[this.#first];
        this.#headers[this.#first] = undefined;
        this.#first = --this.#count === 0 ? 0 : (this.#first + 1) % SLOTS;
      }
      // The array of the check may hold another key by now.
      return header === undefined || header.key === key ? header : { ...header, key };
    }
    return null;
  }

  clear(): void {
    this.#headers.length = this.#first = this.#count = 0;
  }

  #holds(slot: number, key: Uint8Array): boolean {
    const keys = this.#keys!;
    const at = slot * SLOT_BYTES;
    if (keys[at] !== key.length) return false;
    for (let i = key.length; i > 0; i--) if (keys[at + i] !== key[i - 1]) return false;
    return true;
  }
}

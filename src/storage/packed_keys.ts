/**
 * Lays out a group of keys for one call into WebAssembly (assembly/packed_keys.ts). The lookup of one key
 * waits for memory several times in a row, whereas the waits of a group overlap.
 */

/** One bit of a u32 answers for each key. */
export const GROUP_KEYS = 32;
const SLOT_BYTES = 128;
const KEY_AT = 8;

/** A key that is too long for its slot gets the length 0. REQUIRES: at most `GROUP_KEYS` keys. */
export function packKeys(keys: readonly Uint8Array[], memory: Uint8Array, at: number): void {
  for (const key of keys) {
    const length = key.length > SLOT_BYTES - KEY_AT ? 0 : key.length;
    memory[at] = length;
    for (let i = 0; i < length; i++) memory[at + KEY_AT + i] = key[i]!;
    at += SLOT_BYTES;
  }
}

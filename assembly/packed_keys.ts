// A group of keys, as src/storage/packed_keys.ts lays it out.
//
//   slot  128 B: +0 u8 length (0 if the key does not fit)  +8 key

export const PACKED_BYTES: u32 = 128;

export function packedKey(slot: u32): u32 {
  return slot + 8;
}

export function packedLength(slot: u32): u32 {
  return load<u8>(slot);
}

/**
 * Loads the addresses that lie at every `step` bytes of a list into the processor's cache. In so short a loop
 * the waits overlap. Overwrites the word after the list, or a compiler would drop the loads.
 */
export function loadAll(list: u32, end: u32, step: u32): void {
  let sum: u32 = 0;
  for (; list < end; list += step) sum += load<u32>(load<u32>(list));
  store<u32>(end, sum);
}

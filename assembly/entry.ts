// The encoding of a record in a table block (docs/internals/formats/table.md), and its decoded form, the
// descriptor.
//
//   entry := shared:varint unshared:varint valueLength:varint shape:u8 modRevision:varint
//            createRevision:varint version:varint subRevision:varint [lease:i64]
//            [expiresAtMs:varint] keySuffix value
//   shape := the record's flags (0 to 63), plus LEASE and EXPIRES for the optional fields present
//
//   descriptor  +0  u32 key         +4  u32 keyLength    +8  u32 value        +12 u32 valueLength
//               +16 f64 modRevision +24 f64 createRevision +32 f64 version    +40 i64 lease
//               +48 f64 expiresAtMs +56 u32 subRevision   +60 u32 flags
//
// Invariants:
// - `shared` is the length of the key prefix shared with the previous entry in the block.
// - The decoder treats input as untrusted. It checks every length against `end` and every number against
//   2^53.

import { compareBytes } from './compare';

export const DESCRIPTOR_BYTES: u32 = 64;
/** Varints of at most 3 + 3 + 4 + 8 + 8 + 8 + 5 + 8 bytes, the shape and the lease. */
export const MAX_ENTRY_HEADER: u32 = 64;
/** Maximum key length in a block: a stored key plus the prefix of the store's internal rows. */
export const MAX_ENTRY_KEY: u32 = 65536 + 64;
export const MAX_ENTRY_VALUE: u32 = 8 * 1024 * 1024;

const LEASE: u32 = 0x80;
const EXPIRES: u32 = 0x40;
const FLAG_MASK: u32 = 0x3f;
const MAX_SAFE: u64 = (1 << 53) - 1;

export function keyOf(descriptor: u32): u32 {
  return load<u32>(descriptor);
}
export function keyLengthOf(descriptor: u32): u32 {
  return load<u32>(descriptor, 4);
}
export function valueOf(descriptor: u32): u32 {
  return load<u32>(descriptor, 8);
}
export function valueLengthOf(descriptor: u32): u32 {
  return load<u32>(descriptor, 12);
}
export function modRevisionOf(descriptor: u32): f64 {
  return load<f64>(descriptor, 16);
}
export function flagsOf(descriptor: u32): u32 {
  return load<u32>(descriptor, 60);
}

/** Compares two descriptors in record order: key ascending, then modRevision descending. */
export function compareDescriptors(a: u32, b: u32): i32 {
  const order = compareBytes(load<u32>(a), load<u32>(a, 4), load<u32>(b), load<u32>(b, 4));
  if (order != 0) return order;
  const x = modRevisionOf(a);
  const y = modRevisionOf(b);
  return x > y ? -1 : x < y ? 1 : 0;
}

/**
 * Copies eight bytes at a time, so it may read and overwrite up to seven bytes past `length`. Faster than
 * memory.copy for keys.
 */
export function copyShort(to: u32, from: u32, length: u32): void {
  if (length > 64) {
    memory.copy(to, from, length);
    return;
  }
  for (let at: u32 = 0; at < length; at += 8) store<u64>(to + at, load<u64>(from + at));
}

/** Returns the length of the common prefix of two byte strings. */
export function sharedPrefix(a: u32, aLength: u32, b: u32, bLength: u32): u32 {
  const most = aLength < bLength ? aLength : bLength;
  let at: u32 = 0;
  for (; at + 8 <= most; at += 8) {
    const difference = load<u64>(a + at) ^ load<u64>(b + at);
    if (difference != 0) return at + ((ctz<u64>(difference) >> 3) as u32);
  }
  while (at < most && load<u8>(a + at) == load<u8>(b + at)) at++;
  return at;
}

export function varintBytes(value: u64): u32 {
  // The bits divided by seven, rounded up, without a division.
  return ((64 - (clz<u64>(value) as u32)) * 9 + 64) >> 6;
}

export function writeVarint(at: u32, value: u64): u32 {
  while (value >= 0x80) {
    store<u8>(at++, (value as u8) | 0x80);
    value >>= 7;
  }
  store<u8>(at++, value as u8);
  return at;
}

/** Converting to a signed number takes fewer instructions. */
function integerOf(number: f64): u64 {
  return number as i64 as u64;
}

/** Returns the encoded size of an entry. */
export function entryBytes(descriptor: u32, shared: u32): u32 {
  const unshared = keyLengthOf(descriptor) - shared;
  const valueLength = valueLengthOf(descriptor);
  let bytes = varintBytes(shared as u64) + varintBytes(unshared as u64) + varintBytes(valueLength as u64) + 1;
  bytes +=
    varintBytes(integerOf(modRevisionOf(descriptor))) + varintBytes(integerOf(load<f64>(descriptor, 24)));
  bytes += varintBytes(integerOf(load<f64>(descriptor, 32))) + varintBytes(load<u32>(descriptor, 56) as u64);
  if (load<i64>(descriptor, 40) != 0) bytes += 8;
  const expiresAtMs = load<f64>(descriptor, 48);
  if (expiresAtMs != 0) bytes += varintBytes(integerOf(expiresAtMs));
  return bytes + unshared + valueLength;
}

/**
 * Writes an entry and returns its end address.
 * REQUIRES: `entryBytes` + 7 bytes are free at `at`.
 */
export function writeEntry(at: u32, descriptor: u32, shared: u32): u32 {
  const unshared = keyLengthOf(descriptor) - shared;
  const valueLength = valueLengthOf(descriptor);
  const lease = load<i64>(descriptor, 40);
  const expiresAtMs = load<f64>(descriptor, 48);
  at = writeVarint(at, shared as u64);
  at = writeVarint(at, unshared as u64);
  at = writeVarint(at, valueLength as u64);
  let shape = flagsOf(descriptor) & FLAG_MASK;
  if (lease != 0) shape |= LEASE;
  if (expiresAtMs != 0) shape |= EXPIRES;
  store<u8>(at++, shape as u8);
  at = writeVarint(at, integerOf(modRevisionOf(descriptor)));
  at = writeVarint(at, integerOf(load<f64>(descriptor, 24)));
  at = writeVarint(at, integerOf(load<f64>(descriptor, 32)));
  at = writeVarint(at, load<u32>(descriptor, 56) as u64);
  if (lease != 0) {
    store<i64>(at, lease);
    at += 8;
  }
  if (expiresAtMs != 0) at = writeVarint(at, integerOf(expiresAtMs));
  copyShort(at, keyOf(descriptor) + shared, unshared);
  at += unshared;
  copyShort(at, valueOf(descriptor), valueLength);
  return at + valueLength;
}

/** Returns a varint's value * 16 + its length, or 0 if it is malformed. May read three bytes past `end`. */
function varintAt(at: u32, end: u32): u64 {
  if (at >= end) return 0;
  const word = load<u32>(at);
  if ((word & 0x80) == 0) return (((word & 0x7f) << 4) | 1) as u64;
  const two = (word & 0x7f) | ((word >> 1) & 0x3f80);
  if ((word & 0x8000) == 0) return ((two << 4) | 2) as u64;
  if ((word & 0x800000) == 0) return (((two | ((word >> 2) & 0x1fc000)) << 4) | 3) as u64;
  return longVarintAt(at, end);
}

function longVarintAt(start: u32, end: u32): u64 {
  let value: u64 = 0;
  for (let at = start, shift: u64 = 0; at < end && shift <= 49; shift += 7) {
    const byte = load<u8>(at++) as u64;
    value |= (byte & 0x7f) << shift;
    if (byte < 0x80) return value <= MAX_SAFE ? (value << 4) | ((at - start) as u64) : 0;
  }
  return 0;
}

function lengthOf(varint: u64): u32 {
  return (varint as u32) & 15;
}

/** Converting a signed number takes one instruction. */
function numberOf(varint: u64): f64 {
  return (varint >> 4) as i64 as f64;
}

/** Key lengths decoded by the last `readEntry` call in this instance. */
export let entryShared: u32 = 0;
export let entryUnshared: u32 = 0;
/** Address of the key suffix. */
export let entrySuffix: u32 = 0;

/**
 * Decodes the entry at `at` into a descriptor, except for the key. The caller builds the key from
 * `entryShared` bytes of the previous key and `entryUnshared` bytes at `entrySuffix`. Returns the entry's end
 * address, or 0 if it is malformed.
 */
export function readEntry(at: u32, end: u32, previousKeyLength: u32, descriptor: u32): u32 {
  // A malformed varint has no length, so the next one is malformed too.
  const sharedField = inline.always(varintAt(at, end));
  at += lengthOf(sharedField);
  const unsharedField = inline.always(varintAt(at, end));
  at += lengthOf(unsharedField);
  const valueField = inline.always(varintAt(at, end));
  at += lengthOf(valueField);
  if (valueField == 0 || at >= end) return 0;
  const shape = load<u8>(at++) as u32;
  const modRevision = inline.always(varintAt(at, end));
  at += lengthOf(modRevision);
  const createRevision = inline.always(varintAt(at, end));
  at += lengthOf(createRevision);
  const version = inline.always(varintAt(at, end));
  at += lengthOf(version);
  const subRevision = inline.always(varintAt(at, end));
  at += lengthOf(subRevision);
  if (subRevision == 0 || at > end) return 0;
  let lease: i64 = 0;
  if ((shape & LEASE) != 0) {
    if (end - at < 8) return 0;
    lease = load<i64>(at);
    at += 8;
  }
  let expiresAtMs: u64 = 0;
  if ((shape & EXPIRES) != 0) {
    expiresAtMs = longVarintAt(at, end);
    if (expiresAtMs == 0) return 0;
    at += lengthOf(expiresAtMs);
  }
  const shared = sharedField >> 4;
  const unshared = unsharedField >> 4;
  const valueLength = valueField >> 4;
  const keyLength = shared + unshared;
  if (shared > (previousKeyLength as u64) || keyLength == 0 || keyLength > (MAX_ENTRY_KEY as u64)) return 0;
  if (valueLength > (MAX_ENTRY_VALUE as u64) || subRevision >> 4 > 0xffffffff) return 0;
  if (unshared + valueLength > ((end - at) as u64)) return 0;
  entryShared = shared as u32;
  entryUnshared = unshared as u32;
  entrySuffix = at;
  const value = at + (unshared as u32);
  store<u32>(descriptor, keyLength as u32, 4);
  store<u32>(descriptor, value, 8);
  store<u32>(descriptor, valueLength as u32, 12);
  store<f64>(descriptor, numberOf(modRevision), 16);
  store<f64>(descriptor, numberOf(createRevision), 24);
  store<f64>(descriptor, numberOf(version), 32);
  store<i64>(descriptor, lease, 40);
  store<f64>(descriptor, numberOf(expiresAtMs), 48);
  store<u32>(descriptor, (subRevision >> 4) as u32, 56);
  store<u32>(descriptor, shape & FLAG_MASK, 60);
  return value + (valueLength as u32);
}

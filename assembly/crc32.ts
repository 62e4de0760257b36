// CRC-32, as in zlib. SIMD exclusive-or folds a message to 304 bytes with the same checksum, and then to
// under 64. Lookup tables finish those eight bytes at a time.
//
// The CRC-32 polynomial divides x^300 + x^155 + x^117 + x^89 + 1 (Russell 2024, "Chorba"), also with bytes in
// place of bits. So a bit or a byte can be removed by adding it to those 145, 183, 211 and 300 places on.
//
//     scratch = tables[8][256]:u32 tail[304] history[304] chunk[4096] zeros[304]

const POLYNOMIAL: u32 = 0xedb88320;
const TABLE_BYTES: u32 = 1024;
const TABLES_BYTES: u32 = 8 * TABLE_BYTES;
const TAIL_BYTES: u32 = 304;
const CHUNK_BYTES: u32 = 4096;
/** Shorter messages gain nothing from folding their bytes, or their bits. */
const MIN_BYTE_FOLD: u32 = 768;
const MIN_BIT_FOLD: u32 = 96;

/** Fills the tables. Table n holds the remainder of each byte followed by n zero bytes. */
export function prepareCrc(scratch: u32): void {
  for (let byte: u32 = 0; byte < 256; byte++) {
    let crc = byte;
    for (let table: u32 = 0; table < TABLES_BYTES; table += TABLE_BYTES) {
      for (let bit = 0; bit < 8; bit++) crc = (crc >> 1) ^ (POLYNOMIAL * (crc & 1));
      store<u32>(scratch + table + (byte << 2), crc);
    }
  }
}

/** Continues the checksum `seed` over a message. REQUIRES: `prepareCrc` has filled the tables. */
export function crc32(source: u32, length: u32, scratch: u32, seed: u32): u32 {
  if (length < MIN_BYTE_FOLD) return ~foldBits(source, length, scratch, ~seed);
  const tail = scratch + TABLES_BYTES;
  fold(source, length, tail, seed);
  return ~foldBits(tail, TAIL_BYTES, scratch, 0);
}

/**
 * Like `remainder`, but removes pairs of 64-bit words first. The four distances are 2 words and 17 or 55
 * bits, 3 words and 19 bits, and 4 words and 44 bits, so a word adds to the words 2 to 5 places on.
 */
function foldBits(at: u32, length: u32, tables: u32, crc: u32): u32 {
  if (length < MIN_BIT_FOLD) return remainder(at, length, tables, crc);
  const end = at + length;
  const zero = i64x2.splat(0);
  // What is still to be added to the next pair and to the one after it. The odd ones lie a word further on.
  let near = i32x4.replace_lane(zero, 0, crc);
  let far = zero;
  let nearOdd = zero;
  let farOdd = zero;
  for (; at + 64 <= end; at += 16) {
    const pair = v128.xor(v128.load(at), near);
    const byTwo = v128.xor(i64x2.shl(pair, 17), i64x2.shl(pair, 55));
    const byThree = v128.xor(v128.xor(i64x2.shr_u(pair, 47), i64x2.shr_u(pair, 9)), i64x2.shl(pair, 19));
    const odd = v128.xor(byThree, farOdd);
    near = v128.xor(v128.xor(byTwo, far), i64x2.shuffle(nearOdd, odd, 1, 2));
    far = v128.xor(i64x2.shr_u(pair, 45), i64x2.shl(pair, 44));
    nearOdd = odd;
    farOdd = i64x2.shr_u(pair, 20);
  }
  const rest = tables + TABLES_BYTES + TAIL_BYTES;
  v128.store(rest, v128.xor(v128.load(at), near));
  v128.store(rest, v128.xor(v128.xor(v128.load(at, 16), far), i64x2.shuffle(nearOdd, farOdd, 1, 2)), 16);
  v128.store(rest, v128.xor(v128.load(at, 32), i64x2.shuffle(farOdd, zero, 1, 2)), 32);
  return remainder(at + 48, end - at - 48, tables, remainder(rest, 48, tables, 0));
}

function remainder(at: u32, length: u32, tables: u32, crc: u32): u32 {
  const end = at + length;
  for (; at + 8 <= end; at += 8) {
    const later = inline.always(wordRemainder(load<u32>(at, 4), tables));
    crc = later ^ inline.always(wordRemainder(load<u32>(at) ^ crc, tables + 4 * TABLE_BYTES));
  }
  for (; at < end; at++) crc = (crc >> 8) ^ load<u32>(tables + (((crc ^ load<u8>(at)) & 0xff) << 2));
  return crc;
}

function wordRemainder(word: u32, tables: u32): u32 {
  return (
    load<u32>(tables + ((word & 0xff) << 2), 3 * TABLE_BYTES) ^
    load<u32>(tables + ((word >> 6) & 0x3fc), 2 * TABLE_BYTES) ^
    load<u32>(tables + ((word >> 14) & 0x3fc), TABLE_BYTES) ^
    load<u32>(tables + ((word >> 24) << 2))
  );
}

/** Returns the carries into the 16 bytes at `history` + TAIL_BYTES from the removed bytes before them. */
function carries(history: u32): v128 {
  const far = v128.xor(v128.load(history, TAIL_BYTES - 300), v128.load(history, TAIL_BYTES - 211));
  const near = v128.xor(v128.load(history, TAIL_BYTES - 183), v128.load(history, TAIL_BYTES - 145));
  return v128.xor(far, near);
}

function addCarries(target: u32, source: u32, history: u32, length: u32): void {
  const end = source + length;
  for (; source + 64 <= end; source += 64, target += 64, history += 64) {
    v128.store(target, v128.xor(v128.load(source, 0), inline.always(carries(history))), 0);
    v128.store(target, v128.xor(v128.load(source, 16), inline.always(carries(history + 16))), 16);
    v128.store(target, v128.xor(v128.load(source, 32), inline.always(carries(history + 32))), 32);
    v128.store(target, v128.xor(v128.load(source, 48), inline.always(carries(history + 48))), 48);
  }
  for (; source < end; source += 16, target += 16, history += 16)
    v128.store(target, v128.xor(v128.load(source), inline.always(carries(history))));
}

function zeroTail(at: u32): void {
  for (let i: u32 = 0; i < TAIL_BYTES; i += 16) v128.store(at + i, i64x2.splat(0));
}

/** Writes the folded message, with `seed` folded in, to `tail`. REQUIRES: length >= 304. */
function fold(source: u32, length: u32, tail: u32, seed: u32): void {
  const history = tail + TAIL_BYTES;
  const chunk = history + TAIL_BYTES;
  zeroTail(history);
  // The CRC's initial value: this carry reaches the first four message bytes and no others.
  store<u32>(chunk - 300, ~seed);
  let at = source;
  let left = length - TAIL_BYTES;
  for (; left > CHUNK_BYTES; left -= CHUNK_BYTES, at += CHUNK_BYTES) {
    addCarries(chunk, at, history, CHUNK_BYTES);
    memory.copy(history, history + CHUNK_BYTES, TAIL_BYTES);
  }
  addCarries(chunk, at, history, left);
  zeroTail(chunk + left);
  addCarries(tail, at + left, history + left, TAIL_BYTES);
}

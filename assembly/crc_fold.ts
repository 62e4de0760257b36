// Shortens a message to 304 bytes with the same CRC-32, using only SIMD exclusive-or.
//
// The CRC-32 polynomial divides x^300 + x^155 + x^117 + x^89 + 1 (Russell 2024, "Chorba"), also with bytes in
// place of bits. So a byte can be removed by adding it to the bytes 145, 183, 211 and 300 places further on.
//
//     scratch = tail[304] history[304] chunk[4096] zeros[304]

const TAIL_BYTES: u32 = 304;
const CHUNK_BYTES: u32 = 4096;

/** XORs each source byte with the carries from the removed bytes, which end at `history` + TAIL_BYTES. */
function addCarries(target: u32, source: u32, history: u32, length: u32): void {
  for (let i: u32 = 0; i < length; i += 16) {
    const at = history + i;
    const far = v128.xor(v128.load(at, TAIL_BYTES - 300), v128.load(at, TAIL_BYTES - 211));
    const near = v128.xor(v128.load(at, TAIL_BYTES - 183), v128.load(at, TAIL_BYTES - 145));
    v128.store(target + i, v128.xor(v128.xor(v128.load(source + i), far), near));
  }
}

function zeroTail(at: u32): void {
  for (let i: u32 = 0; i < TAIL_BYTES; i += 16) v128.store(at + i, i64x2.splat(0));
}

/** Writes the tail, with zlib's `seed` folded in, to `scratch`. REQUIRES: length >= 304. */
export function foldCrc(source: u32, length: u32, scratch: u32, seed: u32): void {
  const history = scratch + TAIL_BYTES;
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
  addCarries(scratch, at + left, history + left, TAIL_BYTES);
}

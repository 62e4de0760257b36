/**
 * Computes the CRC-32 of bytes in WebAssembly memory. assembly/crc_fold.ts folds them into a short tail, and
 * zlib checksums that tail.
 */
import { crc32 } from './crc32.ts';
import type { WasmExports } from './wasm_module.ts';

// Length of the folded tail. Must match assembly/crc_fold.ts.
const TAIL_BYTES = 304;
export const CHECKSUM_SCRATCH_BYTES = 3 * TAIL_BYTES + 4096;
/** Makes zlib start from zero: the tail already holds the initial value. */
const TAIL_SEED = 0xffffffff;

export class BlockChecksum {
  readonly #wasm: WasmExports;
  readonly #scratchAt: number;
  readonly #tail: Uint8Array;

  /** @param scratchAt Offset in `buffer` of `CHECKSUM_SCRATCH_BYTES` bytes that any call may overwrite. */
  constructor(wasm: WasmExports, buffer: ArrayBufferLike, scratchAt: number) {
    this.#wasm = wasm;
    this.#scratchAt = scratchAt;
    this.#tail = new Uint8Array(buffer, scratchAt, TAIL_BYTES);
  }

  of(address: number, length: number, seed = 0): number {
    if (length < TAIL_BYTES) {
      this.#wasm.copyBytes(this.#scratchAt, address, length);
      return crc32(this.#tail.subarray(0, length), seed);
    }
    this.#wasm.foldCrc(address, length, this.#scratchAt, seed);
    return crc32(this.#tail, TAIL_SEED);
  }
}

/** Computes the CRC-32 of bytes in WebAssembly memory (assembly/crc32.ts). */
import type { WasmExports } from './wasm_module.ts';

export const CHECKSUM_SCRATCH_BYTES = 13 * 1024;

export class BlockChecksum {
  readonly #crc32: WasmExports['crc32'];
  readonly #scratchAt: number;

  /** @param scratchAt Address of `CHECKSUM_SCRATCH_BYTES` bytes that nothing else may write to. */
  constructor(wasm: WasmExports, scratchAt: number) {
    this.#crc32 = wasm.crc32;
    this.#scratchAt = scratchAt;
    wasm.prepareCrc(scratchAt);
  }

  of(address: number, length: number, seed = 0): number {
    return this.#crc32(address, length, this.#scratchAt, seed | 0) >>> 0;
  }
}

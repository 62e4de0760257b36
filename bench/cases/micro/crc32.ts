/** CRC-32 in WebAssembly beside Node's zlib. Both read the same bytes in place, as for a table's block. */
import { crc32 } from 'node:zlib';
import { SeededRandom } from '../../../src/sim/core/seeded_random.ts';
import { BlockChecksum, CHECKSUM_SCRATCH_BYTES } from '../../../src/storage/block_checksum.ts';
import { createWasmMemory, instantiateWasm, WASM_PAGE_BYTES } from '../../../src/storage/wasm_module.ts';
import { expect, type Side, type Subject } from './subject.ts';

const DATA_AT = WASM_PAGE_BYTES;

export function crc32Subject(side: Side, sizeBytes: number): Subject {
  const memory = createWasmMemory(2 * DATA_AT + sizeBytes, 0);
  const data = new Uint8Array(memory.buffer, DATA_AT, sizeBytes);
  data.set(new SeededRandom(1).bytes(sizeBytes));
  const ours = new BlockChecksum(instantiateWasm(memory, 'release'), DATA_AT - CHECKSUM_SCRATCH_BYTES);
  const checksum = side === 'kvorum' ? () => ours.of(DATA_AT, sizeBytes) : () => crc32(data);
  const wanted = crc32(data);
  return {
    describe: () => (side === 'kvorum' ? 'BlockChecksum' : 'zlib.crc32'),
    operations: { bytes: { count: 1, run: () => expect('the checksum', checksum(), wanted) } },
  };
}

/** Compares checksums computed in WebAssembly memory with zlib's. */
import { createHash } from 'node:crypto';
import { crc32 } from 'node:zlib';
import * as assert from 'uvu/assert';
import { BlockChecksum, bulkCrc32, CHECKSUM_SCRATCH_BYTES } from '../../src/storage/block_checksum.ts';
import { MergeMemory } from '../../src/storage/tables/merge/merge_memory.ts';
import { test } from '../support/suite.ts';

const data = createHash('shake128', { outputLength: 3_000_000 }).update('seed').digest();

test('computes the same CRC-32 as zlib for any length up to three chunks and varying alignment', () => {
  const memory = new MergeMemory();
  const address = memory.put(data);
  for (let length = 0; length < 13_000; length++) {
    const from = length % 17;
    assert.is(
      memory.checksum.of(address + from, length),
      crc32(data.subarray(from, from + length)),
      `${length} bytes`,
    );
  }
  assert.is(memory.checksum.of(address, data.length), crc32(data));
});

test('the checksum routine writes only to its scratch memory and never reads past its input', () => {
  const { exports, bytes } = new MergeMemory();
  const scratchAt = 100_000;
  const expected = data.subarray(0, bytes.length);
  bytes.set(expected);
  const checksum = new BlockChecksum(exports, scratchAt);
  for (const length of [1, 303, 304, 305, 4_399, 4_400, 4_401, 50_000])
    assert.is(checksum.of(bytes.length - length, length), crc32(expected.subarray(-length)));
  bytes.set(expected.subarray(scratchAt, scratchAt + CHECKSUM_SCRATCH_BYTES), scratchAt);
  assert.ok(expected.equals(bytes));
});

test('computes the right bulk checksum for any seed and any size of the last chunk', () => {
  let seed = 0xffffffff;
  for (const base of [0, 4_000, 32_700, 65_500])
    for (let length = base; length < base + 800; length++) {
      const bytes = data.subarray(length % 9, (length % 9) + length);
      const expected = crc32(bytes, seed);
      assert.is(bulkCrc32(bytes, seed), expected, `${length} bytes`);
      seed = expected;
    }
});

test.run();

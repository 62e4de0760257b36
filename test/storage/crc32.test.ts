/** Tests the checksum's continuation from a seed. */
import * as assert from 'uvu/assert';
import { crc32 } from '../../src/storage/crc32.ts';
import { test } from '../support/suite.ts';

test('returns the seed as the CRC-32 when the input array is empty', () => {
  const empties = ['', new Uint8Array(0), new Uint8Array(new ArrayBuffer(0)), new Uint8Array(8).subarray(8)];
  for (const empty of empties) assert.is(crc32('6789', crc32(empty, crc32('12345'))), 0xcbf43926);
});

test('makes Node.js allocate nothing within its checksum, where a collection would abort the process', () => {
  const arrays = Array.from({ length: 100_000 }, () => new Uint8Array(64));
  const heldBytes = (): number => {
    for (let round = 0; round < 2; round++) globalThis.gc!();
    return process.memoryUsage().arrayBuffers;
  };
  const before = heldBytes();
  for (const array of arrays) crc32(array);
  const grown = heldBytes() - before;
  assert.ok(grown < arrays.length * 8, `${grown} bytes`);
});

test.run();

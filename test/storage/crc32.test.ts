/** Tests the checksum's continuation from a seed. */
import * as assert from 'uvu/assert';
import { crc32 } from '../../src/storage/crc32.ts';
import { test } from '../support/suite.ts';

test('returns the seed as the CRC-32 when the input array is empty', () => {
  const empties = ['', new Uint8Array(0), new Uint8Array(new ArrayBuffer(0)), new Uint8Array(8).subarray(8)];
  for (const empty of empties) assert.is(crc32('6789', crc32(empty, crc32('12345'))), 0xcbf43926);
});

test.run();

/** Copies from shared memory into slabs. */
import * as assert from 'uvu/assert';
import { Slab } from '../../src/foundation/encoding/slab.ts';
import { test } from '../support/suite.ts';

test('copies bytes into aligned, independent buffers from any source offset', () => {
  const plain = Uint8Array.from({ length: 200 }, (_, i) => i + 1);
  const shared = new Uint8Array(new SharedArrayBuffer(plain.length));
  shared.set(plain);
  const slab = new Slab(1024);
  const ranges = Array.from({ length: 800 }, (_, i) => [i % 8, (i % 8) + (i >> 3)]);
  const copies = ranges.map((range) => slab.copyShared(shared.subarray(...range)));
  shared.fill(0);
  for (const [i, copy] of copies.entries()) {
    assert.equal([...copy], [...plain.subarray(...ranges[i]!)]);
    assert.is(copy.byteOffset % 8, 0);
  }
});

test.run();

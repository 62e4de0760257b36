/**
 * The minimum-cost baseline for a get: all values are in shared memory in key order, and a get copies one
 * without searching.
 */
import { Slab, VALUE_SLAB_BYTES } from '../../../src/foundation/encoding/slab.ts';
import type { Dataset } from '../../cases/engine/data.ts';
import { VALUE_BYTES } from '../../harness/load.ts';

export function sharedValues(data: Dataset): SharedArrayBuffer {
  const values = new SharedArrayBuffer(data.keys.count * VALUE_BYTES);
  const bytes = new Uint8Array(values);
  for (let n = 0; n < data.keys.count; n++) bytes.set(data.valueOf(n), data.keys.id(n) * VALUE_BYTES);
  return values;
}

export function valueReader(values: SharedArrayBuffer): (id: number) => Uint8Array {
  const slab = new Slab(VALUE_SLAB_BYTES);
  return (id) => slab.copy(new Uint8Array(values, id * VALUE_BYTES, VALUE_BYTES));
}

/** Gives an adapter its own keys in a store, whatever the codec and key form of the caller's view. */
import { exactCodec } from '../client/codecs.ts';
import { type AnyStore, internalsOf } from '../client/internals.ts';
import type { Codec, Store, Tuple } from '../client/types/store_types.ts';

export const bufferCodec: Codec<Buffer> = { encode: (value) => value, decode: asBuffer };

export function asBuffer(bytes: Uint8Array): Buffer {
  return Buffer.from(bytes.buffer, bytes.byteOffset, bytes.length);
}

/** @throws KvError INVALID_ARGUMENT if `store` is not a store */
export function adapterView<V>(store: AnyStore, prefix: Tuple, codec: Codec<V>): Store<V, V, Tuple> {
  internalsOf(store);
  return store.withPrefix(prefix).withTupleKeys().withCodec(exactCodec(codec));
}

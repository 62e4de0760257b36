/**
 * Reads many keys at one revision, in parallel on reader threads. `getMany` runs on the store's thread and
 * `getPacked` on each reader.
 *
 * Keys and values are packed for transfer, because cloning one long array is much cheaper than cloning many
 * short ones.
 */
import type { Key } from '../../client/types/store_types.ts';
import { bufferOf } from '../../foundation/encoding/byte_views.ts';
import type { Reader } from './reader.ts';

/** Below this many keys per thread, the messaging overhead outweighs the gain. */
const MIN_KEYS_PER_THREAD = 32;
const ABSENT = 0xffff_ffff;

interface Packed {
  /** Length of each item, or `ABSENT` for a missing one. */
  readonly lengths: Uint32Array;
  readonly bytes: Uint8Array;
}

interface Thread {
  run<Result>(moduleUrl: string, args: unknown): Promise<Result>;
}

interface GetManyArgs {
  readonly keys: Packed;
  readonly revision: number;
}

function pack(items: readonly (Uint8Array | undefined)[]): Packed {
  const lengths = Uint32Array.from(items, (item) => item?.length ?? ABSENT);
  const bytes = Buffer.allocUnsafeSlow(items.reduce((sum, item) => sum + (item?.length ?? 0), 0));
  let at = 0;
  for (const item of items) {
    if (item === undefined) continue;
    bytes.set(item, at);
    at += item.length;
  }
  return { lengths, bytes };
}

/** Returns the items as views into the packed bytes. */
function unpack({ lengths, bytes }: Packed): (Uint8Array | undefined)[] {
  // A Buffer arrives from another thread as a Uint8Array.
  const buffer = bufferOf(bytes);
  let at = 0;
  return Array.from(lengths, (length) => {
    if (length === ABSENT) return undefined;
    at += length;
    return buffer.subarray(at - length, at);
  });
}

/** Specifier of this module, which is built into reader threads. */
export const GET_MANY = 'kvorum:get-many';

/**
 * Reads `keys` at a revision on the given threads. Returns the values in the order of `keys`.
 * @param readLocal Reads one key on this thread. Used if there are no threads or too few keys.
 */
export async function getMany(
  keys: readonly Key[],
  revision: number,
  threads: readonly Thread[],
  readLocal: (key: Key) => Promise<Uint8Array | undefined>,
): Promise<(Uint8Array | undefined)[]> {
  const count = Math.min(threads.length, Math.floor(keys.length / MIN_KEYS_PER_THREAD));
  if (count === 0) return Promise.all(keys.map(readLocal));
  const keysPerThread = Math.ceil(keys.length / count);
  const parts = await Promise.all(
    threads.slice(0, count).map(async (thread, i) => {
      const part = keys.slice(i * keysPerThread, (i + 1) * keysPerThread);
      const packed = pack(part.map((key) => (typeof key === 'string' ? Buffer.from(key) : key)));
      const args: GetManyArgs = { keys: packed, revision };
      return unpack(await thread.run<Packed>(GET_MANY, args));
    }),
  );
  return parts.flat();
}

/** Reads one thread's share of the keys. Runs on a reader thread. */
export function getPacked(reader: Reader, { keys, revision }: GetManyArgs): Packed {
  const snapshot = reader.at(revision);
  return pack(unpack(keys).map((key) => (key === undefined ? undefined : snapshot.get(key))));
}

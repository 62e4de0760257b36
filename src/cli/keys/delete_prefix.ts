/**
 * Deletes all keys with a prefix. The delete is atomic if the server accepts its size, and otherwise runs in
 * batches.
 */
import type { Store } from '../../client/types/store_types.ts';
import { KvError } from '../../errors.ts';

const FIRST_STEP = 10_000;

type Prefix = string | Uint8Array;
interface Deleted {
  readonly deleted: number;
  /** The revision of the last batch. */
  readonly revision: number;
}

export async function deletePrefix(store: Store, prefix: Prefix): Promise<Deleted> {
  try {
    return await store.deleteRange({ prefix });
  } catch (error) {
    if (!isTooMuch(error)) throw error;
    return deleteInSteps(store, prefix);
  }
}

async function deleteInSteps(store: Store, prefix: Prefix): Promise<Deleted> {
  let [deleted, revision, step] = [0, 0, FIRST_STEP];
  for (;;) {
    const keys: Uint8Array[] = [];
    for await (const { key } of store.scan({ prefix, keysOnly: true, limit: step })) keys.push(key);
    const [first, last] = [keys.at(0), keys.at(-1)];
    if (first === undefined) return { deleted, revision };
    try {
      const part = await store.deleteRange({ gte: first, lte: last });
      deleted += part.deleted;
      revision = part.revision;
    } catch (error) {
      if (!isTooMuch(error) || step === 1) throw error;
      step = Math.ceil(step / 2);
    }
  }
}

const isTooMuch = (error: unknown): boolean => error instanceof KvError && error.code === 'REQUEST_TOO_LARGE';

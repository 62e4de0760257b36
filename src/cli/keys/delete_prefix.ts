/**
 * Deletes all keys with a prefix. The delete is atomic if the server accepts its size, and otherwise runs in
 * batches.
 */
import type { Store } from '../../client/types/store_types.ts';
import { KvError } from '../../foundation/errors.ts';

const INITIAL_BATCH_KEYS = 10_000;

type Prefix = string | Uint8Array;
interface DeletePrefixResult {
  readonly deleted: number;
  /** The revision of the last batch. */
  readonly revision: number;
}

export async function deletePrefix(store: Store, prefix: Prefix): Promise<DeletePrefixResult> {
  try {
    return await store.deleteRange({ prefix });
  } catch (error) {
    if (!isRequestTooLarge(error)) throw error;
    return deleteInBatches(store, prefix);
  }
}

async function deleteInBatches(store: Store, prefix: Prefix): Promise<DeletePrefixResult> {
  let [deleted, revision, step] = [0, 0, INITIAL_BATCH_KEYS];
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
      if (!isRequestTooLarge(error) || step === 1) throw error;
      step = Math.ceil(step / 2);
    }
  }
}

const isRequestTooLarge = (error: unknown): boolean =>
  error instanceof KvError && error.code === 'REQUEST_TOO_LARGE';

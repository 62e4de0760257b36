/**
 * Two application-level locks, one subtly broken and one correct. Each is a key that expires if its owner
 * dies.
 *
 * The broken one works as long as nothing fails. But a worker can read the counter, pause until its lock
 * expires, and then overwrite the next owner's update. No expiring lock can prevent this alone: the write
 * itself must check the lock, with the key's `createRevision` as a fencing token.
 */
import type { KeyEntry, Store } from '../../../src/index.ts';

export type Sleep = (ms: number) => Promise<unknown>;

const LOCK = 'lock';
const COUNTER = 'counter';
const TTL_MS = 2_000;
const WORK_MS = 100;

async function acquire(store: Store, owner: string, sleep: Sleep): Promise<KeyEntry> {
  for (;;) {
    const { succeeded } = await store.txn({
      compare: [{ key: LOCK, exists: false }],
      then: [{ type: 'put', key: LOCK, value: owner, ttlMs: TTL_MS }],
    });
    const held = succeeded ? await store.getEntry(LOCK) : undefined;
    if (held !== undefined && String(Buffer.from(held.value)) === owner) return held;
    await sleep(50);
  }
}

const numberIn = (value: Uint8Array | undefined): number =>
  value === undefined ? 0 : Number(Buffer.from(value));

/**
 * Increments the counter under the lock. Deliberately broken: a client that outlasts the lock's TTL continues
 * as if it still held the lock.
 */
export async function addNaively(store: Store, owner: string, sleep: Sleep): Promise<void> {
  await acquire(store, owner, sleep);
  const count = numberIn(await store.get(COUNTER));
  await sleep(WORK_MS);
  await store.put(COUNTER, `${count + 1}`);
  await store.delete(LOCK);
}

/**
 * Increments the counter with a fencing token, so that the write succeeds only while the client still holds
 * the lock. Returns false and writes nothing if the lock was lost.
 */
export async function addFenced(store: Store, owner: string, sleep: Sleep): Promise<boolean> {
  const { createRevision } = await acquire(store, owner, sleep);
  const count = numberIn(await store.get(COUNTER));
  await sleep(WORK_MS);
  const { succeeded } = await store.txn({
    compare: [{ key: LOCK, createRevision }],
    then: [
      { type: 'put', key: COUNTER, value: `${count + 1}` },
      { type: 'delete', key: LOCK },
    ],
  });
  return succeeded;
}

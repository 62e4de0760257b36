/**
 * Observes the successive leaders of an election.
 *
 * Invariants:
 * - Leaders are yielded in create revision order, and each leader's values in mod revision order, without
 *   duplicates.
 * - No leader or value is skipped, unless a compaction overtakes the observer or a call fails.
 */
import { KvError } from '../../foundation/errors.ts';
import { keyAfter, type StoredRecord } from '../../foundation/record.ts';
import { checkSignal, isQueueEntry, type LockQueue, readQueueHead } from './lock_queue.ts';
import type { RecipeStore } from './recipe_store.ts';

/**
 * Yields the leader's record, initially and on every change, until the signal aborts.
 * @param startRevision The revision of the first leader. 0 means the latest.
 * @throws KvError
 */
export async function* observeLeader(
  store: RecipeStore,
  queue: LockQueue,
  signal: AbortSignal,
  startRevision = 0,
): AsyncGenerator<StoredRecord, void, undefined> {
  let last: StoredRecord | undefined;
  for (let at = startRevision; !signal.aborted; ) {
    try {
      const { record, revision } = await readQueueHead(store, queue, at);
      if (
        record !== undefined &&
        !(record.createRevision === last?.createRevision && record.modRevision <= last.modRevision)
      ) {
        last = record;
        yield record;
      }
      // Watch the leader's key, or the whole queue while there is no leader.
      const keys = record === undefined ? queue : { start: record.key, end: keyAfter(record.key) };
      const batches = store.watch({ ...keys, fromRevision: revision + 1, prevKv: false }, signal);
      changes: for await (const { events } of batches) {
        for (const { type, record: next } of events) {
          const isEntry = type === 'put' && isQueueEntry(queue, next);
          if (record === undefined ? isEntry : !isEntry) {
            at = next.modRevision;
            break changes;
          }
          if (record === undefined) continue;
          last = next;
          yield next;
        }
      }
      checkSignal(signal);
    } catch (error) {
      if (signal.aborted) return;
      at = 0;
      // If the revision was compacted, read the current leader again without a backoff.
      if (!(error instanceof KvError && error.code === 'COMPACTED'))
        await store.waitBeforeRetry(error, signal);
    }
  }
}

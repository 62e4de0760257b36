/**
 * Observes the successive leaders of an election.
 *
 * Invariants:
 * - Leaders are yielded in create revision order, and each leader's values in mod revision order, without
 *   duplicates.
 * - A leader that stays elected is always yielded, with its latest value. A short-lived leader may be
 *   skipped.
 */
import { KvError } from '../errors.ts';
import type { KvEvent } from '../kv/model/command.ts';
import { keyAfter, type StoredRecord } from '../record.ts';
import type { WatchRequest } from '../wire/messages/messages.ts';
import { checkSignal, type LockQueue, readQueueHead } from './lock_queue.ts';
import type { RecipeStore } from './recipe_store.ts';

/**
 * Yields the leader's record, initially and on every change, until the signal aborts.
 * @throws KvError
 */
export async function* observeLeader(
  store: RecipeStore,
  queue: LockQueue,
  signal: AbortSignal,
): AsyncGenerator<StoredRecord, void, undefined> {
  let last: StoredRecord | undefined;
  while (!signal.aborted) {
    try {
      const { record, revision } = await readQueueHead(store, queue);
      if (record === undefined) {
        // There is no leader. Wait for any change to the queue, then read it again.
        await firstEvent(store, rangeWatchRequest(queue.start, queue.end, revision + 1), signal);
        continue;
      }
      if (record.createRevision !== last?.createRevision || record.modRevision > last.modRevision) {
        last = record;
        yield record;
      }
      for await (const { type, record: next } of eventsOf(
        store,
        keyWatchRequest(record.key, revision + 1),
        signal,
      )) {
        if (type === 'delete') break;
        last = next;
        yield next;
      }
    } catch (error) {
      if (signal.aborted) return;
      // If the watch revision was compacted, read the current leader again without a backoff.
      if (!(error instanceof KvError && error.code === 'COMPACTED'))
        await store.waitBeforeRetry(error, signal);
    }
  }
}

async function* eventsOf(
  store: RecipeStore,
  request: WatchRequest,
  signal: AbortSignal,
): AsyncGenerator<KvEvent, void, undefined> {
  for await (const { events } of store.watch(request, signal)) yield* events;
  checkSignal(signal);
}

async function firstEvent(store: RecipeStore, request: WatchRequest, signal: AbortSignal): Promise<void> {
  for await (const _ of eventsOf(store, request, signal)) return;
}

function keyWatchRequest(key: Uint8Array, fromRevision: number): WatchRequest {
  return rangeWatchRequest(key, keyAfter(key), fromRevision);
}

function rangeWatchRequest(start: Uint8Array, end: Uint8Array, fromRevision: number): WatchRequest {
  return { start, end, fromRevision, prevKv: false };
}

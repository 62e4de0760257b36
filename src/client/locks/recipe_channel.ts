/**
 * Adapts a store's channel to the interface that the lock and election recipes use.
 *
 * Invariant: a wait survives transient failures, such as a lost leader or unreachable nodes, until its signal
 * aborts.
 */

import type { TxnBody, TxnResult } from '../../kv/model/command.ts';
import { NO_WRITE_ID } from '../../wire/commands/operation_codec.ts';
import type { RangeRequest, RangeResponse, WatchBatch, WatchRequest } from '../../wire/messages/messages.ts';
import type { RecipeStore } from '../recipes/lock_queue.ts';
import { backoffOrThrow } from '../recipes/retry_backoff.ts';
import { unexpectedResult } from '../requests/operations.ts';
import type { LeaseSource } from '../store_leases.ts';
import type { CallOptions } from '../types/store_types.ts';

/** @param options Applied to every call. */
export function recipeStore(source: LeaseSource, options: CallOptions): RecipeStore {
  return {
    async txn(body: TxnBody): Promise<TxnResult> {
      source.checkOpen();
      const result = await source.write({ type: 'txn', id: NO_WRITE_ID, ...body }, options);
      if (result.type !== 'txn') throw unexpectedResult(result);
      source.observeRevision(result.revision);
      return result;
    },
    async range(request: RangeRequest): Promise<RangeResponse> {
      source.checkOpen();
      const response = await source.channel.range(request, options);
      source.observeRevision(response.revision);
      return response;
    },
    watch(request: WatchRequest, signal: AbortSignal): AsyncIterable<WatchBatch> {
      source.checkOpen();
      return source.channel.watch(request, { signal });
    },
    waitBeforeRetry: (error, signal) => backoffOrThrow(error, signal, source.ports),
  };
}

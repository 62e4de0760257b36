/**
 * The store interface that the recipes use. The public client implements it over its channel, the gRPC door
 * over the service.
 */
import type { TxnBody, TxnResult } from '../../kv/model/command.ts';
import type { RangeRequest, RangeResponse, WatchBatch, WatchRequest } from '../../wire/messages/messages.ts';

export interface RecipeStore {
  /** @throws KvError, including when the state machine rejects the transaction */
  txn(body: TxnBody): Promise<TxnResult>;
  range(request: RangeRequest): Promise<RangeResponse>;
  /** The iterator ends or throws when the signal aborts. Otherwise it ends only by throwing. */
  watch(request: WatchRequest, signal: AbortSignal): AsyncIterable<WatchBatch>;
  /** Called after a wait fails. Resolves when the recipe should retry, or rethrows the error to give up. */
  waitBeforeRetry(error: unknown, signal: AbortSignal): Promise<void>;
}

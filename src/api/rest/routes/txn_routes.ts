/**
 * REST routes for atomic writes: `POST /v1/txn`, and the unconditional `POST /v1/batch`. txn_schema.ts
 * defines their JSON.
 */
import { KnownOptions } from '../../../client/requests/known_options.ts';
import { BYTES, batchOperations } from '../../../client/requests/operations.ts';
import { txnBody } from '../../../client/requests/txn_form.ts';
import type { OperationResult, TxnBody } from '../../../kv/model/command.ts';
import { write } from '../../write.ts';
import { entryJson } from '../routing/entry_json.ts';
import { jsonRoute, type Route, type RoutedRequest } from '../routing/route.ts';
import { Batch, type ResultJson, Txn, TxnResponseSchema } from '../routing/txn_schema.ts';

const BATCH_FIELDS = new KnownOptions('batch', ['operations']);

export const TXN_ROUTES: readonly Route[] = [
  jsonRoute({
    operationId: 'txn',
    method: 'POST',
    path: '/v1/txn',
    summary: 'Compares, and runs one of two lists of operations, at one revision.',
    isKeyed: true,
    body: Txn,
    answer: TxnResponseSchema,
    handle: (call) => submitTxn(call, txnBody(call.body, BYTES, call.door.limits)),
  }),
  jsonRoute({
    operationId: 'batch',
    method: 'POST',
    path: '/v1/batch',
    summary: 'Puts and deletes keys at one revision.',
    isKeyed: true,
    body: Batch,
    answer: TxnResponseSchema,
    handle: (call) => {
      const { limits } = call.door;
      const success = batchOperations(BATCH_FIELDS.check(call.body, limits.strict).operations, BYTES, limits);
      return submitTxn(call, { compares: [], success, failure: [] });
    },
  }),
];

async function submitTxn(
  { door, options, id }: Pick<RoutedRequest, 'door' | 'options' | 'id'>,
  body: TxnBody,
) {
  const command = { type: 'txn', id, ...body } as const;
  const { revision, succeeded, results } = await write(door.service, command, 'txn', options);
  return { revision, succeeded, results: results.map(resultJson) };
}

function resultJson(result: OperationResult): ResultJson {
  switch (result.type) {
    case 'put':
      return { type: 'put', ...(result.previous && { previous: entryJson(result.previous) }) };
    case 'delete': {
      const previous = result.previous.map((record) => entryJson(record));
      return { type: 'delete', deleted: result.deleted, ...(previous.length > 0 && { previous }) };
    }
    case 'touch':
      return { type: 'touch', found: result.found };
    case 'range': {
      const { records, more, count } = result;
      return { type: 'range', entries: records.map((record) => entryJson(record)), more, count };
    }
    case 'txn':
      return { type: 'txn', succeeded: result.succeeded, results: result.results.map(resultJson) };
  }
}

/**
 * REST routes for elections, under `/v1/elections`. They interoperate with `store.election` and etcd's
 * elections. The leader publishes an arbitrary value.
 */

import { queueOf, readQueueHead, setEntryValue } from '../../../client/recipes/lock_queue.ts';
import { KvError } from '../../../foundation/errors.ts';
import { Entry, WriteResponse } from '../routing/components.ts';
import { entryJson } from '../routing/entry_json.ts';
import { keyInPath, leaseId } from '../routing/parameters.ts';
import { jsonRoute, type Route } from '../routing/route.ts';
import { ACQUIRE_QUERY, acquire, contenderOf, Holder, leaveQueue } from './contend.ts';

const PATH = '/v1/elections/{name}';
const PATH_PARAMS = { name: keyInPath };
const VALUE_DESCRIPTION = 'What the leader says of itself';

export const ELECTION_ROUTES: readonly Route[] = [
  jsonRoute({
    operationId: 'campaign',
    method: 'POST',
    path: PATH,
    summary: 'Campaigns: answers when the client leads.',
    inPath: PATH_PARAMS,
    query: ACQUIRE_QUERY,
    bytes: VALUE_DESCRIPTION,
    answer: Holder,
    handle: (call) => acquire(call, call.path.name, call.query, call.request.body),
  }),
  jsonRoute({
    operationId: 'getElectionLeader',
    method: 'GET',
    path: PATH,
    summary: 'Shows who leads.',
    inPath: PATH_PARAMS,
    answer: Entry,
    async handle(call) {
      const { record, revision } = await readQueueHead(contenderOf(call).store, queueOf(call.path.name));
      if (record === undefined) throw new KvError('NOT_FOUND', 'nobody leads', { details: { revision } });
      return entryJson(record);
    },
  }),
  jsonRoute({
    operationId: 'proclaim',
    method: 'PUT',
    path: PATH,
    summary: 'Has the leader say something else of itself.',
    inPath: PATH_PARAMS,
    query: { lease: leaseId },
    bytes: VALUE_DESCRIPTION,
    answer: WriteResponse,
    async handle(call) {
      const { store } = contenderOf(call);
      const { lease } = call.query;
      const { record } = await readQueueHead(store, queueOf(call.path.name));
      if (record?.lease === lease) {
        const entry = { key: record.key, createRevision: record.createRevision, lease };
        const { done, revision } = await setEntryValue(store, entry, call.request.body);
        if (done) return { revision };
      }
      throw new KvError('NOT_ELECTED', 'the lease is not that of the leader');
    },
  }),
  jsonRoute({
    operationId: 'resign',
    method: 'DELETE',
    path: PATH,
    summary: 'Resigns, or gives up a campaign.',
    inPath: PATH_PARAMS,
    query: { lease: leaseId },
    answer: WriteResponse,
    handle: (call) => leaveQueue(call, call.path.name, call.query.lease),
  }),
];

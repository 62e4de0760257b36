/**
 * REST routes for elections, under `/v1/elections`. They interoperate with `store.election` and etcd's
 * elections. The leader publishes an arbitrary value.
 */
import { KvError } from '../../../errors.ts';
import { announce, firstOf, lineOf } from '../../../recipes/lock_queue.ts';
import { Entry, Written } from '../routing/components.ts';
import { entryJson } from '../routing/entry_json.ts';
import { keyInPath, leaseId } from '../routing/parameters.ts';
import { jsonRoute, type Route } from '../routing/route.ts';
import { contenderOf, giveUp, Place, TURN, takeTurn } from './contend.ts';

const PATH = '/v1/elections/{name}';
const ONE = { name: keyInPath };
const VALUE = 'What the leader says of itself';

export const ELECTION_ROUTES: readonly Route[] = [
  jsonRoute({
    method: 'POST',
    path: PATH,
    summary: 'Campaigns: answers when the client leads.',
    inPath: ONE,
    query: TURN,
    bytes: VALUE,
    answer: Place,
    handle: (call) => takeTurn(call, call.path.name, call.query, call.request.body),
  }),
  jsonRoute({
    method: 'GET',
    path: PATH,
    summary: 'Shows who leads.',
    inPath: ONE,
    answer: Entry,
    async handle(call) {
      const { record, revision } = await firstOf(contenderOf(call).store, lineOf(call.path.name));
      if (record === undefined) throw new KvError('NOT_FOUND', 'nobody leads', { details: { revision } });
      return entryJson(record);
    },
  }),
  jsonRoute({
    method: 'PUT',
    path: PATH,
    summary: 'Has the leader say something else of itself.',
    inPath: ONE,
    query: { lease: leaseId },
    bytes: VALUE,
    answer: Written,
    async handle(call) {
      const { store } = contenderOf(call);
      const { lease } = call.query;
      const { record } = await firstOf(store, lineOf(call.path.name));
      if (record?.lease === lease) {
        const place = { key: record.key, createRevision: record.createRevision, lease };
        const { done, revision } = await announce(store, place, call.request.body);
        if (done) return { revision };
      }
      throw new KvError('NOT_ELECTED', 'the lease is not that of the leader');
    },
  }),
  jsonRoute({
    method: 'DELETE',
    path: PATH,
    summary: 'Resigns, or gives up a campaign.',
    inPath: ONE,
    query: { lease: leaseId },
    answer: Written,
    handle: (call) => giveUp(call, call.path.name, call.query.lease),
  }),
];

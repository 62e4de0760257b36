/** REST routes for locks, under `/v1/locks`. They interoperate with `store.lock` and etcd's locks. */
import { WriteResponse } from '../routing/components.ts';
import { keyInPath, leaseId } from '../routing/parameters.ts';
import { jsonRoute, type Route } from '../routing/route.ts';
import { ACQUIRE_QUERY, acquire, Holder, leaveQueue } from './contend.ts';

const PATH = '/v1/locks/{name}';
const PATH_PARAMS = { name: keyInPath };
const NO_BYTES = new Uint8Array(0);

export const LOCK_ROUTES: readonly Route[] = [
  jsonRoute({
    operationId: 'lock',
    method: 'POST',
    path: PATH,
    summary: 'Takes a lock, when those who came before have released it.',
    inPath: PATH_PARAMS,
    query: ACQUIRE_QUERY,
    answer: Holder,
    handle: (call) => acquire(call, call.path.name, call.query, NO_BYTES),
  }),
  jsonRoute({
    operationId: 'unlock',
    method: 'DELETE',
    path: PATH,
    summary: 'Releases a lock.',
    inPath: PATH_PARAMS,
    query: { lease: leaseId },
    answer: WriteResponse,
    handle: (call) => leaveQueue(call, call.path.name, call.query.lease),
  }),
];

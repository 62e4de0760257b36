/** REST routes for locks, under `/v1/locks`. They interoperate with `store.lock` and etcd's locks. */
import { Written } from '../routing/components.ts';
import { keyInPath, leaseId } from '../routing/parameters.ts';
import { jsonRoute, type Route } from '../routing/route.ts';
import { giveUp, Place, TURN, takeTurn } from './contend.ts';

const PATH = '/v1/locks/{name}';
const ONE = { name: keyInPath };
const NO_BYTES = new Uint8Array(0);

export const LOCK_ROUTES: readonly Route[] = [
  jsonRoute({
    method: 'POST',
    path: PATH,
    summary: 'Takes a lock, when those who came before have released it.',
    inPath: ONE,
    query: TURN,
    answer: Place,
    handle: (call) => takeTurn(call, call.path.name, call.query, NO_BYTES),
  }),
  jsonRoute({
    method: 'DELETE',
    path: PATH,
    summary: 'Releases a lock.',
    inPath: ONE,
    query: { lease: leaseId },
    answer: Written,
    handle: (call) => giveUp(call, call.path.name, call.query.lease),
  }),
];

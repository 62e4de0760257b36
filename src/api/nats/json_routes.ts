/** Maps NATS call names to REST routes. */

import { ROUTES } from '../rest/routes.ts';
import type { Route } from '../rest/routing/route.ts';

const ROUTE_SIGNATURES: Readonly<Record<string, string>> = {
  get: 'GET /v1/kv',
  scan: 'GET /v1/kv',
  put: 'PUT /v1/kv',
  delete: 'DELETE /v1/kv',
  txn: 'POST /v1/txn',
  batch: 'POST /v1/batch',
  increment: 'POST /v1/increment',
  'lease-grant': 'POST /v1/leases',
  'lease-revoke': 'DELETE /v1/leases/{lease}',
  'lease-keep-alive': 'POST /v1/leases/{lease}/keep-alive',
  'lease-time-to-live': 'GET /v1/leases/{lease}',
  leases: 'GET /v1/leases',
  lock: 'POST /v1/locks/{name}',
  unlock: 'DELETE /v1/locks/{name}',
  campaign: 'POST /v1/elections/{name}',
  proclaim: 'PUT /v1/elections/{name}',
  resign: 'DELETE /v1/elections/{name}',
  leader: 'GET /v1/elections/{name}',
  'session-open': 'POST /v1/sessions',
  'session-close': 'DELETE /v1/sessions/{session}',
  status: 'GET /v1/status',
  members: 'GET /v1/members',
  'member-add': 'POST /v1/members',
  'member-promote': 'POST /v1/members/{id}/promote',
  'member-update': 'PUT /v1/members/{id}',
  'member-remove': 'DELETE /v1/members/{id}',
  'move-leader': 'POST /v1/leader',
  quotas: 'GET /v1/quotas',
  'quota-set': 'PUT /v1/quotas',
  'quota-remove': 'DELETE /v1/quotas',
  compact: 'POST /v1/compact',
  authenticate: 'POST /v1/login',
};

export const ROUTE_BY_CALL: ReadonlyMap<string, Route> = new Map(
  Object.entries(ROUTE_SIGNATURES).map(([name, place]) => {
    const route = ROUTES.find(({ method, path }) => `${method} ${path}` === place);
    if (route === undefined) throw new TypeError(`there is no route ${place}`);
    return [name, route];
  }),
);

/** All routes of the REST API. docs/reference/rest.md shows how they are used. */

import { openApiDocument } from './openapi.ts';
import { AUTH_ROUTES } from './routes/auth_routes.ts';
import { BROWSE_ROUTES } from './routes/browse_routes.ts';
import { WHOAMI_ROUTE } from './routes/caller_route.ts';
import { CLUSTER_ROUTE } from './routes/cluster_route.ts';
import { GROUP_ROUTES } from './routes/group_routes.ts';
import { INCREMENT_ROUTE } from './routes/increment_route.ts';
import { KEY_ROUTES } from './routes/key_routes.ts';
import { LEASE_ROUTES } from './routes/lease_routes.ts';
import { ELECTION_ROUTES, LOCK_ROUTES } from './routes/lock_routes.ts';
import { LOG_ROUTES } from './routes/log_routes.ts';
import { COMPACT_ROUTE, SNAPSHOT_ROUTE, STATUS_ROUTE } from './routes/maintenance_routes.ts';
import { MEMBER_ROUTES } from './routes/member_routes.ts';
import { QUEUE_ROUTES } from './routes/queue_routes.ts';
import { QUOTA_ROUTES } from './routes/quota_routes.ts';
import { SESSION_ROUTES } from './routes/session_routes.ts';
import { TXN_ROUTES } from './routes/txn_routes.ts';
import { WATCH_ROUTE } from './routes/watch_route.ts';
import { WORKER_ROUTES } from './routes/worker_routes.ts';
import { JSON_TYPE, type Route, route } from './routing/route.ts';
import { LOGIN_ROUTE } from './sign_in.ts';

/** The OpenAPI document, generated on first request. */
let document: string | undefined;

const DOCUMENT_ROUTE: Route = route({
  operationId: 'getOpenApi',
  method: 'GET',
  path: '/v1/openapi.json',
  summary: 'Returns the OpenAPI document of this API.',
  isOpen: true,
  responses: [{ status: 200, description: 'An OpenAPI document', content: { [JSON_TYPE]: undefined } }],
  async handle({ answer }) {
    document ??= JSON.stringify(openApiDocument(ROUTES));
    answer.send(200, JSON_TYPE, document);
  },
});

/** The most frequently used routes come first. */
export const ROUTES: readonly Route[] = [
  ...KEY_ROUTES,
  ...TXN_ROUTES,
  INCREMENT_ROUTE,
  WATCH_ROUTE,
  ...BROWSE_ROUTES,
  ...LEASE_ROUTES,
  ...LOCK_ROUTES,
  ...ELECTION_ROUTES,
  ...SESSION_ROUTES,
  STATUS_ROUTE,
  CLUSTER_ROUTE,
  ...MEMBER_ROUTES,
  COMPACT_ROUTE,
  ...QUOTA_ROUTES,
  ...QUEUE_ROUTES,
  ...WORKER_ROUTES,
  ...GROUP_ROUTES,
  ...LOG_ROUTES,
  SNAPSHOT_ROUTE,
  ...AUTH_ROUTES,
  LOGIN_ROUTE,
  WHOAMI_ROUTE,
  DOCUMENT_ROUTE,
];

/** `GET /v1/status` reports the node's status. */
import * as z from 'zod';
import { component, count, revision } from '../routing/components.ts';
import { jsonRoute, type Route } from '../routing/route.ts';

const Status = component(
  'Status',
  z.object({
    id: count,
    clusterId: z.string().describe('Decimal, 64 bits.'),
    role: z.enum(['leader', 'follower', 'candidate', 'preCandidate', 'learner']),
    pid: count,
    term: count,
    leader: count.describe('0: not known.'),
    commitIndex: count,
    appliedIndex: count,
    revision,
    compactRevision: count,
    version: z.string(),
    uptimeMs: z.number(),
    rssBytes: count,
    dataBytes: count,
    health: z.string().describe('`ok`, or why the node takes no writes.'),
    alarms: z.array(z.object({ type: z.string(), member: count, byNode: z.boolean() })),
    endpoints: z.array(z.string()),
    metrics: z.record(z.string(), z.number()),
  }),
);

export const STATUS_ROUTE: Route = jsonRoute({
  operationId: 'getStatus',
  method: 'GET',
  path: '/v1/status',
  summary: 'Shows what the node knows of itself and of its cluster.',
  answer: Status,
  handle: ({ door, options }) => door.service.status(options),
});

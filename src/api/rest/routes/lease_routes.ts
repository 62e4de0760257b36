/** REST routes for leases, under `/v1/leases`. A lease's keys are deleted together when it expires. */
import * as z from 'zod';
import { KvError } from '../../../foundation/errors.ts';
import { userKey } from '../../../kv/model/keyspace.ts';
import { leaseText as textOf } from '../../../wire/commands/lease_codec.ts';
import { write } from '../../write.ts';
import {
  component,
  count,
  KeyName,
  keyJson,
  leaseText,
  revision,
  WriteResponse,
} from '../routing/components.ts';
import { duration, leaseId, pageLimit } from '../routing/parameters.ts';
import { jsonRoute, type Route } from '../routing/route.ts';

const LEASES = '/v1/leases';
const LEASE = `${LEASES}/{lease}`;
const PATH_PARAMS = { lease: leaseId };

const Lease = component(
  'Lease',
  z.object({ lease: leaseText, ttlMs: count.describe('The granted TTL in milliseconds.') }),
);

const LeaseTime = z.object({ ...Lease.shape, remainingMs: count });
const MAX_PAGE_LEASES = 100;

export const LEASE_ROUTES: readonly Route[] = [
  jsonRoute({
    operationId: 'listLeases',
    method: 'GET',
    path: LEASES,
    summary: 'Lists all leases, or a page of them in ID order with their remaining times.',
    query: {
      limit: pageLimit(MAX_PAGE_LEASES),
      cursor: leaseId.optional().describe('The cursor of the previous page.'),
    },
    answer: component(
      'Leases',
      z.object({
        revision,
        leases: z.array(leaseText),
        times: z.array(LeaseTime).optional().describe('For a page: its leases that still exist.'),
        count: count.optional().describe('For a page: the number of all leases.'),
        cursor: leaseText.optional().describe('Present if more leases follow.'),
      }),
    ),
    async handle({ api: { service }, options, query }) {
      const { revision, leases } = await service.leases.list(options);
      if ((query.limit ?? query.cursor) === undefined) return { revision, leases: leases.map(textOf) };
      const { limit = MAX_PAGE_LEASES } = query;
      const next = lowest(leases, limit + 1, query.cursor);
      const page = next.slice(0, limit);
      const found = await Promise.all(page.map((lease) => service.leases.timeToLive(lease, false, options)));
      const times = found
        .filter(({ remainingMs }) => remainingMs >= 0)
        .map(({ lease, ttlMs, remainingMs }) => ({ lease: textOf(lease), ttlMs, remainingMs }));
      const cursor = next.length > limit ? textOf(page.at(-1)!) : undefined;
      return { revision, leases: page.map(textOf), times, count: leases.length, cursor };
    },
  }),
  jsonRoute({
    operationId: 'grantLease',
    method: 'POST',
    path: LEASES,
    summary: 'Grants a lease.',
    isKeyed: true,
    query: {
      ttl: duration('ttl'),
      id: leaseId.optional().describe('The requested lease ID. By default the store chooses one.'),
    },
    answer: Lease,
    async handle({ api, options, id, query }) {
      const command = {
        type: 'leaseGrant',
        id,
        lease: query.id ?? 0n,
        ttlMs: query.ttl,
      } as const;
      const { lease, ttlMs } = await write(api.service, command, 'lease', options);
      return { lease: textOf(lease), ttlMs };
    },
  }),
  jsonRoute({
    operationId: 'getLease',
    method: 'GET',
    path: LEASE,
    summary: 'Returns the remaining TTL of a lease and its attached keys.',
    inPath: PATH_PARAMS,
    answer: component('LeaseState', z.object({ ...LeaseTime.shape, keys: z.array(KeyName) })),
    async handle({ api, options, path: { lease } }) {
      const { ttlMs, remainingMs, keys } = await api.service.leases.timeToLive(lease, true, options);
      if (remainingMs < 0) throw leaseNotFound(lease);
      return { lease: textOf(lease), ttlMs, remainingMs, keys: keys.map((key) => keyJson(userKey(key))) };
    },
  }),
  jsonRoute({
    operationId: 'revokeLease',
    method: 'DELETE',
    path: LEASE,
    summary: 'Revokes a lease and deletes its keys.',
    isKeyed: true,
    inPath: PATH_PARAMS,
    answer: WriteResponse,
    async handle({ api, options, id, path: { lease } }) {
      const command = { type: 'leaseRevoke', id, lease } as const;
      const { revision } = await write(api.service, command, 'done', options);
      return { revision };
    },
  }),
  jsonRoute({
    operationId: 'keepLeaseAlive',
    method: 'POST',
    path: `${LEASE}/keep-alive`,
    summary: 'Renews a lease, resetting its TTL.',
    inPath: PATH_PARAMS,
    answer: Lease,
    async handle({ api, options, path: { lease } }) {
      const { ttlMs } = await api.service.leases.keepAlive(lease, options);
      if (ttlMs === 0) throw leaseNotFound(lease);
      return { lease: textOf(lease), ttlMs };
    },
  }),
];

/** Returns the lowest ids above `after`, in order. Sorting a million of them would pause the node. */
function lowest(ids: readonly bigint[], size: number, after: bigint | undefined): bigint[] {
  const kept: bigint[] = [];
  for (const id of ids) {
    if ((after !== undefined && id <= after) || (kept.length === size && id > kept[size - 1]!)) continue;
    kept.splice(kept.findLastIndex((other) => other < id) + 1, 0, id);
    if (kept.length > size) kept.pop();
  }
  return kept;
}

const leaseNotFound = (lease: bigint): KvError =>
  new KvError('LEASE_NOT_FOUND', `lease ${textOf(lease)} not found`);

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
import { duration, leaseId } from '../routing/parameters.ts';
import { jsonRoute, type Route } from '../routing/route.ts';

const LEASES = '/v1/leases';
const LEASE = `${LEASES}/{lease}`;
const PATH_PARAMS = { lease: leaseId };

const Lease = component(
  'Lease',
  z.object({ lease: leaseText, ttlMs: count.describe('The granted TTL in milliseconds.') }),
);

export const LEASE_ROUTES: readonly Route[] = [
  jsonRoute({
    operationId: 'listLeases',
    method: 'GET',
    path: LEASES,
    summary: 'Lists all leases.',
    answer: component('Leases', z.object({ revision, leases: z.array(leaseText) })),
    async handle({ api, options }) {
      const { revision, leases } = await api.service.leases.list(options);
      return { revision, leases: leases.map(textOf) };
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
    answer: component('LeaseState', z.object({ ...Lease.shape, remainingMs: count, keys: z.array(KeyName) })),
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

const leaseNotFound = (lease: bigint): KvError =>
  new KvError('LEASE_NOT_FOUND', `lease ${textOf(lease)} not found`);

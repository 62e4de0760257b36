/**
 * REST routes for quotas, under `/v1/quotas`. A quota limits the data size and request rate of a key prefix.
 */
import * as z from 'zod';
import { KvError } from '../../../foundation/errors.ts';
import { storedKey, userKey } from '../../../kv/model/keyspace.ts';
import {
  component,
  count,
  encoding,
  keyJson,
  revision,
  WriteResponse,
  wholeNumber,
} from '../routing/components.ts';
import { bytesOf, RANGE_QUERY } from '../routing/parameters.ts';
import { jsonRoute, type ParsedParams, type Route } from '../routing/route.ts';

const PATH = '/v1/quotas';
const PREFIX = {
  prefix: RANGE_QUERY.prefix.describe('The key prefix. An empty prefix covers all keys.'),
  prefixBase64: RANGE_QUERY.prefixBase64,
};
const limit = wholeNumber.optional();

const Quota = z.object({
  prefix: z.string(),
  prefixEncoding: encoding,
  maxBytes: count,
  maxKeys: count,
  maxRequestsPerSecond: count.describe('Request rate limit per node.'),
  counted: z
    .boolean()
    .describe('False while existing keys are being counted and the limits are not yet enforced.'),
  bytes: count,
  keys: count,
});

export const QUOTA_ROUTES: readonly Route[] = [
  jsonRoute({
    operationId: 'listQuotas',
    method: 'GET',
    path: PATH,
    summary: 'Lists quotas and their usage. A limit of 0 means unlimited.',
    answer: component('Quotas', z.object({ revision, quotas: z.array(Quota) })),
    async handle({ api, options }) {
      const { revision, quotas } = await api.service.quotas.list(options);
      const items = quotas.map(({ prefix: stored, ...quota }) => {
        const { key: prefix, keyEncoding: prefixEncoding } = keyJson(userKey(stored));
        return { prefix, prefixEncoding, ...quota };
      });
      return { revision, quotas: items };
    },
  }),
  jsonRoute({
    operationId: 'setQuota',
    method: 'PUT',
    path: PATH,
    summary: 'Sets the quota of a prefix. Omitted limits are unlimited.',
    query: { ...PREFIX, maxBytes: limit, maxKeys: limit, maxRequestsPerSecond: limit },
    answer: WriteResponse,
    async handle({ api, options, query }) {
      const { maxBytes = 0, maxKeys = 0, maxRequestsPerSecond = 0 } = query;
      const limits = { maxBytes, maxKeys, maxRequestsPerSecond };
      return { revision: await api.service.quotas.set(prefixOf(query), limits, options) };
    },
  }),
  jsonRoute({
    operationId: 'removeQuota',
    method: 'DELETE',
    path: PATH,
    summary: 'Removes the quota of a prefix.',
    query: PREFIX,
    answer: WriteResponse,
    async handle({ api, options, query }) {
      return { revision: await api.service.quotas.remove(prefixOf(query), options) };
    },
  }),
];

/**
 * @throws KvError INVALID_ARGUMENT if the prefix is missing; a quota on all keys needs an explicit empty
 * prefix
 */
function prefixOf(query: ParsedParams<typeof PREFIX>): Uint8Array {
  const given = bytesOf(query, 'prefix');
  if (given === undefined)
    throw new KvError('INVALID_ARGUMENT', 'missing prefix parameter, for example ?prefix=user/');
  return storedKey(given);
}

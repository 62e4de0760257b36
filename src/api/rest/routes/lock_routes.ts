/**
 * REST routes for locks and elections, under `/v1/locks` and `/v1/elections`. They interoperate with
 * `store.lock`, `store.election` and etcd's recipes. An election is a lock whose holder publishes an
 * arbitrary value.
 */
import * as z from 'zod';
import { dequeueLease, queueOf, readQueueHead, setEntryValue } from '../../../client/recipes/lock_queue.ts';
import { WaitDeadline } from '../../../client/recipes/retry_backoff.ts';
import { KvError } from '../../../foundation/errors.ts';
import { userKey } from '../../../kv/model/keyspace.ts';
import { leaseText as textOf } from '../../../wire/commands/lease_codec.ts';
import { Contender, withWaitDeadline } from '../../contender.ts';
import { LazySignal } from '../../lazy_signal.ts';
import {
  component,
  Entry,
  entryJson,
  KeyName,
  keyJson,
  leaseText,
  revision,
  WriteResponse,
} from '../routing/components.ts';
import { duration, keyInPath, leaseId } from '../routing/parameters.ts';
import { jsonRoute, type ParsedParams, type Route, type RoutedRequest } from '../routing/route.ts';

const ACQUIRE_QUERY = {
  ttl: duration('ttl')
    .optional()
    .describe('TTL of the new lease that holds the lock or leadership. Default: 1 minute.'),
  lease: leaseId.optional().describe('An existing lease to use instead of a new one.'),
  wait: duration('wait', 0)
    .optional()
    .describe('Maximum time to wait; 0 means do not wait. By default, waits until the client disconnects.'),
};

const Holder = component(
  'Place',
  z.object({
    lease: leaseText.describe('Keep this lease alive, or the lock or leadership is lost.'),
    ...KeyName.shape,
    revision: revision.describe('A fencing token that increases with each new holder.'),
  }),
);

type Request = Omit<RoutedRequest, 'path'>;

/**
 * Joins the queue of `name` and waits to reach the front. Leaves the queue on failure.
 * @throws KvError TIMEOUT, LEASE_EXPIRED, LEASE_NOT_FOUND
 */
async function acquire(
  call: Request,
  name: Uint8Array,
  { ttl, lease, wait }: ParsedParams<typeof ACQUIRE_QUERY>,
  value: Uint8Array,
): Promise<z.input<typeof Holder>> {
  if (ttl !== undefined && lease !== undefined)
    throw new KvError('INVALID_ARGUMENT', 'specify either lease or ttl, not both');
  const cancellation = new LazySignal();
  call.answer.onAborted(() => cancellation.clientGone());
  call.answer.onGoingAway(() => cancellation.closing());
  const contender = contenderOf(call, cancellation.signal);
  const waitLimit = new WaitDeadline(call.api.ports, wait, undefined);
  try {
    const store = withWaitDeadline(contender.store, waitLimit.signal);
    const entry = await contender.acquire(name, lease ?? 0n, value, { ttlMs: ttl, store });
    return { lease: textOf(entry.lease), ...keyJson(userKey(entry.key)), revision: entry.createRevision };
  } finally {
    waitLimit.end();
  }
}

function contenderOf(
  { api, options }: Request,
  signal: AbortSignal = new AbortController().signal,
): Contender {
  return new Contender(api.service, api.ports, options, { signal, timeoutMs: undefined });
}

/**
 * Removes a lease's queue entry, whether it is the holder or still waiting.
 * @throws KvError NOT_FOUND
 */
async function leaveQueue(call: Request, name: Uint8Array, lease: bigint): Promise<{ revision: number }> {
  const { done, revision } = await dequeueLease(contenderOf(call).store, queueOf(name), lease);
  if (done) return { revision };
  throw new KvError('NOT_FOUND', `lease ${textOf(lease)} neither holds nor waits for this lock or election`);
}

const LOCK = '/v1/locks/{name}';
const PATH_PARAMS = { name: keyInPath };
const NO_BYTES = new Uint8Array(0);

export const LOCK_ROUTES: readonly Route[] = [
  jsonRoute({
    operationId: 'lock',
    method: 'POST',
    path: LOCK,
    summary: 'Acquires a lock. Waiters acquire it in arrival order.',
    inPath: PATH_PARAMS,
    query: ACQUIRE_QUERY,
    answer: Holder,
    handle: (call) => acquire(call, call.path.name, call.query, NO_BYTES),
  }),
  jsonRoute({
    operationId: 'unlock',
    method: 'DELETE',
    path: LOCK,
    summary: 'Releases a lock.',
    inPath: PATH_PARAMS,
    query: { lease: leaseId },
    answer: WriteResponse,
    handle: (call) => leaveQueue(call, call.path.name, call.query.lease),
  }),
];

const ELECTION = '/v1/elections/{name}';
const VALUE_DESCRIPTION = 'The value that the leader publishes';

export const ELECTION_ROUTES: readonly Route[] = [
  jsonRoute({
    operationId: 'campaign',
    method: 'POST',
    path: ELECTION,
    summary: 'Campaigns in an election and responds once the client is the leader.',
    inPath: PATH_PARAMS,
    query: ACQUIRE_QUERY,
    bytes: VALUE_DESCRIPTION,
    answer: Holder,
    handle: (call) => acquire(call, call.path.name, call.query, call.request.body),
  }),
  jsonRoute({
    operationId: 'getElectionLeader',
    method: 'GET',
    path: ELECTION,
    summary: 'Returns the current leader of an election.',
    inPath: PATH_PARAMS,
    answer: Entry,
    async handle(call) {
      const { record, revision } = await readQueueHead(contenderOf(call).store, queueOf(call.path.name));
      if (record === undefined)
        throw new KvError('NOT_FOUND', 'the election has no leader', { details: { revision } });
      return entryJson(record);
    },
  }),
  jsonRoute({
    operationId: 'proclaim',
    method: 'PUT',
    path: ELECTION,
    summary: 'Updates the value of the election leader.',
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
      throw new KvError('NOT_ELECTED', 'the lease does not belong to the election leader');
    },
  }),
  jsonRoute({
    operationId: 'resign',
    method: 'DELETE',
    path: ELECTION,
    summary: 'Resigns leadership or cancels a campaign.',
    inPath: PATH_PARAMS,
    query: { lease: leaseId },
    answer: WriteResponse,
    handle: (call) => leaveQueue(call, call.path.name, call.query.lease),
  }),
];

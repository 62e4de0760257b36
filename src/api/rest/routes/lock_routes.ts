/**
 * REST routes for locks and elections, under `/v1/locks` and `/v1/elections`. They interoperate with
 * `store.lock`, `store.election` and etcd's recipes. An election is a lock whose holder publishes an
 * arbitrary value.
 */

import * as z from 'zod';
import {
  dequeueLease,
  queueOf,
  readQueueHead,
  refuseKeyAsName,
  setEntryValue,
} from '../../../client/recipes/lock_queue.ts';
import { WaitDeadline, withWaitDeadline } from '../../../client/recipes/waiting.ts';
import { isContenderKey } from '../../../client/requests/contender_keys.ts';
import { unpooled } from '../../../foundation/encoding/byte_views.ts';
import { KvError } from '../../../foundation/errors.ts';
import { withRestarts } from '../../../foundation/pacing/restarted_read.ts';
import { userKey } from '../../../kv/model/keyspace.ts';
import { leaseText as textOf } from '../../../wire/commands/lease_codec.ts';
import { Contender } from '../../contender.ts';
import { LazySignal } from '../../lazy_signal.ts';
import {
  component,
  count,
  Entry,
  entryJson,
  KeyName,
  keyJson,
  leaseText,
  revision,
  WriteResponse,
} from '../routing/components.ts';
import { duration, keyInPath, leaseId, RANGE_QUERY, rangeOf } from '../routing/parameters.ts';
import { jsonRoute, type ParsedParams, type Route, type RoutedRequest } from '../routing/route.ts';
import { cursorOf, parseCursor, remainingRange } from './key_routes.ts';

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
 * @throws KvError INVALID_ARGUMENT, TIMEOUT, LEASE_EXPIRED, LEASE_NOT_FOUND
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
    await refuseKeyAsName(store, queueOf(name));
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
const PATH_PARAMS = { name: keyInPath.transform(unpooled).describe(keyInPath.description!) };
const NO_BYTES = new Uint8Array(0);

const SEARCH_QUERY = {
  prefix: RANGE_QUERY.prefix.describe('The start of the names.'),
  prefixBase64: RANGE_QUERY.prefixBase64,
  cursor: z.string().transform(parseCursor).optional().describe('The cursor of the previous page.'),
};
const Contenders = component(
  'Contenders',
  z.object({
    revision,
    entries: z.array(Entry).describe('Keys `NAME/LEASE`. The lowest createRevision of a name holds it.'),
    examined: count.describe('The number of keys that were searched for this page.'),
    cursor: z.string().optional().describe('Present if the search goes on, even after an empty page.'),
  }),
);
const SCAN = {
  level: 'linearizable',
  minRevision: 0,
  reverse: false,
  keysOnly: true,
  limit: 1_000,
  maxBytes: 1024 * 1024,
} as const;
const SCANS_PER_PAGE = 20;
const SLASH = 0x2f;

/** Locks have no index, so this searches a bounded number of keys. All pages show the same revision. */
async function searchContenders(
  { api, options }: Request,
  query: ParsedParams<typeof SEARCH_QUERY>,
): Promise<z.input<typeof Contenders>> {
  const range = rangeOf(query);
  const entries: z.input<typeof Entry>[] = [];
  let { revision = 0, key: last } = query.cursor ?? {};
  let examined = 0;
  for (let scans = 1; ; scans++) {
    const page = await api.service.scan(
      { ...SCAN, ...remainingRange(range, last, false), revision },
      options,
    );
    revision = page.revision;
    examined += page.records.length;
    // A prefix that reaches into the lease id would show a part of a queue, and so a wrong holder.
    for (const record of page.records)
      if (isContenderKey(record.key, record.lease) && record.key.lastIndexOf(SLASH) >= range.start.length - 1)
        entries.push(entryJson(record, true));
    if (!page.more) return { revision, entries, examined };
    last = Uint8Array.from(page.records.at(-1)!.key);
    if (scans === SCANS_PER_PAGE || entries.length >= SCAN.limit / 2)
      return { revision, entries, examined, cursor: cursorOf(revision, last) };
  }
}

export const LOCK_ROUTES: readonly Route[] = [
  jsonRoute({
    operationId: 'listContenders',
    method: 'GET',
    path: '/v1/locks',
    summary: 'Searches the keys for the holders and waiters of locks and elections.',
    query: SEARCH_QUERY,
    answer: Contenders,
    handle: (call) => withRestarts(call.query.cursor ?? {}, () => searchContenders(call, call.query)),
  }),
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

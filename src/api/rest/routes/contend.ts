/** Code shared by the REST lock and election routes: waiting in the lock queue and leaving it. */
import * as z from 'zod';
import { dequeueLease, queueOf } from '../../../client/recipes/lock_queue.ts';
import { WaitDeadline } from '../../../client/recipes/retry_backoff.ts';
import { KvError } from '../../../foundation/errors.ts';
import { userKey } from '../../../kv/model/keyspace.ts';
import { leaseText as textOf } from '../../../wire/commands/lease_codec.ts';
import { Contender, withWaitDeadline } from '../../contender.ts';
import { LazySignal } from '../../lazy_signal.ts';
import { component, KeyName, leaseText, revision } from '../routing/components.ts';
import { keyJson } from '../routing/entry_json.ts';
import { duration, leaseId } from '../routing/parameters.ts';
import type { ParsedParams, RoutedRequest } from '../routing/route.ts';

export const ACQUIRE_QUERY = {
  ttl: duration('ttl').optional().describe('Of the lease that the place is held with; missing: a minute.'),
  lease: leaseId.optional().describe('A lease to hold the place with, in place of a new one.'),
  wait: duration('wait', 0)
    .optional()
    .describe('While others hold it; 0: not at all; missing: as long as the client waits.'),
};

export const Holder = component(
  'Place',
  z.object({
    lease: leaseText.describe('Keep it alive, or the place is lost.'),
    ...KeyName.shape,
    revision: revision.describe('Grows with every holder: a fencing token.'),
  }),
);

type Request = Omit<RoutedRequest, 'path'>;

/**
 * Joins the queue of `name` and waits to reach the front. Leaves the queue on failure.
 * @throws KvError TIMEOUT, LEASE_EXPIRED, LEASE_NOT_FOUND
 */
export async function acquire(
  call: Request,
  name: Uint8Array,
  { ttl, lease, wait }: ParsedParams<typeof ACQUIRE_QUERY>,
  value: Uint8Array,
): Promise<z.input<typeof Holder>> {
  if (ttl !== undefined && lease !== undefined)
    throw new KvError('INVALID_ARGUMENT', 'a place has either a lease, or a ttl for a new one');
  const cancellation = new LazySignal();
  call.answer.onAborted(() => cancellation.clientGone());
  call.answer.onGoingAway(() => cancellation.closing());
  const contender = contenderOf(call, cancellation.signal);
  const waitLimit = new WaitDeadline(call.door.ports, wait, undefined);
  try {
    const store = withWaitDeadline(contender.store, waitLimit.signal);
    const entry = await contender.acquire(name, lease ?? 0n, value, { ttlMs: ttl, store });
    return { lease: textOf(entry.lease), ...keyJson(userKey(entry.key)), revision: entry.createRevision };
  } finally {
    waitLimit.end();
  }
}

export function contenderOf(
  { door, options }: Request,
  signal: AbortSignal = new AbortController().signal,
): Contender {
  return new Contender(door.service, door.ports, options, { signal, timeoutMs: undefined });
}

/**
 * Removes a lease's queue entry, whether it is the holder or still waiting.
 * @throws KvError NOT_FOUND
 */
export async function leaveQueue(
  call: Request,
  name: Uint8Array,
  lease: bigint,
): Promise<{ revision: number }> {
  const { done, revision } = await dequeueLease(contenderOf(call).store, queueOf(name), lease);
  if (done) return { revision };
  throw new KvError('NOT_FOUND', `the lease ${textOf(lease)} has no place there`);
}

/**
 * etcd's Lock and Election services, which run the client's recipes on the server (api/contender.ts). The
 * client keeps its own lease alive.
 */

import {
  dequeue,
  observeLeader,
  type QueueEntry,
  queueOf,
  readQueueHead,
  setEntryValue,
} from '../../../client/recipes/lock_queue.ts';
import { KvError } from '../../../foundation/errors.ts';
import type { Ports } from '../../../foundation/ports.ts';
import { storedKey, userKey } from '../../../kv/model/keyspace.ts';
import type { Service } from '../../../service/service.ts';
import { NO_WRITE_ID } from '../../../wire/commands/operation_codec.ts';
import { Contender, observerStoreOf } from '../../contender.ts';
import { write } from '../../write.ts';
import { etcdError } from '../etcd_errors.ts';
import {
  CampaignRequest,
  CampaignResponse,
  type LeaderKey,
  LeaderRequest,
  LeaderResponse,
  LockRequest,
  LockResponse,
  ProclaimRequest,
  ProclaimResponse,
  ResignRequest,
  ResignResponse,
  UnlockRequest,
  UnlockResponse,
} from '../messages/lease.ts';
import { type CallContext, type ServiceTable, sendAll, streaming, unary } from '../method.ts';
import { CODE, GrpcError } from '../status.ts';
import {
  callOptionsOf,
  type EtcdContext,
  keyValueOf,
  LeaderCheck,
  ResponseHeaders,
  resolveCallOptions,
  storedKeyOf,
} from './etcd_context.ts';

const NO_BYTES = new Uint8Array(0);

export function lockService({ service }: EtcdContext, ports: Ports): ServiceTable {
  const headers = new ResponseHeaders(service);
  return {
    name: 'v3lockpb.Lock',
    methods: [
      unary('Lock', LockRequest, LockResponse, async ({ name, lease }, call) => {
        headers.requireLeader(call);
        try {
          const entry = await contenderOf(service, ports, call).acquire(name, lease, NO_BYTES);
          return { header: headers.header(), key: userKey(entry.key) };
        } catch (error) {
          throw recipeError(error, 'mutex: session is expired');
        }
      }),
      unary('Unlock', UnlockRequest, UnlockResponse, async ({ key: given }, call) => {
        headers.requireLeader(call);
        const key = storedKeyOf(given);
        const operation = { type: 'delete' as const, key, end: undefined, prevKv: false };
        const command = { type: 'write', id: NO_WRITE_ID, operation } as const;
        const result = await write(service, command, 'delete', callOptionsOf(service, call));
        return { header: headers.header(result.revision) };
      }),
    ],
  };
}

type Leader = ReturnType<typeof LeaderKey.create>;

export function electionService({ service }: EtcdContext, ports: Ports): ServiceTable {
  const headers = new ResponseHeaders(service);
  const newContender = (call: CallContext): Contender => {
    headers.requireLeader(call);
    return contenderOf(service, ports, call);
  };
  return {
    name: 'v3electionpb.Election',
    methods: [
      unary('Campaign', CampaignRequest, CampaignResponse, async ({ name, lease: given, value }, call) => {
        try {
          const { createRevision: rev, key, lease } = await newContender(call).acquire(name, given, value);
          return { header: headers.header(), leader: { name, key: userKey(key), rev, lease } };
        } catch (error) {
          throw recipeError(error, 'election: session is expired');
        }
      }),
      unary('Proclaim', ProclaimRequest, ProclaimResponse, async ({ leader, value }, call) => {
        const entry = toQueueEntry(leader);
        const { done, revision } = await setEntryValue(newContender(call).store, entry, value);
        if (!done) throw new GrpcError(CODE.UNKNOWN, 'election: not leader');
        return { header: headers.header(revision) };
      }),
      unary('Resign', ResignRequest, ResignResponse, async ({ leader }, call) => {
        const entry = toQueueEntry(leader);
        const { revision } = await dequeue(newContender(call).store, entry);
        return { header: headers.header(revision) };
      }),
      unary('Leader', LeaderRequest, LeaderResponse, async ({ name }, call) => {
        const { record, revision } = await readQueueHead(
          contenderOf(service, ports, call).store,
          queueOf(name),
        );
        if (record === undefined) throw new GrpcError(CODE.UNKNOWN, 'election: no leader');
        return { header: headers.header(revision), kv: keyValueOf(record) };
      }),
      streaming('Observe', LeaderRequest, LeaderResponse, false, (call) => {
        const leader = new LeaderCheck(headers, call.context, ports, (error) => call.end(error));
        // A slow client may miss intermediate changes.
        return sendAll(
          call,
          async function* ({ name }, signal) {
            const { identity, caller, responseMemory } = await resolveCallOptions(service, call.context);
            const store = observerStoreOf(service, ports, { identity, caller, responseMemory });
            for await (const record of observeLeader(store, queueOf(name), signal))
              yield { header: headers.header(record.modRevision), kv: keyValueOf(record) };
          },
          () => leader.end(),
        );
      }),
    ],
  };
}

/**
 * Converts a client's leader key to its queue entry.
 * @throws GrpcError
 */
function toQueueEntry(leader: Leader | undefined): QueueEntry {
  if (leader === undefined) throw new GrpcError(CODE.UNKNOWN, '"leader" field must be provided');
  if (leader.key.length === 0) throw etcdError('EmptyKey');
  // No key has such a create revision, and comparing with 0 would match a missing key.
  if (leader.rev <= 0) throw new GrpcError(CODE.UNKNOWN, 'election: not leader');
  return { key: storedKey(leader.key), createRevision: leader.rev, lease: leader.lease };
}

function contenderOf(service: Service, ports: Ports, call: CallContext): Contender {
  return new Contender(service, ports, callOptionsOf(service, call), call);
}

/**
 * Maps LEASE_EXPIRED to etcd's message with status UNKNOWN, because etcd has no gRPC code for it. Returns
 * other errors unchanged.
 */
function recipeError(error: unknown, expiredMessage: string): unknown {
  if (error instanceof KvError && error.code === 'LEASE_EXPIRED')
    return new GrpcError(CODE.UNKNOWN, expiredMessage);
  return error;
}

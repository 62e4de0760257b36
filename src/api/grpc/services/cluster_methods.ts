/**
 * etcd's Cluster: who its members are.
 *
 * A member's client URL is the address of its door for clients, which takes gRPC as well as Kvorum's own protocol (docs/decisions/0017).
 */
import { natsNameOf, peerPlaces } from '../../../foundation/address.ts';
import type { Caller } from '../../../service/caller.ts';
import type { CallOptions } from '../../../service/service.ts';
import type { MemberInfo } from '../../../wire/messages/messages.ts';
import { etcdError } from '../etcd_errors.ts';
import {
  type Member,
  MemberAddRequest,
  MemberAddResponse,
  MemberListRequest,
  MemberListResponse,
  MemberPromoteRequest,
  MemberPromoteResponse,
  MemberRemoveRequest,
  MemberRemoveResponse,
  MemberUpdateRequest,
  MemberUpdateResponse,
} from '../messages/cluster.ts';
import { type CallContext, type ServiceTable, unary } from '../method.ts';
import { callOptionsOf, type EtcdContext, Headers } from './context/etcd_context.ts';

export function clusterService({ service }: EtcdContext): ServiceTable {
  const headers = new Headers(service);
  const optionsOf = (call: CallContext): CallOptions => ({
    ...callOptionsOf(service, call),
    reachedAt: call.reachedAt,
  });
  const listed = async (
    list: Promise<{ readonly members: readonly MemberInfo[] }>,
    { caller }: CallContext,
  ) => {
    const { members } = await list;
    return { header: headers.header(), members: members.map((member) => memberOf(member, caller)) };
  };
  return {
    name: 'etcdserverpb.Cluster',
    methods: [
      unary('MemberAdd', MemberAddRequest, MemberAddResponse, async (request, call) => {
        const peerAddress = addressOf(request.peerURLs);
        // Its address for clients is not known to etcd's clients: the member itself tells it when it joins.
        const added = await service.memberAdd({ peerAddress, clientAddress: peerAddress }, optionsOf(call));
        const members = added.members.map((member) => memberOf(member, call.caller));
        const id = BigInt(added.id);
        return { header: headers.header(), member: members.find(({ ID }) => ID === id), members };
      }),
      unary('MemberRemove', MemberRemoveRequest, MemberRemoveResponse, ({ ID }, call) =>
        listed(service.memberRemove(memberIdOf(ID), optionsOf(call)), call),
      ),
      unary('MemberUpdate', MemberUpdateRequest, MemberUpdateResponse, ({ ID, peerURLs }, call) =>
        listed(service.memberUpdate(memberIdOf(ID), addressOf(peerURLs), optionsOf(call)), call),
      ),
      unary('MemberList', MemberListRequest, MemberListResponse, (_request, call) => {
        headers.requireLeader(call);
        return listed(service.members(optionsOf(call)), call);
      }),
      unary('MemberPromote', MemberPromoteRequest, MemberPromoteResponse, async ({ ID }, call) => {
        const [id, options] = [memberIdOf(ID), optionsOf(call)];
        const { members } = await service.members(options);
        if (members.some((member) => member.id === id && member.role !== 'learner'))
          throw etcdError('MemberNotLearner');
        return listed(service.memberPromote(id, options), call);
      }),
    ],
  };
}

/** Whoever asks over TLS is told to come back over TLS. Named after its number: Kvorum's nodes have no other names. One that has never started has none, nor an address for clients: `MemberAdd` leaves that of peers in its place. */
function memberOf({ id, peerAddress, clientAddress, role }: MemberInfo, caller: Caller | undefined): Member {
  const hasStarted = clientAddress !== '' && clientAddress !== peerAddress;
  return {
    ID: BigInt(id),
    name: hasStarted ? `node-${id}` : '',
    peerURLs: peerPlaces(peerAddress).map((place) =>
      natsNameOf(place) === undefined ? `http://${place}` : place,
    ),
    clientURLs: hasStarted ? [`http${caller?.encrypted ? 's' : ''}://${clientAddress}`] : [],
    isLearner: role === 'learner',
  };
}

/** @throws GrpcError MemberNotFound for ids that no node of Kvorum has */
function memberIdOf(id: bigint): number {
  if (id <= 0n || id > BigInt(Number.MAX_SAFE_INTEGER)) throw etcdError('MemberNotFound');
  return Number(id);
}

/** @throws GrpcError MemberBadURLs */
function addressOf(urls: readonly string[]): string {
  const places = urls.map((url) =>
    natsNameOf(url) === undefined ? /^https?:\/\/([^/\s]+:\d+)\/?$/.exec(url)?.[1] : url,
  );
  if (places.length === 0 || places.includes(undefined)) throw etcdError('MemberBadURLs');
  return places.join();
}

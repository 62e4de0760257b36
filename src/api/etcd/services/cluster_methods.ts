/**
 * etcd's Cluster service, which lists and changes members.
 *
 * A member's client URL is the address of its client listener, which accepts both gRPC and Kvorum's own
 * protocol (docs/internals/decisions/0017).
 */
import {
  isCustomEndpoint,
  isTcpEndpoint,
  natsNameOf,
  splitPeerAddress,
} from '../../../foundation/streams/address.ts';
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
import { callOptionsOf, type EtcdContext, ResponseHeaders } from './etcd_context.ts';

export function clusterService({ service }: EtcdContext): ServiceTable {
  const headers = new ResponseHeaders(service);
  const optionsOf = (call: CallContext): CallOptions => ({
    ...callOptionsOf(service, call),
    reachedAt: call.reachedAt,
  });
  const toMemberList = async (
    list: Promise<{ readonly members: readonly MemberInfo[] }>,
    { caller }: CallContext,
  ) => {
    const { members } = await list;
    return { header: headers.header(), members: members.map((member) => toEtcdMember(member, caller)) };
  };
  return {
    name: 'etcdserverpb.Cluster',
    methods: [
      unary('MemberAdd', MemberAddRequest, MemberAddResponse, async (request, call) => {
        const peerAddress = parsePeerUrls(request.peerURLs);
        // The request has no client address. Use the peer address until the member reports its own on
        // joining.
        const added = await service.memberAdd({ peerAddress, clientAddress: peerAddress }, optionsOf(call));
        const members = added.members.map((member) => toEtcdMember(member, call.caller));
        const id = BigInt(added.id);
        return { header: headers.header(), member: members.find(({ ID }) => ID === id), members };
      }),
      unary('MemberRemove', MemberRemoveRequest, MemberRemoveResponse, ({ ID }, call) =>
        toMemberList(service.memberRemove(memberIdOf(ID), optionsOf(call)), call),
      ),
      unary('MemberUpdate', MemberUpdateRequest, MemberUpdateResponse, ({ ID, peerURLs }, call) =>
        toMemberList(service.memberUpdate(memberIdOf(ID), parsePeerUrls(peerURLs), optionsOf(call)), call),
      ),
      unary('MemberList', MemberListRequest, MemberListResponse, (_request, call) => {
        headers.requireLeader(call);
        return toMemberList(service.members(optionsOf(call)), call);
      }),
      unary('MemberPromote', MemberPromoteRequest, MemberPromoteResponse, async ({ ID }, call) => {
        const [id, options] = [memberIdOf(ID), optionsOf(call)];
        const { members } = await service.members(options);
        if (members.some((member) => member.id === id && member.role !== 'learner'))
          throw etcdError('MemberNotLearner');
        return toMemberList(service.memberPromote(id, options), call);
      }),
    ],
  };
}

/**
 * Converts a member to etcd's form. The name derives from the id, because Kvorum nodes have no names. Client
 * URLs use https if the caller uses TLS.
 *
 * A member that has never started gets no name or client URL. It is recognized by the placeholder client
 * address from `MemberAdd`.
 */
function toEtcdMember(
  { id, peerAddress, clientAddress, role }: MemberInfo,
  caller: Caller | undefined,
): Member {
  const hasStarted = clientAddress !== '' && clientAddress !== peerAddress;
  return {
    ID: BigInt(id),
    name: hasStarted ? `node-${id}` : '',
    peerURLs: splitPeerAddress(peerAddress).map((address) =>
      isTcpEndpoint(address) ? `http://${address}` : address,
    ),
    clientURLs: hasStarted ? [`http${caller?.encrypted ? 's' : ''}://${clientAddress}`] : [],
    isLearner: role === 'learner',
  };
}

/** @throws GrpcError MemberNotFound if the id is outside the range of Kvorum node ids */
function memberIdOf(id: bigint): number {
  if (id <= 0n || id > BigInt(Number.MAX_SAFE_INTEGER)) throw etcdError('MemberNotFound');
  return Number(id);
}

/** @throws GrpcError MemberBadURLs */
function parsePeerUrls(urls: readonly string[]): string {
  const addresses = urls.map((url) =>
    natsNameOf(url) === undefined && !isCustomEndpoint(url)
      ? /^https?:\/\/([^/\s]+:\d+)\/?$/.exec(url)?.[1]
      : url,
  );
  if (addresses.length === 0 || addresses.includes(undefined)) throw etcdError('MemberBadURLs');
  return addresses.join();
}

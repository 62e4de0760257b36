/** Authorizes membership calls, then runs them locally on the leader or forwards them to it. */

import { isPeerAddress, resolveWildcard } from '../../foundation/address.ts';
import { KvError } from '../../foundation/errors.ts';
import { isAddress } from '../../foundation/settings/config.ts';
import type { RaftCore } from '../../raft/types.ts';
import type { AdministrationCall } from '../../service/calls.ts';
import type { Identity } from '../../service/identity.ts';
import type { CallOptions, MemberAddresses } from '../../service/service.ts';
import type { MemberAddRequest, MemberAddResponse, MembersResponse } from '../../wire/messages/messages.ts';
import type { FeatureGate } from '../upgrade/feature_gate.ts';
import { resolveAdminIdentity } from './auth/administration.ts';
import type { AuthGate } from './auth/auth_gate.ts';
import type { Forwarding } from './forwarding.ts';
import type { Membership } from './membership.ts';

export interface MembershipCallsOptions {
  readonly raft: RaftCore;
  readonly forwarding: Forwarding;
  readonly membership: Membership;
  readonly features: Pick<FeatureGate, 'require'>;
  readonly gate: AuthGate;
  readonly barrier: () => Promise<void>;
  readonly deadline: (options: CallOptions | undefined) => number;
  /** Throws if the node is not accepting calls. */
  readonly checkOpen: () => void;
}

export class MembershipCalls {
  readonly #options: MembershipCallsOptions;

  constructor(options: MembershipCallsOptions) {
    this.#options = options;
  }

  /** Lists the members. Needs no permission, because clients use it to discover nodes. */
  async members(options: CallOptions | undefined): Promise<MembersResponse> {
    const { raft, forwarding, membership, checkOpen, deadline } = this.#options;
    checkOpen();
    const deadlineMs = deadline(options);
    const members = raft.role === 'leader' ? membership.members() : await forwarding.members(deadlineMs);
    return withReachableAddresses(options, members);
  }

  add(request: MemberAddRequest, options: CallOptions | undefined): Promise<MemberAddResponse> {
    const { forwarding, membership } = this.#options;
    return this.#change(
      'memberAdd',
      options,
      (deadlineMs, identity) => forwarding.memberAdd(request, deadlineMs, identity),
      async (deadlineMs) => {
        await this.#checkAddressSupported(request.peerAddress);
        return membership.add(request, deadlineMs, options?.reachedAt);
      },
    );
  }

  promote(id: number, options: CallOptions | undefined): Promise<MembersResponse> {
    const { forwarding, membership } = this.#options;
    return this.#change(
      'memberPromote',
      options,
      (deadlineMs, identity) => forwarding.memberPromote(id, deadlineMs, identity),
      (deadlineMs) => membership.promote(id, deadlineMs),
    );
  }

  update(
    id: number,
    addresses: string | MemberAddresses,
    options: CallOptions | undefined,
  ): Promise<MembersResponse> {
    const { membership } = this.#options;
    const changed = typeof addresses === 'string' ? { peerAddress: addresses } : addresses;
    return this.#change(
      'memberUpdate',
      options,
      (deadlineMs, identity) => this.#forwardUpdate(id, changed, deadlineMs, identity),
      async (deadlineMs) => {
        await this.#checkAddressSupported(changed.peerAddress);
        return membership.update(id, changed, deadlineMs);
      },
    );
  }

  /** Release 0.1.0 supports only a single HOST:PORT per peer, so other forms need the feature gate. */
  async #checkAddressSupported(peerAddress = ''): Promise<void> {
    if (isPeerAddress(peerAddress) && !isAddress(peerAddress))
      await this.#options.features.require('peerPlaces');
  }

  async #forwardUpdate(
    id: number,
    { peerAddress, clientAddress }: MemberAddresses,
    deadlineMs: number,
    identity: Identity | undefined,
  ): Promise<MembersResponse> {
    const { raft, forwarding } = this.#options;
    const local = raft.status().configuration;
    // This node may not have heard of a new member yet.
    const { members } = id > local.lastId ? await forwarding.members(deadlineMs) : local;
    const known = members.find((member) => member.id === id);
    if (known === undefined) throw new KvError('MEMBER_NOT_FOUND', `${id} is not a member`);
    // A leader on an older release requires the peer address and ignores the client address.
    const addresses = { peerAddress: peerAddress ?? known.peerAddress, clientAddress };
    const response = await forwarding.memberUpdate(id, addresses, deadlineMs, identity);
    const updated = response.members.find((member) => member.id === id);
    if (clientAddress !== undefined && updated?.clientAddress !== clientAddress)
      throw new KvError(
        'UNSUPPORTED',
        'the leader runs a release that cannot change the address for clients: upgrade it, or move leadership first',
      );
    return response;
  }

  remove(id: number, options: CallOptions | undefined): Promise<MembersResponse> {
    const { forwarding, membership } = this.#options;
    return this.#change(
      'memberRemove',
      options,
      (deadlineMs, identity) => forwarding.memberRemove(id, deadlineMs, identity),
      (deadlineMs) => membership.remove(id, deadlineMs),
    );
  }

  moveLeader(to: number, options: CallOptions | undefined): Promise<number> {
    const { forwarding, membership } = this.#options;
    return this.#onLeader(
      'moveLeader',
      options,
      (deadlineMs, identity) => forwarding.moveLeader(to, deadlineMs, identity),
      (deadlineMs) => membership.moveLeader(to, deadlineMs),
    );
  }

  async #change<T extends Pick<MembersResponse, 'members'>>(
    call: AdministrationCall,
    options: CallOptions | undefined,
    forward: (deadlineMs: number, identity: Identity | undefined) => Promise<T>,
    runLocally: (deadlineMs: number) => Promise<T>,
  ): Promise<T> {
    return withReachableAddresses(options, await this.#onLeader(call, options, forward, runLocally));
  }

  /**
   * Authorizes a call and runs it on the leader. The leader rechecks root users if the call was forwarded.
   */
  async #onLeader<T>(
    call: AdministrationCall,
    options: CallOptions | undefined,
    forward: (deadlineMs: number, identity: Identity | undefined) => Promise<T>,
    runLocally: (deadlineMs: number) => Promise<T>,
  ): Promise<T> {
    const { raft, gate, barrier, deadline, checkOpen } = this.#options;
    checkOpen();
    const deadlineMs = deadline(options);
    const check = (): void => gate.checkCall(options?.identity, call);
    const administrator = await resolveAdminIdentity(gate, barrier, options?.identity, check);
    if (raft.role !== 'leader') return forward(deadlineMs, administrator);
    return runLocally(deadlineMs);
  }
}

/**
 * Replaces wildcard member addresses, which a single node may have, with the host that the caller connected
 * to.
 */
function withReachableAddresses<T extends Pick<MembersResponse, 'members'>>(
  options: CallOptions | undefined,
  response: T,
): T {
  const { reachedAt } = options ?? {};
  if (reachedAt === undefined) return response;
  const members = response.members.map((member) => ({
    ...member,
    peerAddress: resolveWildcard(member.peerAddress, reachedAt),
    clientAddress: resolveWildcard(member.clientAddress, reachedAt),
  }));
  return { ...response, members };
}

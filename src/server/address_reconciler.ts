/**
 * Reconciles this node's registered addresses with its current ones.
 *
 * A node registers its addresses at creation, but may later start elsewhere. A sole voter updates the
 * registration itself. Any other node cannot know whether its peers can reach the new address. It logs one
 * warning with both addresses and the command to update them.
 */

import { KvError } from '../foundation/errors.ts';
import { type Logger, weighty } from '../foundation/observability/logger.ts';
import type { Ports } from '../foundation/ports.ts';
import {
  formatAddress,
  isSameAddress,
  isTcpEndpoint,
  isWildcard,
  parseAddress,
  splitPeerAddress,
} from '../foundation/streams/address.ts';
import type { KvorumNode } from '../node/node.ts';
import type { Member } from '../raft/types.ts';
import { INTERNAL_IDENTITY } from '../service/identity.ts';
import type { Service } from '../service/service.ts';
import type { MemberAddRequest } from '../wire/messages/messages.ts';

/** Long enough for an election and a typical log replay. */
const LEADER_WAIT_MS = 10_000;
const UPDATE_TIMEOUT_MS = 10_000;
const RETRY_MS = 1_000;

interface AddressReconcilerOptions {
  readonly node: KvorumNode;
  /** The configured addresses. With a wildcard host, only the port is meaningful. */
  readonly addresses: MemberAddRequest;
  readonly ports: Ports;
  readonly logger: Logger;
  /** Resolves a host name to IP addresses. Returns an empty list for an unknown name. */
  readonly resolve: (host: string) => Promise<readonly string[]>;
  /** How long to wait for a leader. Default: 10 seconds. */
  readonly leaderWaitMs?: number;
}

export class AddressReconciler {
  readonly #options: AddressReconcilerOptions;
  #stopped = false;

  constructor(options: AddressReconcilerOptions) {
    this.#options = options;
  }

  /**
   * Reconciles in the background until the addresses match or a warning is logged. A single node awaits the
   * first attempt, so that clients do not receive its old addresses.
   */
  async start(): Promise<void> {
    const members = this.#members();
    const isOnlyMember = members.length === 1 && members[0]?.id === this.#id;
    const first = this.#reconcile();
    if (isOnlyMember) await first;
  }

  /** REQUIRES: called before the node is stopped. */
  stop(): void {
    this.#stopped = true;
  }

  get #id(): number {
    return this.#options.node.identity.nodeId;
  }

  #members(): readonly Member[] {
    return this.#options.node.service.knownMembers();
  }

  /** Makes one attempt, and schedules another after a retryable error. */
  async #reconcile(): Promise<void> {
    const { ports, logger } = this.#options;
    try {
      await this.#compare();
    } catch (error) {
      if (this.#stopped) return;
      if (!(error instanceof KvError && error.retryable)) {
        logger.warn("failed to compare this node's addresses with those in the member list", { error });
        return;
      }
      logger.debug("cannot check this node's addresses in the member list yet; retrying", { error });
      ports.timers.after(RETRY_MS, () => (this.#stopped ? undefined : this.#reconcile()));
    }
  }

  async #compare(): Promise<void> {
    const { node, addresses } = this.#options;
    const service: Service = node.service;
    const hasLeader = await this.#awaitLeader();
    // Ask the leader, because the local membership may be stale after downtime.
    const response = hasLeader ? await service.members({ identity: INTERNAL_IDENTITY }) : undefined;
    const members = response?.members ?? this.#members();
    const recorded = members.find(({ id }) => id === this.#id);
    if (this.#stopped || recorded === undefined) return;
    const isOnlyMember = members.length === 1;
    const now = isOnlyMember ? addresses : advertisedAddresses(addresses, recorded);
    if (isOnlyMember ? isEqual(recorded, now) : await this.#isSame(recorded, now)) {
      if (!hasLeader) this.#warnNoLeader(recorded);
      else this.#options.logger.debug("this node's addresses match the member list", { ...now });
      return;
    }
    const voters = response?.members.filter(({ role }) => role === 'voter') ?? [];
    const isSoleVoter = voters.length === 1 && voters[0]?.id === this.#id;
    const hasConcreteHost = !isWildcard(now.peerAddress) && !isWildcard(now.clientAddress);
    if (!isSoleVoter || !(isOnlyMember || hasConcreteHost))
      return this.#warnDifferent(recorded, now, hasLeader);
    await service.memberUpdate(this.#id, now, { identity: INTERNAL_IDENTITY, timeoutMs: UPDATE_TIMEOUT_MS });
    const { peerAddress, clientAddress } = recorded;
    this.#options.logger.info("updated this node's addresses in the member list", {
      ...now,
      before: { peerAddress, clientAddress },
    });
  }

  async #awaitLeader(): Promise<boolean> {
    const { node, leaderWaitMs = LEADER_WAIT_MS } = this.#options;
    try {
      await node.whenLed(leaderWaitMs);
      return true;
    } catch (error) {
      if (error instanceof KvError && error.code === 'NO_LEADER') return false;
      throw error;
    }
  }

  async #isSame(recorded: MemberAddRequest, now: MemberAddRequest): Promise<boolean> {
    const same = await Promise.all([
      this.#pointsToThisNode(recorded.peerAddress, now.peerAddress),
      this.#isSameEndpoint(recorded.clientAddress, now.clientAddress),
    ]);
    return same.every(Boolean);
  }

  /** Whether every registered peer address belongs to this node. Extra unregistered addresses are allowed. */
  async #pointsToThisNode(recorded: string, now: string): Promise<boolean> {
    const own = splitPeerAddress(now);
    const here = splitPeerAddress(recorded).map(async (place) =>
      (await Promise.all(own.map((one) => this.#isSameEndpoint(place, one)))).includes(true),
    );
    return (await Promise.all(here)).every(Boolean);
  }

  /** Whether two addresses match literally, or have the same port and resolve to a common IP address. */
  async #isSameEndpoint(recorded: string, now: string): Promise<boolean> {
    if (recorded === '' || isWildcard(recorded)) return false;
    if (isSameAddress(recorded, now)) return true;
    if (!isTcpEndpoint(recorded) || !isTcpEndpoint(now)) return false;
    const [one, other] = [parseAddress(recorded), parseAddress(now)];
    if (one.port !== other.port) return false;
    const { resolve } = this.#options;
    const [ofOne, ofOther] = await Promise.all([resolve(one.host), resolve(other.host)]);
    return ofOne.some((address) => ofOther.includes(address));
  }

  #warnDifferent(recorded: MemberAddRequest, now: MemberAddRequest, hasLeader: boolean): void {
    const command = `kvorum member update ${this.#id} --peer-advertise ${withHostPlaceholder(now.peerAddress)} --advertise ${withHostPlaceholder(now.clientAddress)}`;
    const where = `address mismatch: the member list has this node at ${recorded.peerAddress} (for clients: ${recorded.clientAddress}), but it is at ${now.peerAddress} (${now.clientAddress})`;
    const remedy = hasLeader
      ? `run \`${command}\``
      : `no leader has contacted it: run \`${command}\` with --endpoints of another member, or restart it at the old address`;
    const { peerAddress, clientAddress } = recorded;
    this.#options.logger.warn(
      `${where}; ${remedy}`,
      weighty('KVORUM_MEMBER_CUT_OFF', {
        recorded: { peerAddress, clientAddress },
        now,
        command,
      }),
    );
  }

  #warnNoLeader({ peerAddress }: MemberAddRequest): void {
    this.#options.logger.warn(
      `no leader has contacted this node since it started; check that the other members can reach it at ${peerAddress}`,
      { peerAddress },
    );
  }
}

function isEqual(a: MemberAddRequest, b: MemberAddRequest): boolean {
  return a.peerAddress === b.peerAddress && a.clientAddress === b.clientAddress;
}

/**
 * Returns the addresses to register in a multi-node cluster. A wildcard keeps the registered host and changes
 * only the port.
 */
function advertisedAddresses(own: MemberAddRequest, recorded: MemberAddRequest): MemberAddRequest {
  return {
    peerAddress: withHostOf(recorded.peerAddress, own.peerAddress),
    clientAddress: withHostOf(recorded.clientAddress, own.clientAddress),
  };
}

function withHostOf(recorded: string, own: string): string {
  const known = splitPeerAddress(recorded).find((place) => place !== '' && isTcpEndpoint(place));
  if (!isWildcard(own) || known === undefined) return own;
  const { host } = parseAddress(known);
  return mapWildcards(own, (port) => formatAddress(host, port));
}

/** Replaces wildcard hosts with the placeholder HOST, for the operator to fill in. */
const withHostPlaceholder = (address: string): string => mapWildcards(address, (port) => `HOST:${port}`);

const mapWildcards = (address: string, withPort: (port: number) => string): string =>
  splitPeerAddress(address)
    .map((place) => (isWildcard(place) ? withPort(parseAddress(place).port) : place))
    .join();

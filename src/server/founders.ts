/** Validates the list of initial members and finds this node in it. */

import { KvError } from '../foundation/errors.ts';
import { isAddress } from '../foundation/settings/config.ts';
import {
  isPeerAddress,
  isSameAddress,
  isWildcard,
  parseAddress,
  splitPeerAddress,
} from '../foundation/streams/address.ts';
import { showValue } from '../foundation/wording/schema_issues.ts';
import { spelled } from '../foundation/wording/spelling.ts';
import type { Member } from '../raft/types.ts';

const ADDRESS_FORMAT = 'HOST:PORT, an IPv6 host in brackets';

/**
 * Checks that the initial members can connect to each listed address.
 * @throws KvError CONFIG_INVALID if an address is malformed or unusable for peers
 */
export function checkFounders(members: readonly Member[]): void {
  const ids = new Set<number>();
  for (const { id, peerAddress, clientAddress } of members) {
    if (ids.has(id)) throw new KvError('CONFIG_INVALID', `node ${id} is listed twice`);
    ids.add(id);
    if (typeof peerAddress !== 'string') throw new KvError('CONFIG_INVALID', `node ${id} has no peerAddress`);
    if (!isAddress(clientAddress) || parseAddress(clientAddress).port === 0)
      throw invalidAddressError(id, clientAddress, ADDRESS_FORMAT);
    if (!isPeerAddress(peerAddress))
      throw invalidAddressError(id, peerAddress, `${ADDRESS_FORMAT}, or nats://NAME`);
    for (const address of [peerAddress, clientAddress]) {
      if (members.length > 1 && isWildcard(address))
        throw new KvError(
          'CONFIG_INVALID',
          `node ${id} is listed at ${address}, which peers cannot connect to: list its machine's address, and listen on it with ${spelled('server.clientListen and server.peerListen', '--listen and --peer-listen')}`,
        );
    }
  }
}

/** The initial members of a new cluster. Every one of them must get the same `members`. */
export interface Founders {
  /** This node's id in the list. Default: the id of the member that has this node's peer address. */
  readonly id?: number | undefined;
  readonly members: readonly Member[];
}

/**
 * Infers a missing node id from this node's peer address, for machines that all start with the same
 * arguments.
 */
export function withOwnId(
  founders: Founders | undefined,
  peerAddress: string | undefined,
): Founders | undefined {
  if (founders === undefined || founders.id !== undefined || peerAddress === undefined) return founders;
  const own = splitPeerAddress(peerAddress);
  const isOwn = (member: Member): boolean =>
    splitPeerAddress(String(member.peerAddress)).some((place) =>
      own.some((one) => isSameAddress(one, place)),
    );
  const found = founders.members.filter(isOwn);
  return found.length === 1 ? { ...founders, id: found[0]!.id } : founders;
}

/** @throws KvError CONFIG_INVALID if this node is not in the list */
export function requireOwnId({ id, members }: Founders): number {
  if (id === undefined) {
    throw new KvError(
      'CONFIG_INVALID',
      `this node is not an initial member: ${spelled('founders needs founders.id, or a server.peerAdvertise or transport', '--cluster needs --id, or a --peer-advertise')} address from the list; use ${spelled('join', '--join')} to join a running cluster`,
    );
  }
  if (members.some((member) => member.id === id)) return id;
  if (typeof id !== 'number')
    throw new KvError('CONFIG_INVALID', `founders.id is ${showValue(id)}, allowed: a number`);
  throw new KvError('CONFIG_INVALID', `node ${id} is not in the list of initial members`);
}

function invalidAddressError(id: number, address: string, allowed: string): KvError {
  const message = `node ${id} is listed at ${JSON.stringify(address)}, allowed: ${allowed}`;
  return new KvError('CONFIG_INVALID', message);
}

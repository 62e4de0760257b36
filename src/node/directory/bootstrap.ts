/**
 * Builds the identity (identity.ts) with which a new cluster's node starts: its cluster ID, node ID and
 * initial membership. There is one function for each origin of a cluster: a single node, a list of initial
 * members, a restore and a recovery.
 *
 * Initial members must agree on the cluster ID before they can communicate. So three servers that are started
 * with the same member list each hash that list, and get the same ID.
 */
import { createHash } from 'node:crypto';
import { KvError } from '../../foundation/errors.ts';
import type { Random } from '../../foundation/ports.ts';
import type { Configuration, Member } from '../../raft/types.ts';
import type { Identity } from './identity.ts';

/** Creates the identity for a single-node cluster with a random cluster ID. */
export function singleNodeIdentity(
  random: Random,
  addresses: Omit<Member, 'id'>,
  tree: Identity['tree'],
): Identity {
  const member = { id: 1, ...addresses };
  return {
    clusterId: clusterIdFrom(random.bytes(8)),
    nodeId: 1,
    tree,
    configuration: bootstrapConfiguration([member]),
    promote: false,
  };
}

/**
 * Creates the identity of one of a new cluster's initial members. If there are several, each derives the same
 * cluster ID by hashing the member list.
 *
 * A sole initial member picks a random cluster ID instead. If it later loses its disk and bootstraps again,
 * it gets another ID. Members that had joined it then do not mistake the empty store for their cluster.
 */
export function initialMemberIdentity(
  random: Random,
  nodeId: number,
  members: readonly Member[],
  tree: Identity['tree'],
): Identity {
  const sorted = members.toSorted((a, b) => a.id - b.id);
  const list = JSON.stringify(sorted.map((m) => [m.id, m.peerAddress]));
  const seed = sorted.length === 1 ? random.bytes(8) : createHash('sha256').update(list).digest();
  return founderIdentity(nodeId, sorted, tree, seed);
}

function founderIdentity(
  nodeId: number,
  sorted: Member[],
  tree: Identity['tree'],
  seed: Uint8Array,
): Identity {
  const configuration = bootstrapConfiguration(sorted);
  return { clusterId: clusterIdFrom(seed), nodeId, tree, configuration, promote: false };
}

/**
 * Creates the identity of an initial member of a cluster restored from a snapshot.
 * @param seed The bytes from which the cluster ID is derived: at least 8, and equal on all initial members.
 */
export function restoredIdentity(
  nodeId: number,
  members: readonly Member[],
  tree: Identity['tree'],
  seed: Uint8Array,
): Identity {
  const sorted = members.toSorted((a, b) => a.id - b.id);
  if (!sorted.some(({ id }) => id === nodeId))
    throw new KvError('INVALID_ARGUMENT', `node ${nodeId} is not in the list of initial members`);
  return founderIdentity(nodeId, sorted, tree, seed);
}

/**
 * Creates the identity for a surviving member that continues as a new single-node cluster.
 * @param lastId the old cluster's highest member ID, so that the IDs of lost members are not reused
 */
export function recoveredIdentity(random: Random, member: Member, lastId: number): Identity {
  return {
    clusterId: clusterIdFrom(random.bytes(8)),
    nodeId: member.id,
    tree: 'tables',
    configuration: { ...bootstrapConfiguration([member]), lastId },
    promote: false,
  };
}

function bootstrapConfiguration(members: readonly Member[]): Configuration {
  return {
    voters: members.map((member) => member.id),
    votersOutgoing: [],
    learners: [],
    members,
    lastId: Math.max(...members.map((member) => member.id)),
  };
}

/** Derives a non-zero 63-bit cluster ID from the first 8 bytes. */
function clusterIdFrom(bytes: Uint8Array): string {
  const view = new DataView(bytes.buffer, bytes.byteOffset, 8);
  return String((view.getBigUint64(0) >> 1n) | 1n);
}

/**
 * Cluster configurations: membership, quorum calculation, and the encoding of configuration entries.
 *
 * Invariants of a valid configuration:
 * - Every list is strictly ascending.
 * - A learner is in neither voter list.
 * - `members` describes exactly the ids in the voter and learner lists.
 * - No two members share a peer address.
 * - `lastId` is at least the largest id.
 * - `voters` is empty only if there are no members, as on a node that is waiting to be added.
 *
 * An ENTRY_CONFIGURATION is canonical UTF-8 JSON, with no spaces and keys in exactly this order:
 *
 *     {"voters":[ID,...],"votersOutgoing":[ID,...],"learners":[ID,...],
 *      "members":[{"id":ID,"peerAddress":"HOST:PORT","clientAddress":"HOST:PORT"},...],"lastId":ID}
 *
 * Equal configurations therefore have equal bytes. A valid but non-canonical encoding is rejected.
 */
import { KvError } from '../foundation/errors.ts';
import type { Configuration, Member, NodeId } from './types.ts';

/** The maximum size of an encoded configuration. */
const MAX_CONFIGURATION_BYTES = 1024 * 1024;
const MAX_ADDRESS_LENGTH = 512;

export const EMPTY_CONFIGURATION: Configuration = Object.freeze({
  voters: [],
  votersOutgoing: [],
  learners: [],
  members: [],
  lastId: 0,
});

export function isJoint(configuration: Configuration): boolean {
  return configuration.votersOutgoing.length > 0;
}

/** Returns true if the node is a voter, including an outgoing voter of a joint configuration. */
export function isVoter(configuration: Configuration, id: NodeId): boolean {
  return configuration.voters.includes(id) || configuration.votersOutgoing.includes(id);
}

/**
 * Returns true for a learner, and for a node that joined after this configuration. A new node holds such an
 * older configuration while it catches up, whether from the log or from a snapshot.
 */
export function isLearnerOrJoining(configuration: Configuration, id: NodeId): boolean {
  return configuration.learners.includes(id) || id > configuration.lastId;
}

/** True for voters and learners. */
export function isMember(configuration: Configuration, id: NodeId): boolean {
  return isVoter(configuration, id) || configuration.learners.includes(id);
}

/** True if there is no member besides `id`. */
export function hasNoPeers(configuration: Configuration, id: NodeId): boolean {
  return configuration.members.every((member) => member.id === id);
}

/** True when `id` alone is a quorum. */
export function isSoleVoter(configuration: Configuration, id: NodeId): boolean {
  return (
    configuration.votersOutgoing.length === 0 &&
    configuration.voters.length === 1 &&
    configuration.voters[0] === id
  );
}

/**
 * Returns the largest value that a majority of `ids` has reached, or 0 if `ids` is empty. For match indexes
 * this is the commit index; for read rounds, the confirmed round. Overwrites `scratch`.
 */
function majorityValue(ids: readonly NodeId[], reached: (id: NodeId) => number, scratch: number[]): number {
  const count = ids.length;
  for (let i = 0; i < count; i++) {
    const value = reached(ids[i]!);
    let at = i;
    while (at > 0 && scratch[at - 1]! < value) {
      scratch[at] = scratch[at - 1]!;
      at--;
    }
    scratch[at] = value;
  }
  return count === 0 ? 0 : scratch[count >> 1]!;
}

/**
 * The largest value reached by a quorum; in a joint configuration a majority of each list is needed (Raft
 * paper, section 6).
 */
export function quorumValue(
  configuration: Configuration,
  reached: (id: NodeId) => number,
  scratch: number[],
): number {
  const value = majorityValue(configuration.voters, reached, scratch);
  if (configuration.votersOutgoing.length === 0) return value;
  return Math.min(value, majorityValue(configuration.votersOutgoing, reached, scratch));
}

type ElectionResult = 'won' | 'lost' | 'pending';

/**
 * Tallies the votes. An election is won with a majority of each voter list, and lost once a majority of
 * either list is impossible.
 */
export function electionResult(
  configuration: Configuration,
  votes: ReadonlyMap<NodeId, boolean>,
): ElectionResult {
  const result = majorityResult(configuration.voters, votes);
  if (configuration.votersOutgoing.length === 0 || result === 'lost') return result;
  const outgoing = majorityResult(configuration.votersOutgoing, votes);
  return outgoing === 'won' ? result : outgoing;
}

function majorityResult(ids: readonly NodeId[], votes: ReadonlyMap<NodeId, boolean>): ElectionResult {
  if (ids.length === 0) return 'lost';
  let granted = 0;
  let refused = 0;
  for (const id of ids) {
    const vote = votes.get(id);
    if (vote === true) granted++;
    else if (vote === false) refused++;
  }
  const majority = (ids.length >> 1) + 1;
  if (granted >= majority) return 'won';
  return refused > ids.length - majority ? 'lost' : 'pending';
}

/**
 * Returns the canonical encoding of a configuration.
 * @throws KvError INVALID_ARGUMENT if it violates an invariant listed at the top of this file
 */
export function encodeConfiguration(configuration: Configuration): Uint8Array {
  const problem = configurationProblem(configuration);
  if (problem !== undefined)
    throw new KvError('INVALID_ARGUMENT', `invalid cluster configuration: ${problem}`);
  return new TextEncoder().encode(canonicalText(configuration));
}

/**
 * Decodes and validates a configuration read from disk or received from a peer.
 * @throws KvError CORRUPT, with a description of the problem
 */
export function decodeConfiguration(bytes: Uint8Array): Configuration {
  if (bytes.length > MAX_CONFIGURATION_BYTES) {
    throw corruptConfigurationError(
      `size of ${bytes.length} bytes exceeds the limit of ${MAX_CONFIGURATION_BYTES}`,
    );
  }
  let text: string;
  let value: unknown;
  try {
    text = new TextDecoder('utf-8', { fatal: true, ignoreBOM: true }).decode(bytes);
    value = JSON.parse(text);
  } catch (cause) {
    throw corruptConfigurationError('not valid UTF-8 JSON', cause);
  }
  const configuration = readConfiguration(value);
  const problem = configurationProblem(configuration);
  if (problem !== undefined) throw corruptConfigurationError(problem);
  if (canonicalText(configuration) !== text) throw corruptConfigurationError('not in canonical form');
  return configuration;
}

function corruptConfigurationError(problem: string, cause?: unknown): KvError {
  return new KvError('CORRUPT', `invalid cluster configuration: ${problem}`, { cause });
}

function canonicalText(configuration: Configuration): string {
  return JSON.stringify({
    voters: configuration.voters,
    votersOutgoing: configuration.votersOutgoing,
    learners: configuration.learners,
    members: configuration.members.map(({ id, peerAddress, clientAddress }) => ({
      id,
      peerAddress,
      clientAddress,
    })),
    lastId: configuration.lastId,
  });
}

function readConfiguration(value: unknown): Configuration {
  const fields = fieldsOf(value, 'configuration');
  const members = fields.get('members');
  if (!Array.isArray(members)) throw corruptConfigurationError('members is not a list');
  return {
    voters: readIds(fields, 'voters'),
    votersOutgoing: readIds(fields, 'votersOutgoing'),
    learners: readIds(fields, 'learners'),
    members: members.map((member: unknown): Member => {
      const parts = fieldsOf(member, 'member');
      return {
        id: readNumber(parts, 'id'),
        peerAddress: readString(parts, 'peerAddress'),
        clientAddress: readString(parts, 'clientAddress'),
      };
    }),
    lastId: readNumber(fields, 'lastId'),
  };
}

function fieldsOf(value: unknown, name: string): Map<string, unknown> {
  if (typeof value !== 'object' || value === null)
    throw corruptConfigurationError(`${name} is not an object`);
  return new Map<string, unknown>(Object.entries(value));
}

function readNumber(fields: Map<string, unknown>, name: string): number {
  const value = fields.get(name);
  if (typeof value !== 'number' || !Number.isSafeInteger(value))
    throw corruptConfigurationError(`${name} is not an integer`);
  return value;
}

function readString(fields: Map<string, unknown>, name: string): string {
  const value = fields.get(name);
  if (typeof value !== 'string') throw corruptConfigurationError(`${name} is not a string`);
  return value;
}

function readIds(fields: Map<string, unknown>, name: string): NodeId[] {
  const value = fields.get(name);
  if (!Array.isArray(value)) throw corruptConfigurationError(`${name} is not a list`);
  return value.map((id: unknown): NodeId => {
    if (typeof id !== 'number')
      throw corruptConfigurationError(`${name} contains a value that is not a node id`);
    return id;
  });
}

/** Describes the first invariant that a configuration violates, or returns undefined if it is valid. */
export function configurationProblem(configuration: Configuration): string | undefined {
  const { voters, votersOutgoing, learners, members, lastId } = configuration;
  for (const ids of [voters, votersOutgoing, learners, members.map((member) => member.id)]) {
    if (!isAscending(ids)) return 'ids must be integers from 1, strictly ascending';
  }
  if (voters.length === 0 && members.length > 0) return 'no voters';
  const listedIds = new Set([...voters, ...votersOutgoing, ...learners]);
  if (learners.some((id) => voters.includes(id) || votersOutgoing.includes(id)))
    return 'a node is both a learner and a voter';
  if (listedIds.size !== members.length || members.some((member) => !listedIds.has(member.id))) {
    return 'members does not match the ids of the voters and learners';
  }
  if (!Number.isSafeInteger(lastId) || lastId < (members.at(-1)?.id ?? 0))
    return 'lastId is less than the highest member id';
  for (const { peerAddress, clientAddress } of members) {
    if (peerAddress.length === 0 || Math.max(peerAddress.length, clientAddress.length) > MAX_ADDRESS_LENGTH) {
      return `an address must have 1 to ${MAX_ADDRESS_LENGTH} characters`;
    }
  }
  if (new Set(members.map((member) => member.peerAddress)).size !== members.length) {
    return 'two members share a peer address';
  }
  return undefined;
}

function isAscending(ids: readonly NodeId[]): boolean {
  return ids.every((id, i) => Number.isSafeInteger(id) && id >= 1 && (i === 0 || id > ids[i - 1]!));
}

/**
 * Returns true if the node was a member and is one no longer. IDs are sequential and never reused. A joining
 * node replays old configurations, so IDs above `lastId` count as not added yet, not as removed.
 */
export function wasRemoved(
  { members, lastId }: Pick<Configuration, 'members' | 'lastId'>,
  id: NodeId,
): boolean {
  return id <= lastId && !members.some((member) => member.id === id);
}

export function removedMembers(before: Configuration, after: Configuration): Configuration['members'] {
  return before.members.filter(({ id }) => wasRemoved(after, id));
}

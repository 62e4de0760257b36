/**
 * Selects the earlier values of a repeated `--endpoints` that belong to the cluster of the last one. A script
 * may name each member with a flag of its own, and needs them all to fail over. But the last flag may also
 * override an alias that names another cluster.
 *
 * Invariants:
 * - If a node of the last flag answers, an earlier node counts only if it has the same cluster and history.
 * - Otherwise it counts only if its cluster lists an address of the last flag, and the address at which
 *   it answers. The second shows that the list's addresses mean the same here, which a tunnel's may not.
 * - A node gets only the handshake and the question for its members, and no password or token.
 */
import { lookup } from 'node:dns/promises';
import { setTimeout as delay } from 'node:timers/promises';
import { type ClusterClaim, majorityClaim } from '../client/cluster/known_cluster.ts';
import { openConnection, type TcpConnection } from '../client/cluster/tcp_connection.ts';
import { formatAddress, isSameAddress, parseAddress, parseEndpoints } from '../foundation/address.ts';
import { hasCode, KvError } from '../foundation/errors.ts';
import { realPorts } from '../foundation/real_ports.ts';
import { within } from '../foundation/sleep.ts';
import { memberHintsOf } from '../service/member_hints.ts';
import { readMembers } from '../wire/client/client_admin_codec.ts';
import { OPCODE } from '../wire/client/client_frames.ts';
import type { Route } from './data_directory.ts';

/** How long a node may be silent before it counts as down, if another one answers. */
const ANSWER_MS = 1_000;
/** How long a node waits for its leader's list, before it names the members that it knows itself. */
const LEADER_WAIT_MS = 100;
const RETRY_MS = 100;

interface Answer {
  readonly address: string;
  /** Undefined if something answers that is no usable node. */
  readonly claim: ClusterClaim | undefined;
  readonly members: readonly string[];
}

export interface Selection {
  readonly endpoints: readonly string[];
  /** Whether the last flag has overridden a node that answers, or all earlier addresses. */
  readonly isOverride: boolean;
}

/** @param earlierList Addresses, separated by commas. */
export async function withEarlierEndpoints(
  route: Route,
  earlierList: string,
  timeoutMs: number,
): Promise<Selection> {
  const last = route.endpoints;
  const addresses = [...new Set([...last, ...earlierList.split(',').flatMap(addressIn)])];
  let answers: Answer[] = [];
  // All nodes may still be starting.
  for (const endMs = performance.now() + timeoutMs; ; await delay(RETRY_MS)) {
    const waitMs = Math.min(ANSWER_MS, timeoutMs);
    answers = (await Promise.all(addresses.map((address) => ask(route, address, waitMs)))).flat();
    if (answers.length > 0 || performance.now() + RETRY_MS >= endMs) break;
  }
  const ofLast = answers.filter(({ address }) => last.includes(address));
  const ofEarlier = answers.filter((answer) => !ofLast.includes(answer));
  const deciding = ofLast.length > 0 ? ofLast : await listingOneOf(last, ofEarlier);
  const claims = deciding.flatMap(({ claim }) => claim ?? []);
  const meant = majorityClaim(claims, claims.length);
  const same = ofEarlier.filter(({ claim }) => meant && claim && majorityClaim([meant, claim], 2));
  return {
    endpoints: [...last, ...same.map(({ address }) => address)],
    isOverride: same.length < ofEarlier.length || (same.length === 0 && addresses.length > last.length),
  };
}

function addressIn(text: string): readonly string[] {
  try {
    return parseEndpoints([text.trim()]).addresses;
  } catch (error) {
    // An overridden value may be anything, such as an unset variable of an alias.
    if (hasCode(error, 'INVALID_ARGUMENT')) return [];
    throw error;
  }
}

/** Returns no answer if the node is down. */
async function ask({ dial }: Route, address: string, timeoutMs: number): Promise<Answer[]> {
  const ignore = (): void => undefined;
  const options = { ports: realPorts(), dial, timeoutMs, name: 'kvorum-cli' };
  let connection: TcpConnection;
  try {
    connection = await openConnection(address, {
      ...options,
      closed: ignore,
      leader: ignore,
      progressed: ignore,
    });
  } catch (error) {
    if (!(error instanceof KvError)) throw error;
    return ['UNAVAILABLE', 'TIMEOUT'].includes(error.code)
      ? []
      : [{ address, claim: undefined, members: [] }];
  }
  try {
    const members = connection.usable ? await withinLimit(membersOf(connection)) : [];
    return [{ address, claim: connection.welcome, members }];
  } finally {
    connection.close();
  }
}

async function membersOf(connection: TcpConnection): Promise<string[]> {
  const members = await new Promise<readonly { readonly clientAddress: string }[]>((resolve) => {
    connection.send({
      opcode: OPCODE.MEMBERS,
      changes: false,
      attemptDeadlineMs: Number.POSITIVE_INFINITY,
      write: (writer) => writer.varint(LEADER_WAIT_MS),
      answered: (reader) => resolve(readMembers(reader).members),
      failed: ({ details }) => resolve(memberHintsOf(details)),
    });
  });
  return members.flatMap(({ clientAddress }) => addressIn(clientAddress));
}

/** Returns the answers that list both their own address and one of `last`, as different members. */
async function listingOneOf(last: readonly string[], answers: readonly Answer[]): Promise<Answer[]> {
  const names = new Set([...last, ...answers.flatMap(({ address, members }) => [address, ...members])]);
  const spellings = new Map(
    await Promise.all(
      [...names].map(async (name) => [name, [name, ...(await withinLimit(resolved(name)))]] as const),
    ),
  );
  const isSame = (a: string, b: string): boolean =>
    spellings.get(a)!.some((one) => spellings.get(b)!.some((other) => isSameAddress(one, other)));
  return answers.filter(({ address, members }) => {
    const others = members.filter((member) => !isSame(member, address));
    return others.length < members.length && others.some((member) => last.some((one) => isSame(member, one)));
  });
}

function resolved(address: string): Promise<string[]> {
  const { host, port } = parseAddress(address);
  return lookup(host, { all: true }).then(
    (found) => found.map((one) => formatAddress(one.address, port)),
    // The name of a machine that is down may be gone too. It still equals itself.
    () => [],
  );
}

/** Returns an empty list if `list` takes too long. */
function withinLimit(list: Promise<string[]>): Promise<string[]> {
  return within(realPorts(), ANSWER_MS, 'no answer', list).catch((error: unknown) => {
    if (hasCode(error, 'TIMEOUT')) return [];
    throw error;
  });
}

/**
 * Handles the client protocol's unary requests for every door that uses the protocol. Also holds the shared
 * key validation.
 */
import { isWildcard, resolveWildcard } from '../../foundation/address.ts';
import { KvError } from '../../foundation/errors.ts';
import type { MaybePromise } from '../../foundation/record.ts';
import type { CommandResult } from '../../kv/model/command.ts';
import { SPACE_USER } from '../../kv/model/keyspace.ts';
import type { Caller } from '../../service/caller.ts';
import type { Identity } from '../../service/identity.ts';
import type { RequestContext } from '../../service/request_context.ts';
import type { CallOptions, LoginResult, ResponseMemory, Service } from '../../service/service.ts';
import type { ByteReader, ByteWriter } from '../../wire/bytes/varint.ts';
import {
  writeMembers,
  writeStatus,
  writeStatuses,
  writeUpgradeStatus,
} from '../../wire/client/client_admin_codec.ts';
import {
  readAuthRequest,
  readCredentials,
  writeAuthStatus,
  writeNames,
  writeRole,
  writeUser,
} from '../../wire/client/client_auth_codec.ts';
import {
  MAX_TIMEOUT_MS,
  readGet,
  readRange,
  writeGetResponse,
  writeRangeResponse,
} from '../../wire/client/client_codec.ts';
import { OPCODE } from '../../wire/client/client_frames.ts';
import {
  writeKeepAliveResponse,
  writeLeases,
  writeTimeToLive,
} from '../../wire/client/client_lease_codec.ts';
import {
  readCompact,
  readHashRequest,
  readQuotaRequest,
  writeAlarmsResponse,
  writeClusterHash,
  writeKeyHash,
  writeQuotasResponse,
} from '../../wire/client/client_maintenance_codec.ts';
import { writeLineage } from '../../wire/client/lineage_codec.ts';
import { readLogPageRequest, writeLogPage } from '../../wire/client/log_page_codec.ts';
import { readLease } from '../../wire/commands/lease_codec.ts';
import { readAlarm } from '../../wire/commands/maintenance_codec.ts';
import { encodeResult } from '../../wire/commands/result_codec.ts';
import type { GetResponse, NodeStatus } from '../../wire/messages/messages.ts';

/** Size allowance for a range response's fields other than its records. */
const RESPONSE_OVERHEAD_BYTES = 64;

/** The identity and origin of a call. */
interface CallSource {
  readonly identity: Identity | undefined;
  readonly caller: Caller | undefined;
  /** The id and trace context of the request being parsed. */
  readonly request?: RequestContext | undefined;
}

/**
 * Builds call options from a request's timeout. 0 selects the node's default, and other values are capped at
 * MAX_TIMEOUT_MS.
 */
export function callOptionsOf(
  timeoutMs: number,
  { identity, caller, request }: CallSource,
  room?: ResponseMemory,
): CallOptions {
  if (timeoutMs !== 0)
    return { timeoutMs: Math.min(timeoutMs, MAX_TIMEOUT_MS), identity, caller, room, request };
  return { identity, caller, room, request };
}

/**
 * Rejects keys outside the user key space.
 * @throws KvError INVALID_ARGUMENT
 */
export function checkUserKey(key: Uint8Array): void {
  if (key[0] !== SPACE_USER) throw new KvError('INVALID_ARGUMENT', 'the key is not in the user key space');
}

/** The end of a range may also be the first key after the user space. @throws KvError INVALID_ARGUMENT */
export function checkUserEnd(end: Uint8Array | undefined): void {
  if (end === undefined || (end.length === 1 && end[0] === SPACE_USER + 1)) return;
  checkUserKey(end);
}

/** The client of a request, and the limits on its responses. */
interface ClientContext extends AuthenticatedConnection {
  readonly caller: Caller | undefined;
  /** The largest response frame that the client accepts. */
  readonly maxFrameBytes: number;
  readonly answers: ResponseMemory;
}

/**
 * Handles a GET request.
 * @throws KvError
 */
export function handleGet(
  service: Service,
  reader: ByteReader,
  client: ClientContext,
): MaybePromise<GetResponse> {
  const timeoutMs = reader.varint();
  const request = readGet(reader);
  checkUserKey(request.key);
  return service.get(request, callOptionsOf(timeoutMs, client, client.answers));
}

/**
 * Handles a WRITE request.
 * @throws KvError
 */
export function handleWrite(
  service: Service,
  reader: ByteReader,
  source: CallSource,
): Promise<CommandResult> {
  const timeoutMs = reader.varint();
  return service.write(reader.rest(), callOptionsOf(timeoutMs, source));
}

/**
 * Handles any unary request and returns a function that writes the response. The caller must call it in the
 * same event loop turn.
 */
export async function handleRequest(
  service: Service,
  opcode: number,
  reader: ByteReader,
  client: ClientContext,
): Promise<(out: ByteWriter) => void> {
  if (opcode === OPCODE.GET) {
    const found = await handleGet(service, reader, client);
    return (out) => writeGetResponse(out, found);
  }
  if (opcode === OPCODE.WRITE) {
    const result = await handleWrite(service, reader, client);
    return (out) => encodeResult(result, out);
  }
  return handleAdmin(service, opcode, reader, client);
}

/**
 * Handles a unary request other than GET and WRITE. Returns a function that writes the response payload.
 * @param reachedAt the local address that the client connected to, if known
 * @throws KvError UNSUPPORTED for an unknown opcode, PROTOCOL for a malformed payload
 */
export async function handleAdmin(
  service: Service,
  opcode: number,
  reader: ByteReader,
  connection: ClientContext,
  reachedAt?: string,
): Promise<(out: ByteWriter) => void> {
  const memberCall = (isLastField: boolean): CallOptions => ({
    ...callOptions(reader, isLastField, connection),
    reachedAt,
  });
  if (isAuthOpcode(opcode))
    return handleAuth(service, opcode, reader, connection, callOptions(reader, false, connection));
  if (isLeaseOpcode(opcode))
    return handleLease(service, opcode, reader, callOptions(reader, false, connection));
  switch (opcode) {
    case OPCODE.RANGE: {
      const options = callOptions(reader, false, connection, connection.answers);
      const request = readRange(reader);
      checkUserKey(request.key);
      checkUserEnd(request.end);
      // Do not read more than fits in the client's largest frame.
      const frameLimit = Math.max(1, connection.maxFrameBytes - RESPONSE_OVERHEAD_BYTES);
      const maxBytes = request.maxBytes === 0 ? frameLimit : Math.min(request.maxBytes, frameLimit);
      const response = await service.range({ ...request, maxBytes }, options);
      return (out) => writeRangeResponse(out, response);
    }
    case OPCODE.ARCHIVE_LOG: {
      const options = callOptions(reader, false, connection);
      const request = readLogPageRequest(reader);
      reader.expectEnd();
      // `maxBytes` does not count the entries' metadata.
      const maxBytes = Math.min(request.maxBytes, Math.floor(connection.maxFrameBytes / 4));
      const page = await service.archiveLog({ ...request, maxBytes }, options);
      return (out) => writeLogPage(out, page);
    }
    case OPCODE.STATUS: {
      callOptions(reader, true, connection);
      const status = withEndpoints(service.status(), service, reachedAt);
      return (out) => writeStatus(out, status);
    }
    case OPCODE.CLUSTER_STATUS: {
      const statuses = await service.clusterStatus(callOptions(reader, true, connection));
      const reachable = statuses.map((status) => withEndpoints(status, service, reachedAt));
      return (out) => writeStatuses(out, reachable);
    }
    case OPCODE.MEMBERS: {
      const members = await service.members(memberCall(true));
      return (out) => {
        writeMembers(out, members);
        writeLineage(out, service.lineage());
      };
    }
    case OPCODE.MEMBER_ADD: {
      const options = memberCall(false);
      const peerAddress = reader.string();
      const clientAddress = reader.string();
      reader.expectEnd();
      const added = await service.memberAdd({ peerAddress, clientAddress }, options);
      return (out) => {
        out.varint(added.id);
        writeMembers(out, { clusterId: added.clusterId, leader: 0, members: added.members });
      };
    }
    case OPCODE.MEMBER_PROMOTE:
    case OPCODE.MEMBER_REMOVE: {
      const options = memberCall(false);
      const id = reader.varint();
      reader.expectEnd();
      const members = await (opcode === OPCODE.MEMBER_PROMOTE
        ? service.memberPromote(id, options)
        : service.memberRemove(id, options));
      return (out) => writeMembers(out, members);
    }
    case OPCODE.MEMBER_UPDATE: {
      const options = memberCall(false);
      const id = reader.varint();
      const [peerAddress, clientAddress] = [reader.string(), reader.string()];
      reader.expectEnd();
      const addresses = {
        peerAddress: peerAddress === '' ? undefined : peerAddress,
        clientAddress: clientAddress === '' ? undefined : clientAddress,
      };
      const members = await service.memberUpdate(id, addresses, options);
      return (out) => writeMembers(out, members);
    }
    case OPCODE.MOVE_LEADER: {
      const options = callOptions(reader, false, connection);
      const to = reader.varint();
      reader.expectEnd();
      const leader = await service.moveLeader(to, options);
      return (out) => out.varint(leader);
    }
    case OPCODE.UPGRADE: {
      const options = callOptions(reader, false, connection);
      const finishes = reader.bool();
      reader.expectEnd();
      const status = await (finishes ? service.upgrade.finish(options) : service.upgrade.status(options));
      return (out) => writeUpgradeStatus(out, status);
    }
    default: {
      const isMaintenance = opcode >= OPCODE.COMPACT && opcode <= OPCODE.QUOTA;
      const response = isMaintenance
        ? await handleMaintenance(service, opcode, reader, callOptions(reader, false, connection))
        : undefined;
      if (response !== undefined) return response;
      throw new KvError('UNSUPPORTED', `unknown opcode 0x${opcode.toString(16).padStart(2, '0')}`);
    }
  }
}

/**
 * Replaces wildcard endpoints in a status with the member's recorded address, or else with the address that
 * the client connected to.
 */
function withEndpoints(status: NodeStatus, service: Service, reachedAt: string | undefined): NodeStatus {
  if (!status.endpoints.some(isWildcard)) return status;
  const recorded = service.knownMembers().find(({ id }) => id === status.id)?.clientAddress ?? '';
  const hasAddress = recorded !== '' && !isWildcard(recorded);
  const endpoints = status.endpoints.map((endpoint) => {
    if (!isWildcard(endpoint)) return endpoint;
    return hasAddress ? recorded : resolveWildcard(endpoint, reachedAt);
  });
  return { ...status, endpoints };
}

function callOptions(
  reader: ByteReader,
  isLastField: boolean,
  source: CallSource,
  room?: ResponseMemory,
): CallOptions {
  const timeoutMs = reader.varint();
  if (isLastField) reader.expectEnd();
  return callOptionsOf(timeoutMs, source, room);
}

const isAuthOpcode = (opcode: number): boolean => opcode >= OPCODE.AUTHENTICATE && opcode <= OPCODE.ROLE_LIST;

/** The connection state that AUTHENTICATE updates. */
interface AuthenticatedConnection {
  identity: Identity | undefined;
}

/**
 * Handles an auth request and returns a function that writes the response payload. AUTHENTICATE sets the
 * connection's identity, and renews the token if a valid one is sent.
 * @throws KvError PROTOCOL for a malformed payload, or any service error
 */
async function handleAuth(
  service: Service,
  opcode: number,
  reader: ByteReader,
  connection: AuthenticatedConnection,
  options: CallOptions,
): Promise<(out: ByteWriter) => void> {
  const { auth } = service;
  switch (opcode) {
    case OPCODE.AUTHENTICATE: {
      const { token, identity } = await authenticate(service, reader, options);
      connection.identity = identity;
      return (out) => out.string(token).varint(identity.expiresAtMs);
    }
    case OPCODE.AUTH_CHANGE: {
      const request = readAuthRequest(reader);
      reader.expectEnd();
      await auth.change(request, options);
      return () => undefined;
    }
    case OPCODE.AUTH_STATUS: {
      reader.expectEnd();
      const status = await auth.status(options);
      return (out) => writeAuthStatus(out, status);
    }
    case OPCODE.USER_GET: {
      const user = await auth.user(readName(reader), options);
      return (out) => writeUser(out, user);
    }
    case OPCODE.ROLE_GET: {
      const role = await auth.role(readName(reader), options);
      return (out) => writeRole(out, role);
    }
    default: {
      reader.expectEnd();
      const names = await (opcode === OPCODE.USER_LIST ? auth.users(options) : auth.roles(options));
      return (out) => writeNames(out, names);
    }
  }
}

async function authenticate(
  { auth }: Service,
  reader: ByteReader,
  options: CallOptions,
): Promise<LoginResult> {
  const credentials = readCredentials(reader);
  reader.expectEnd();
  return 'token' in credentials
    ? auth.renew(credentials.token, options)
    : auth.authenticate(credentials.user, credentials.password, options);
}

function readName(reader: ByteReader): string {
  const name = reader.string();
  reader.expectEnd();
  return name;
}

const isLeaseOpcode = (opcode: number): boolean =>
  opcode >= OPCODE.LEASE_KEEP_ALIVE && opcode <= OPCODE.LEASES;

/**
 * Like `handleAdmin`, with `reader` positioned after the timeout field.
 * @throws KvError PROTOCOL for a malformed payload
 */
async function handleLease(
  { leases }: Service,
  opcode: number,
  reader: ByteReader,
  call: CallOptions,
): Promise<(out: ByteWriter) => void> {
  switch (opcode) {
    case OPCODE.LEASE_KEEP_ALIVE: {
      const lease = readLease(reader);
      reader.expectEnd();
      const renewed = await leases.keepAlive(lease, call);
      return (out) => writeKeepAliveResponse(out, renewed);
    }
    case OPCODE.LEASE_TIME_TO_LIVE: {
      const lease = readLease(reader);
      const withKeys = reader.bool();
      reader.expectEnd();
      const found = await leases.timeToLive(lease, withKeys, call);
      return (out) => writeTimeToLive(out, found);
    }
    default: {
      reader.expectEnd();
      const found = await leases.list(call);
      return (out) => writeLeases(out, found);
    }
  }
}

/**
 * Like `handleAdmin`, with `reader` positioned after the timeout field. Returns undefined for other opcodes.
 * @throws KvError PROTOCOL for a malformed payload
 */
async function handleMaintenance(
  service: Service,
  opcode: number,
  reader: ByteReader,
  call: CallOptions,
): Promise<((out: ByteWriter) => void) | undefined> {
  switch (opcode) {
    case OPCODE.COMPACT: {
      const request = readCompact(reader);
      reader.expectEnd();
      const revision = await service.compact(request, call);
      return (out) => out.varint(revision);
    }
    case OPCODE.HASH: {
      const request = readHashRequest(reader);
      reader.expectEnd();
      const hash = await service.hash(request, call);
      return (out) => writeKeyHash(out, hash);
    }
    case OPCODE.CLUSTER_HASH: {
      reader.expectEnd();
      const hashes = await service.clusterHash(call);
      return (out) => writeClusterHash(out, hashes);
    }
    case OPCODE.ALARMS: {
      reader.expectEnd();
      const alarms = await service.alarms(call);
      return (out) => writeAlarmsResponse(out, alarms);
    }
    case OPCODE.ALARM: {
      const action = reader.bool() ? 'clear' : 'raise';
      // An alarm raised by a client stays active until it is explicitly cleared.
      const alarm = { ...readAlarm(reader), byNode: false };
      reader.expectEnd();
      const alarms = await service.changeAlarm(action, alarm, call);
      return (out) => writeAlarmsResponse(out, alarms);
    }
    case OPCODE.QUOTAS: {
      reader.expectEnd();
      const quotas = await service.quotas.list(call);
      return (out) => writeQuotasResponse(out, quotas);
    }
    case OPCODE.QUOTA: {
      const { prefix, limits } = readQuotaRequest(reader);
      reader.expectEnd();
      const { quotas } = service;
      const revision = await (limits === undefined
        ? quotas.remove(prefix, call)
        : quotas.set(prefix, limits, call));
      return (out) => out.varint(revision);
    }
    default:
      return undefined;
  }
}

/**
 * The CLI's client for cluster status, membership and leadership. A change is retried only if it was
 * definitely rejected.
 */

import { KvError } from '../../foundation/errors.ts';
import type { Ports } from '../../foundation/ports.ts';
import { keyAfter } from '../../foundation/record.ts';
import type { Dial } from '../../foundation/streams/byte_stream.ts';
import { storedKey } from '../../kv/model/keyspace.ts';
import type { MemberAddresses } from '../../service/service.ts';
import type { ByteReader, ByteWriter } from '../../wire/bytes/varint.ts';
import {
  readMembers,
  readStatus,
  readStatuses,
  readUpgradeStatus,
} from '../../wire/client/client_admin_codec.ts';
import { OPCODE } from '../../wire/client/client_frames.ts';
import { readLineage } from '../../wire/client/lineage_codec.ts';
import { EMPTY_LINEAGE, type Lineage } from '../../wire/messages/lineage.ts';
import type { UpgradeStatus } from '../../wire/messages/maintenance_messages.ts';
import type {
  MemberAddRequest,
  MemberAddResponse,
  MembersResponse,
  NodeStatus,
} from '../../wire/messages/messages.ts';
import { MaintenanceAdmin } from '../maintenance_admin.ts';
import type { ChannelOptions } from '../types/channel.ts';
import type { StoreMaintenance } from '../types/maintenance_types.ts';
import { ClusterClient } from './cluster_client.ts';
import { ClusterMaintenance } from './cluster_maintenance.ts';
import { plainCall } from './plain_call.ts';
import { TcpChannel } from './tcp_channel.ts';

export interface AdminOptions {
  readonly endpoints: readonly string[];
  readonly ports: Ports;
  /** Opens a connection to a node. Defaults to TCP. */
  readonly dial?: Dial | undefined;
  readonly timeoutMs?: number | undefined;
  /** The user to authenticate as. Requires `password`. */
  readonly user?: string | undefined;
  readonly password?: string | (() => string) | undefined;
}

/**
 * Creates a client that connects on its first call.
 * @throws KvError INVALID_ARGUMENT for malformed endpoints
 */
export function connectAdmin(options: AdminOptions): AdminClient {
  return new AdminClient(new ClusterClient({ ...options, name: 'kvorum-admin' }));
}

export class AdminClient implements AsyncDisposable {
  /** Compaction, hashes, alarms, quotas. */
  readonly maintenance: StoreMaintenance;
  /** @deprecated Use `maintenance`. */
  readonly upkeep: StoreMaintenance;
  private readonly cluster: ClusterClient;

  constructor(cluster: ClusterClient) {
    this.cluster = cluster;
    this.maintenance = new MaintenanceAdmin(new ClusterMaintenance(cluster));
    this.upkeep = this.maintenance;
  }

  /** Returns the status of whichever node serves the call. */
  status(options: ChannelOptions = {}): Promise<NodeStatus> {
    return this.cluster.call(plainCall({ opcode: OPCODE.STATUS, read: readStatus }), options);
  }

  /** Returns the status of every reachable member. */
  clusterStatus(options: ChannelOptions = {}): Promise<NodeStatus[]> {
    return this.cluster.call(plainCall({ opcode: OPCODE.CLUSTER_STATUS, read: readStatuses }), options);
  }

  members(options: ChannelOptions = {}): Promise<MembersResponse> {
    return this.cluster.members(options);
  }

  /** Returns the identity of the cluster's history. Nodes before release 0.3.0 report no terms. */
  history(options: ChannelOptions = {}): Promise<{ clusterId: string; lineage: Lineage }> {
    const read = (reader: ByteReader): { clusterId: string; lineage: Lineage } => ({
      clusterId: readMembers(reader).clusterId,
      lineage: reader.remaining > 0 ? readLineage(reader) : EMPTY_LINEAGE,
    });
    return this.cluster.call(plainCall({ opcode: OPCODE.MEMBERS, read }), options);
  }

  /**
   * Returns the revision that a read at a time would show. Needs the right to read `key`.
   * @internal
   */
  async revisionAt(key: Uint8Array, atTimeMs: number): Promise<number> {
    const start = storedKey(key);
    const page = { start, end: keyAfter(start), reverse: false, keysOnly: true, limit: 1, maxBytes: 1 };
    const read = { level: 'linearizable', minRevision: 0, revision: 0, atTimeMs } as const;
    return (await new TcpChannel(this.cluster).scan({ ...page, ...read }, {})).revision;
  }

  /** Adds a node as a learner and returns its assigned id. */
  async memberAdd(request: MemberAddRequest, options: ChannelOptions = {}): Promise<MemberAddResponse> {
    const write = (writer: ByteWriter) => {
      writer.string(request.peerAddress).string(request.clientAddress);
    };
    const call = { opcode: OPCODE.MEMBER_ADD, changes: true, write, read: readAdded };
    const added = await this.cluster.call(plainCall(call), options);
    this.cluster.endpoints.updateMembers({ ...added, leader: 0 });
    return added;
  }

  /** Promotes a caught-up learner to voter. */
  memberPromote(id: number, options: ChannelOptions = {}): Promise<MembersResponse> {
    return this.changeMember(OPCODE.MEMBER_PROMOTE, id, options);
  }

  memberRemove(id: number, options: ChannelOptions = {}): Promise<MembersResponse> {
    return this.changeMember(OPCODE.MEMBER_REMOVE, id, options);
  }

  /** Changes a member's advertised addresses. An omitted address stays unchanged. */
  memberUpdate(
    id: number,
    { peerAddress = '', clientAddress = '' }: MemberAddresses,
    options: ChannelOptions = {},
  ): Promise<MembersResponse> {
    const addresses = (writer: ByteWriter): ByteWriter => writer.string(peerAddress).string(clientAddress);
    return this.changeMember(OPCODE.MEMBER_UPDATE, id, options, addresses);
  }

  private changeMember(
    opcode: number,
    id: number,
    options: ChannelOptions,
    writeMore?: (writer: ByteWriter) => void,
  ): Promise<MembersResponse> {
    const writeId = idField(id);
    const write = (writer: ByteWriter): void => {
      writeId(writer);
      writeMore?.(writer);
    };
    const call = { opcode, changes: true, write, read: readMembers };
    const changed = this.cluster.call(plainCall(call), options);
    return changed.then((members) => {
      // Update the endpoints, so that the next call goes to a current member.
      this.cluster.endpoints.updateMembers(members);
      return members;
    });
  }

  /**
   * Transfers leadership to member `to`, or lets the leader choose if `to` is 0. Returns the new leader's id.
   */
  moveLeader(to = 0, options: ChannelOptions = {}): Promise<number> {
    const read = (reader: ByteReader) => reader.varint();
    const call = { opcode: OPCODE.MOVE_LEADER, changes: true, write: idField(to), read };
    return this.cluster.call(plainCall(call), options);
  }

  /** Returns each member's release, and the conditions that still block new features. */
  upgradeStatus(options: ChannelOptions = {}): Promise<UpgradeStatus> {
    const write = (writer: ByteWriter) => writer.bool(false);
    return this.cluster.call(plainCall({ opcode: OPCODE.UPGRADE, write, read: readUpgradeStatus }), options);
  }

  /** Enables the new release's features. The cluster then rejects members that run older releases. */
  finishUpgrade(options: ChannelOptions = {}): Promise<UpgradeStatus> {
    const write = (writer: ByteWriter) => writer.bool(true);
    const call = { opcode: OPCODE.UPGRADE, changes: true, write, read: readUpgradeStatus };
    return this.cluster.call(plainCall(call), options);
  }

  async close(): Promise<void> {
    this.cluster.close();
  }

  [Symbol.asyncDispose](): Promise<void> {
    return this.close();
  }
}

function idField(id: number): (writer: ByteWriter) => void {
  if (!Number.isSafeInteger(id) || id < 0) {
    throw new KvError('INVALID_ARGUMENT', `the member id is ${id}, allowed: whole numbers from 0`);
  }
  return (writer) => writer.varint(id);
}

function readAdded(reader: ByteReader): MemberAddResponse {
  const id = reader.varint();
  const { clusterId, members } = readMembers(reader);
  return { id, clusterId, members };
}

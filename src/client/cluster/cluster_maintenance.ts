/** Sends maintenance requests to a cluster. A change is retried only if it was definitely rejected. */
import type { Alarm, AlarmCommand } from '../../kv/model/command.ts';
import type { ByteReader, ByteWriter } from '../../wire/bytes/varint.ts';
import { OPCODE } from '../../wire/client/client_frames.ts';
import {
  readAlarmsResponse,
  readClusterHash,
  readKeyHash,
  readQuotasResponse,
  writeCompact,
  writeHashRequest,
  writeQuotaRequest,
} from '../../wire/client/client_maintenance_codec.ts';
import { writeAlarm } from '../../wire/commands/maintenance_codec.ts';
import type {
  AlarmsResponse,
  ClusterHash,
  CompactRequest,
  HashRequest,
  KeyHash,
  QuotaRequest,
  QuotasResponse,
} from '../../wire/messages/maintenance_messages.ts';
import type { ChannelOptions, MaintenanceCalls } from '../types/channel.ts';
import type { ClusterClient } from './cluster_client.ts';
import { type PlainCall, plainCall } from './plain_call.ts';

/** Hashing and flushing take time proportional to the store's size. */
const LONG_TIMEOUT_MS = 120_000;

export class ClusterMaintenance implements MaintenanceCalls {
  readonly #cluster: ClusterClient;

  constructor(cluster: ClusterClient) {
    this.#cluster = cluster;
  }

  compact(request: CompactRequest, options: ChannelOptions): Promise<number> {
    const write = (writer: ByteWriter): void => writeCompact(writer, request);
    return this.#longCall({ opcode: OPCODE.COMPACT, changes: true, write, read: readNumber }, options);
  }
  hash(request: HashRequest, options: ChannelOptions): Promise<KeyHash> {
    const write = (writer: ByteWriter): void => writeHashRequest(writer, request);
    return this.#longCall({ opcode: OPCODE.HASH, write, read: readKeyHash }, options);
  }
  clusterHash(options: ChannelOptions): Promise<ClusterHash> {
    return this.#longCall({ opcode: OPCODE.CLUSTER_HASH, read: readClusterHash }, options);
  }
  alarms(options: ChannelOptions): Promise<AlarmsResponse> {
    return this.#cluster.call(plainCall({ opcode: OPCODE.ALARMS, read: readAlarmsResponse }), options);
  }
  changeAlarm(
    action: AlarmCommand['action'],
    alarm: Alarm,
    options: ChannelOptions,
  ): Promise<AlarmsResponse> {
    const write = (writer: ByteWriter): void => writeAlarm(writer.bool(action === 'clear'), alarm);
    const call = { opcode: OPCODE.ALARM, changes: true, write, read: readAlarmsResponse };
    return this.#cluster.call(plainCall(call), options);
  }
  quotas(options: ChannelOptions): Promise<QuotasResponse> {
    return this.#cluster.call(plainCall({ opcode: OPCODE.QUOTAS, read: readQuotasResponse }), options);
  }
  changeQuota(request: QuotaRequest, options: ChannelOptions): Promise<number> {
    const write = (writer: ByteWriter): void => writeQuotaRequest(writer, request);
    const call = { opcode: OPCODE.QUOTA, changes: true, write, read: readNumber };
    return this.#cluster.call(plainCall(call), options);
  }

  #longCall<T>(call: PlainCall<T>, options: ChannelOptions): Promise<T> {
    const withTimeout = { ...options, timeoutMs: options.timeoutMs ?? LONG_TIMEOUT_MS };
    return this.#cluster.call(plainCall({ ...call, attemptTimeoutMs: LONG_TIMEOUT_MS }), withTimeout);
  }
}

function readNumber(reader: ByteReader): number {
  return reader.varint();
}

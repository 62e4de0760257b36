/** Handles the TCP door's maintenance requests: compaction, hashes, alarms and quotas. */

import type { CallOptions, Service } from '../../service/service.ts';
import type { ByteReader, ByteWriter } from '../../wire/bytes/varint.ts';
import { OPCODE } from '../../wire/client/client_frames.ts';
import {
  readCompact,
  readHashRequest,
  readQuotaRequest,
  writeAlarmsResponse,
  writeClusterHash,
  writeKeyHash,
  writeQuotasResponse,
} from '../../wire/client/client_maintenance_codec.ts';
import { readAlarm } from '../../wire/commands/maintenance_codec.ts';

/**
 * Like `handleAdmin`, with `reader` positioned after the timeout field. Returns undefined for other opcodes.
 * @throws KvError PROTOCOL for a malformed payload
 */
export async function handleMaintenance(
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

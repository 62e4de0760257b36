/**
 * Encodes the replicated state that is not stored as key-value records: the cluster configuration, and the
 * state machine's tables, such as sessions, leases and users.
 *
 * Each flush stores this state as of its applied index, and each snapshot begins with it. After a restart,
 * the node decodes it and replays only the log entries after that index.
 *
 *     state := version:u8(1) configuration:byteString kvState:byteString
 */

import { KvError } from '../foundation/errors.ts';
import type { KvState } from '../kv/state_machine.ts';
import { decodeConfiguration, encodeConfiguration } from '../raft/configuration.ts';
import type { Configuration } from '../raft/types.ts';
import { ByteReader, ByteWriter } from '../wire/bytes/varint.ts';
import { decodeState, encodeState } from '../wire/state_codec.ts';

const VERSION = 1;

export interface NodeState {
  readonly configuration: Configuration;
  readonly kv: KvState;
}

export function encodeNodeState(state: NodeState): Uint8Array {
  return new ByteWriter(1024)
    .u8(VERSION)
    .byteString(encodeConfiguration(state.configuration))
    .byteString(encodeState(state.kv))
    .finish();
}

/** @throws KvError UNSUPPORTED_VERSION or PROTOCOL */
export function decodeNodeState(bytes: Uint8Array): NodeState {
  const reader = new ByteReader(bytes);
  const version = reader.u8();
  if (version !== VERSION) {
    throw new KvError(
      'UNSUPPORTED_VERSION',
      `node state has unsupported format version ${version}, expected ${VERSION}`,
    );
  }
  const configuration = decodeConfiguration(reader.byteString());
  const kv = decodeState(reader.byteString());
  reader.expectEnd();
  return { configuration, kv };
}

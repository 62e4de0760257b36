/**
 * The TCP door's handshake: validates the client's HELLO and responds with the node's identity and limits.
 */

import { KvError } from '../../foundation/errors.ts';
import type { DoorConfig, Limits } from '../../foundation/settings/config.ts';
import type { Service } from '../../service/service.ts';
import type { ByteReader, ByteWriter } from '../../wire/bytes/varint.ts';
import {
  type Hello,
  PROTOCOL_VERSION,
  readHello,
  type Welcome,
  writeWelcome,
} from '../../wire/client/client_codec.ts';
import { beginFrame, endFrame, OPCODE } from '../../wire/client/client_frames.ts';
import { termStarts } from '../../wire/messages/lineage.ts';

const MIN_CLIENT_FRAME_BYTES = 1024;

/** @throws KvError PROTOCOL, UNSUPPORTED_VERSION; both are fatal for the connection */
export function acceptHello(reader: ByteReader): Hello {
  const hello = readHello(reader);
  if (hello.minVersion > PROTOCOL_VERSION || hello.maxVersion < PROTOCOL_VERSION) {
    throw new KvError(
      'UNSUPPORTED_VERSION',
      `client speaks versions ${hello.minVersion} to ${hello.maxVersion}, this node ${PROTOCOL_VERSION}`,
      { details: { minVersion: PROTOCOL_VERSION, maxVersion: PROTOCOL_VERSION } },
    );
  }
  if (hello.maxFrameBytes < MIN_CLIENT_FRAME_BYTES) {
    throw new KvError('PROTOCOL', `a client must take frames of ${MIN_CLIENT_FRAME_BYTES} bytes`);
  }
  return hello;
}

function welcomeOf(node: {
  readonly service: Service;
  readonly config: DoorConfig;
  readonly limits: Limits;
  readonly traces?: boolean | undefined;
}): Welcome {
  const { config, limits, service } = node;
  const status = service.status();
  return {
    traces: node.traces,
    version: PROTOCOL_VERSION,
    nodeId: status.id,
    leader: status.leader,
    clusterId: status.clusterId,
    // The client has not authenticated yet, so it does not learn how far the log has come.
    lineage: termStarts(service.lineage()),
    limits: {
      maxFrameBytes: config.maxFrameBytes,
      maxKeyBytes: limits.maxKeyBytes,
      maxValueBytes: limits.maxValueBytes,
      maxCommandBytes: limits.maxCommandBytes,
      maxTxnOperations: limits.maxTxnOperations,
      maxDeleteRangeKeys: limits.maxDeleteRangeKeys,
      maxSessionResults: limits.maxSessionResults,
      // Advertise one less than the limit at which reading pauses, so that a compliant client's pings are
      // always read.
      maxRequests: maxRunning(config) - 1,
      idleTimeoutMs: config.idleTimeoutMs,
    },
  };
}

/** Writes the WELCOME frame in response to HELLO. */
export function writeWelcomeFrame(out: ByteWriter, node: Parameters<typeof welcomeOf>[0]): void {
  const start = beginFrame(out, OPCODE.WELCOME, 0);
  writeWelcome(out, welcomeOf(node));
  endFrame(out, start);
}

/** Returns the number of running requests at which a connection pauses reading. */
export function maxRunning(config: DoorConfig): number {
  return Math.max(2, config.maxRequestsPerConnection);
}

/**
 * Builds simple calls whose request is a timeout followed by a few small fields. Used for everything except
 * key operations.
 */

import type { ByteReader, ByteWriter } from '../../wire/bytes/varint.ts';
import { wireTimeoutMs } from '../../wire/client/client_codec.ts';
import type { CallRequest } from './call.ts';

const CALL_BYTES = 200;

export interface PlainCall<T> {
  readonly opcode: number;
  /** Writes the fields that follow the timeout, if there are any. */
  readonly write?: (writer: ByteWriter) => void;
  readonly read: (reader: ByteReader) => T;
  /**
   * True if the call modifies state. It then prefers the leader and is retried only if it was definitely
   * rejected.
   */
  readonly changes?: boolean;
  /** Defaults to the value of `changes`. */
  readonly preferLeader?: boolean;
  /** Overrides the per-attempt timeout for slow operations. */
  readonly attemptTimeoutMs?: number;
}

export function plainCall<T>(call: PlainCall<T>): CallRequest<T> {
  const { opcode, read, changes = false, preferLeader = changes, attemptTimeoutMs } = call;
  return {
    opcode,
    sizeBytes: CALL_BYTES,
    preferLeader,
    changes,
    repeatable: !changes,
    retryWhenBehind: false,
    ...(attemptTimeoutMs !== undefined && { attemptTimeoutMs }),
    write(writer, timeoutMs) {
      writer.varint(wireTimeoutMs(timeoutMs));
      call.write?.(writer);
    },
    read,
  };
}

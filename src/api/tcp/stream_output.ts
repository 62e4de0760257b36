/** The interfaces between a connection of the TCP door and its streams. */

import type { KvError } from '../../foundation/errors.ts';
import type { Ports } from '../../foundation/ports.ts';
import type { Caller } from '../../service/caller.ts';
import type { Identity } from '../../service/identity.ts';
import type { CallOptions, Service } from '../../service/service.ts';
import type { ByteWriter } from '../../wire/bytes/varint.ts';
import type { WatchBatch } from '../../wire/messages/messages.ts';

export interface StreamOutput {
  readonly context: { readonly service: Service; readonly ports: Ports };
  readonly identity: Identity | undefined;
  readonly caller: Caller | undefined;
  readonly request?: CallOptions['request'];
  readonly out: ByteWriter;
  /** If false, the stream must stop writing until the connection calls its `onDrain`. */
  readonly hasRoom: boolean;
  /** How many bytes a stream may write at once while `hasRoom` is true. */
  readonly roomBytes: number;
  /** The largest frame that the client accepts. */
  readonly maxFrameBytes: number;
  /** Overrides the client protocol's encoding of watch batches. */
  readonly batchForm?: BatchEncoder;
  /**
   * Finishes the frame that begins at `start`. Returns its payload size, or undefined if the frame was too
   * large and was discarded.
   */
  endStreamFrame(start: number): number | undefined;
  writeError(opcode: number, requestId: number, error: KvError): void;
  /** Called by a stream after it writes its STREAM_END. */
  streamEnded(requestId: number): void;
  flushSoon(): void;
}

export interface BatchEncoder {
  /** Splits a batch into smaller batches that must not share a frame. */
  split(batch: WatchBatch): readonly WatchBatch[];
  /** Writes the events [from, to) of a batch. `partial` is true if more events follow. */
  write(out: ByteWriter, batch: WatchBatch, from: number, to: number, partial: boolean): void;
  /** The fraction of the maximum frame size that keys and values may fill. */
  readonly fill: number;
}

export interface DoorStream {
  start(): void;
  /** Adds flow-control credit granted by the client. */
  grant(creditBytes: number): void;
  /** Called when the output buffer has drained. */
  onDrain(): void;
  /** Ends the stream with a STREAM_END frame. `error` is undefined if the client cancelled. */
  end(error: KvError | undefined): void;
  /** Called when the connection has closed. Releases resources without writing anything. */
  abandon(): void;
}

/** Upper bound on a stream's credit, however much the client grants. */
export const MAX_CREDIT_BYTES = 2 ** 40;

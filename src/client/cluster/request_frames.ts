/** Writes a request as the node reads it: its frame, and before it the frame that names its trace, for a node that reads such. */
import { KvError } from '../../errors.ts';
import type { TraceContext } from '../../observability/tracing/tracer.ts';
import type { ByteWriter } from '../../wire/bytes/varint.ts';
import { type Welcome, writeTrace } from '../../wire/client/client_codec.ts';
import { beginFrame, endFrame, FRAME_HEADER_BYTES, OPCODE } from '../../wire/client/client_frames.ts';

export interface WrittenRequest {
  readonly opcode: number;
  /** Of a sampled trace. */
  readonly trace?: TraceContext | undefined;
  write(writer: ByteWriter): void;
}

/** @throws KvError REQUEST_TOO_LARGE when it is longer than the node takes; nothing was written then. */
export function writeRequest(
  out: ByteWriter,
  request: WrittenRequest,
  requestId: number,
  { limits, traces }: Welcome,
): void {
  const before = out.sizeBytes;
  if (request.trace !== undefined && traces === true) {
    const start = beginFrame(out, OPCODE.TRACE, requestId);
    writeTrace(out, request.trace);
    endFrame(out, start);
  }
  const start = beginFrame(out, request.opcode, requestId);
  request.write(out);
  const sizeBytes = endFrame(out, start) + FRAME_HEADER_BYTES;
  const limitBytes = limits.maxFrameBytes;
  if (sizeBytes <= limitBytes) return;
  out.truncate(before);
  const message = `request of ${sizeBytes} bytes, allowed: at most ${limitBytes}`;
  throw new KvError('REQUEST_TOO_LARGE', message, { details: { sizeBytes, limitBytes } });
}

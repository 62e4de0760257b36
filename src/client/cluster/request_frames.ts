/**
 * Encodes a request frame, preceded by a TRACE frame if the request is traced and the node supports tracing.
 */
import { KvError } from '../../foundation/errors.ts';
import type { TraceContext } from '../../foundation/observability/tracing/tracer.ts';
import type { ByteWriter } from '../../wire/bytes/varint.ts';
import { type Welcome, writeTrace } from '../../wire/client/client_codec.ts';
import { beginFrame, endFrame, FRAME_HEADER_BYTES, OPCODE } from '../../wire/client/client_frames.ts';

export interface OutgoingRequest {
  readonly opcode: number;
  /** Set only if the request belongs to a sampled trace. */
  readonly trace?: TraceContext | undefined;
  write(writer: ByteWriter): void;
}

/**
 * @throws KvError REQUEST_TOO_LARGE if the request exceeds the node's frame limit. `out` is then unchanged.
 */
export function writeRequest(
  out: ByteWriter,
  request: OutgoingRequest,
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

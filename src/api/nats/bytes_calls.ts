/** Handles NATS calls whose payloads use the binary client protocol (docs/formats/tcp_protocol.md). */

import { KvError } from '../../foundation/errors.ts';
import { NATS_CALLER } from '../../service/caller.ts';
import { ByteReader, ByteWriter } from '../../wire/bytes/varint.ts';
import { OPCODE } from '../../wire/client/client_frames.ts';
import { asKvError } from '../../wire/error_codec.ts';
import { handleRequest } from '../tcp/requests.ts';
import { streamOpenerFor } from '../tcp/streams.ts';
import {
  authenticateCall,
  type Call,
  type CallDependencies,
  type CallResponse,
  respondWithStream,
} from './call.ts';
import { OPCODE_BY_CALL } from './call_names.ts';
import { headerOf } from './replies/call_headers.ts';
import { BINARY_FORMAT } from './replies/response_format.ts';

/**
 * Handles a binary call. Resolves to undefined if the response is streamed.
 * @throws KvError
 */
export async function handleBinaryCall(
  parts: CallDependencies,
  call: Call,
): Promise<CallResponse | undefined> {
  const { name } = call.endpoint;
  const opcode = OPCODE_BY_CALL.get(name);
  if (opcode === undefined)
    throw new KvError('UNSUPPORTED', `${name} takes JSON only, with the header Content-Type`);
  if (headerOf(call.message, 'idempotency-key') !== undefined)
    throw new KvError('INVALID_ARGUMENT', 'an Idempotency-Key goes with JSON; commands hold their session');
  const { identity, request } = await authenticateCall(parts, call);
  const reader = new ByteReader(call.message.data);
  const open = streamOpenerFor(opcode);
  if (open !== undefined) {
    respondWithStream(parts, call, BINARY_FORMAT, { identity, request }, (output) => open(output, 0, reader));
    return undefined;
  }
  const { memory, maxPayloadBytes } = parts.output;
  const context = { identity, caller: NATS_CALLER, request, answers: memory, maxFrameBytes: maxPayloadBytes };
  const write = await handleRequest(parts.service, opcode, reader, context);
  const maybeApplied = opcode === OPCODE.WRITE;
  const out = new ByteWriter();
  try {
    write(out);
  } catch (error) {
    throw new KvError('INTERNAL', asKvError(error).message, { maybeApplied, cause: error });
  }
  return { data: out.finish(), headers: BINARY_FORMAT.headers, maybeApplied };
}

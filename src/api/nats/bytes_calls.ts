/** Handles NATS calls whose payloads use the binary client protocol (docs/formats/tcp_protocol.md). */

import { KvError } from '../../errors.ts';
import { NATS_CALLER } from '../../service/caller.ts';
import { ByteReader, ByteWriter } from '../../wire/bytes/varint.ts';
import { OPCODE } from '../../wire/client/client_frames.ts';
import { asKvError } from '../../wire/error_codec.ts';
import { answerRequest } from '../tcp/requests.ts';
import { streamOf } from '../tcp/streams.ts';
import { type Answer, answerByStream, askerOf, type Call, type CallParts } from './call.ts';
import { OPCODE_OF_CALL } from './call_names.ts';
import { BYTES_FORM } from './replies/answer_form.ts';
import { headerOf } from './replies/call_headers.ts';

/**
 * Handles a binary call. Resolves to undefined if the response is streamed.
 * @throws KvError
 */
export async function answerBytes(parts: CallParts, call: Call): Promise<Answer | undefined> {
  const { name } = call.endpoint;
  const opcode = OPCODE_OF_CALL.get(name);
  if (opcode === undefined)
    throw new KvError('UNSUPPORTED', `${name} takes JSON only, with the header Content-Type`);
  if (headerOf(call.message, 'idempotency-key') !== undefined)
    throw new KvError('INVALID_ARGUMENT', 'an Idempotency-Key goes with JSON; commands hold their session');
  const { identity, request } = await askerOf(parts, call);
  const reader = new ByteReader(call.message.data);
  const open = streamOf(opcode);
  if (open !== undefined) {
    answerByStream(parts, call, BYTES_FORM, identity, (output) => open(output, 0, reader));
    return undefined;
  }
  const { answers, maxPayloadBytes } = parts.output;
  const asker = { identity, caller: NATS_CALLER, request, answers, maxFrameBytes: maxPayloadBytes };
  const write = await answerRequest(parts.service, opcode, reader, asker);
  const maybeApplied = opcode === OPCODE.WRITE;
  const out = new ByteWriter();
  try {
    write(out);
  } catch (error) {
    throw new KvError('INTERNAL', asKvError(error).message, { maybeApplied, cause: error });
  }
  return { data: out.finish(), headers: BYTES_FORM.headers, maybeApplied };
}

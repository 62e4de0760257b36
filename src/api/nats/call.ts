/** The types of a NATS call and its response, and the code that binary and JSON calls share. */

import type { BusMessage } from '../../foundation/nats/bus.ts';
import type { Ports } from '../../foundation/ports.ts';
import type { Limits } from '../../foundation/settings/config.ts';
import { NATS_CALLER } from '../../service/caller.ts';
import type { CallOptions, Service } from '../../service/service.ts';
import { requireLogin, SMALL_REQUEST_BYTES } from '../request_budget.ts';
import { requestContextOf } from '../request_contexts.ts';
import { callOptionsOf } from '../rest/sign_in.ts';
import type { DoorStream, StreamOutput } from '../tcp/stream_output.ts';
import type { Endpoint } from './endpoint.ts';
import { type Headers, headerOf } from './replies/call_headers.ts';
import { FrameOutput } from './replies/frame_output.ts';
import type { MessageStreams } from './replies/message_streams.ts';
import type { ResponseFormat } from './replies/response_format.ts';
import type { ResponseOutput } from './replies/response_output.ts';

export interface CallDependencies {
  readonly service: Service;
  readonly limits: Limits;
  readonly ports: Ports;
  readonly output: ResponseOutput;
  readonly streams: MessageStreams;
}

export interface Call {
  readonly endpoint: Endpoint;
  readonly message: BusMessage;
  /** The reply subject that the client subscribes to. */
  readonly reply: string;
}

export interface CallResponse {
  readonly data: Uint8Array;
  readonly headers: Headers | undefined;
  /** The `maybeApplied` flag for the error if this response cannot be sent. */
  readonly maybeApplied: boolean;
}

/**
 * Authenticates the call from its headers and returns its call options.
 * @throws KvError AUTH_FAILED, UNAUTHENTICATED, USER_EMPTY
 */
export async function authenticateCall(
  { service, output }: CallDependencies,
  { message }: Call,
): Promise<CallOptions> {
  const header = (name: string): string | undefined => headerOf(message, name);
  const base = { room: output.memory, caller: NATS_CALLER, request: requestContextOf(header) };
  const options = await callOptionsOf(service, { header }, base);
  if (message.data.length > SMALL_REQUEST_BYTES) await requireLogin(service, options);
  return options;
}

/**
 * Responds with a stream of messages. An error from `open` ends that stream.
 * @throws KvError OVERLOADED
 */
export function respondWithStream(
  { service, ports, output, streams }: CallDependencies,
  { endpoint, reply }: Call,
  form: ResponseFormat,
  options: CallOptions,
  open: (output: StreamOutput) => DoorStream,
): void {
  const messages = streams.open(reply, output, (error) => {
    if (error !== undefined) endpoint.recordError(error);
  });
  try {
    new FrameOutput({ service, ports }, options, form, messages).run(open);
  } catch (error) {
    messages.end(error, form);
  }
}

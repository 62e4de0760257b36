/**
 * Adapts client protocol streams to NATS: each frame's payload becomes one message.
 *
 * Invariant: a watch message holds at most one revision.
 */
import type { KvError } from '../../../foundation/errors.ts';
import type { Ports } from '../../../foundation/ports.ts';
import { NATS_CALLER } from '../../../service/caller.ts';
import type { Identity } from '../../../service/identity.ts';
import type { CallOptions, Service } from '../../../service/service.ts';
import { ByteWriter } from '../../../wire/bytes/varint.ts';
import { endFrame, FRAME_HEADER_BYTES, OPCODE } from '../../../wire/client/client_frames.ts';
import type { BatchEncoder, DoorStream, StreamOutput } from '../../tcp/stream_output.ts';
import type { MessageStream } from './message_stream.ts';
import type { ResponseFormat } from './response_format.ts';

/** Offset of the opcode in a frame. The request id follows it. */
const OPCODE_OFFSET = 4;

export class FrameOutput implements StreamOutput {
  readonly context: { readonly service: Service; readonly ports: Ports };
  readonly identity: Identity | undefined;
  readonly request: CallOptions['request'];
  readonly caller = NATS_CALLER;
  readonly out = new ByteWriter();
  readonly #format: ResponseFormat;
  readonly #messages: MessageStream;
  #error: KvError | undefined;

  constructor(
    context: FrameOutput['context'],
    { identity, request }: CallOptions,
    form: ResponseFormat,
    messages: MessageStream,
  ) {
    this.context = context;
    this.#format = form;
    this.identity = identity;
    this.request = request;
    this.#messages = messages;
  }

  /** Creates the stream with `open`, connects it to the NATS messages and starts it. */
  run(open: (output: StreamOutput) => DoorStream): void {
    const stream = open(this);
    this.#messages.setSource({
      acknowledged: (bytes) => stream.grant(bytes),
      stop: (error) => stream.end(error),
      abandon: () => stream.abandon(),
    });
    stream.start();
  }

  get batchForm(): BatchEncoder {
    return this.#format.batches;
  }

  get hasRoom(): boolean {
    return this.#messages.hasRoom;
  }

  get roomBytes(): number {
    return this.#messages.availableBytes;
  }

  get maxFrameBytes(): number {
    return this.#messages.maxPayloadBytes;
  }

  endStreamFrame(start: number): number | undefined {
    const sizeBytes = endFrame(this.out, start);
    if (sizeBytes > this.maxFrameBytes) {
      this.out.truncate(start);
      return undefined;
    }
    const frame = this.out.finish().subarray(start);
    const payload = frame.subarray(FRAME_HEADER_BYTES);
    if (frame[OPCODE_OFFSET] === OPCODE.RESULT) this.#messages.respondOnce(payload);
    else this.#messages.send(payload, this.#format.headers);
    return sizeBytes;
  }

  /** An error is always the last frame, so keep it for `streamEnded`. */
  writeError(_opcode: number, _requestId: number, error: KvError): void {
    this.#error = error;
  }

  streamEnded(): void {
    this.out.reset();
    if (this.#error === undefined) this.#messages.end();
    else this.#messages.end(this.#error, this.#format);
  }

  /** Nothing to flush: each message is published immediately. */
  flushSoon(): void {}
}

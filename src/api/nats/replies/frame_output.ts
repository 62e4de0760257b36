/**
 * Adapts client protocol streams to NATS: each frame's payload becomes one message.
 *
 * Invariant: a watch message holds at most one revision.
 */
import type { KvError } from '../../../errors.ts';
import type { Ports } from '../../../ports.ts';
import type { Identity } from '../../../security/identity.ts';
import { NATS_CALLER } from '../../../service/caller.ts';
import type { Service } from '../../../service/service.ts';
import { ByteWriter } from '../../../wire/bytes/varint.ts';
import { endFrame, FRAME_HEADER_BYTES, OPCODE } from '../../../wire/client/client_frames.ts';
import type { BatchForm, DoorStream, StreamOutput } from '../../tcp/stream_output.ts';
import type { AnswerForm } from './answer_form.ts';
import type { MessageStream } from './message_stream.ts';

/** Offset of the opcode in a frame. The request id follows it. */
const OPCODE_AT = 4;

export class FrameOutput implements StreamOutput {
  readonly context: { readonly service: Service; readonly ports: Ports };
  readonly identity: Identity | undefined;
  readonly caller = NATS_CALLER;
  readonly out = new ByteWriter();
  readonly #form: AnswerForm;
  readonly #messages: MessageStream;
  #error: KvError | undefined;

  constructor(
    context: FrameOutput['context'],
    identity: Identity | undefined,
    form: AnswerForm,
    messages: MessageStream,
  ) {
    this.context = context;
    this.#form = form;
    this.identity = identity;
    this.#messages = messages;
  }

  /** Creates the stream with `open`, connects it to the NATS messages and starts it. */
  run(open: (output: StreamOutput) => DoorStream): void {
    const stream = open(this);
    this.#messages.from({
      acknowledged: (bytes) => stream.grant(bytes),
      stop: (error) => stream.end(error),
      abandon: () => stream.abandon(),
    });
    stream.start();
  }

  get batchForm(): BatchForm {
    return this.#form.batches;
  }

  get hasRoom(): boolean {
    return this.#messages.hasRoom;
  }

  get roomBytes(): number {
    return this.#messages.roomBytes;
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
    if (frame[OPCODE_AT] === OPCODE.RESULT) this.#messages.answer(payload);
    else this.#messages.send(payload, this.#form.headers);
    return sizeBytes;
  }

  /** An error is always the last frame, so keep it for `streamEnded`. */
  writeError(_opcode: number, _requestId: number, error: KvError): void {
    this.#error = error;
  }

  streamEnded(): void {
    this.out.reset();
    if (this.#error === undefined) this.#messages.end();
    else this.#messages.end(this.#error, this.#form);
  }

  /** Nothing to flush: each message is published immediately. */
  flushSoon(): void {}
}

/**
 * A streaming NATS response. The client acknowledges each message.
 *
 * Invariants:
 * - Sequence numbers are consecutive, so the client can detect a lost message.
 * - At most `WINDOW_BYTES` plus one message are unacknowledged.
 * - The stream fails if a message stays unacknowledged for `ACK_TIMEOUT_MS`.
 * - The last message is marked as the end and needs no acknowledgement.
 */
import { KvError } from '../../foundation/errors.ts';
import {
  type Bus,
  type BusMessage,
  type BusSubscription,
  isNoResponders,
} from '../../foundation/nats/bus.ts';
import type { Subjects } from '../../foundation/nats/subjects.ts';
import type { Ports, TimerHandle } from '../../foundation/ports.ts';
import { NATS_CALLER } from '../../service/caller.ts';
import type { Identity } from '../../service/identity.ts';
import type { CallOptions, ResponseMemory, Service } from '../../service/service.ts';
import { ByteWriter } from '../../wire/bytes/varint.ts';
import { endFrame, FRAME_HEADER_BYTES, OPCODE } from '../../wire/client/client_frames.ts';
import type { ApiStream, BatchEncoder, StreamOutput } from '../tcp/streams.ts';
import {
  BINARY_FORMAT,
  END,
  HEARTBEAT,
  type Headers,
  type ResponseFormat,
  type ResponseOutput,
  SEQUENCE,
} from './responses.ts';

const WINDOW_BYTES = 1024 * 1024;
const HEARTBEAT_MS = 5_000;
const ACK_TIMEOUT_MS = 30_000;
/** The heap of a stream, with its output and its request. */
const STREAM_HEAP_BYTES = 2 * 1024;
const NO_BYTES = new Uint8Array(0);

/** The producer of a stream's messages. */
interface MessageSource {
  /** Called when the client has acknowledged `bytes`, which may allow more to be sent. */
  acknowledged(bytes: number): void;
  /** Asks the producer to stop. It must then call the stream's `end`, with or without an error. */
  stop(error: KvError): void;
  /** Called when the client is no longer subscribed. */
  abandon(): void;
}

interface MessageStreamOptions {
  readonly output: ResponseOutput;
  /** The client's reply subject. */
  readonly to: string;
  /** Returns the subject on which the client acknowledges a sequence number. */
  readonly ackSubject: (message: number) => string;
  readonly nowMs: () => number;
  /** Called exactly once when the stream ends. */
  readonly onClose: (error: unknown) => void;
}

export class MessageStream {
  readonly #options: MessageStreamOptions;
  /** Unacknowledged messages by sequence number, oldest first. */
  readonly #unacknowledged = new Map<number, { readonly sizeBytes: number; readonly sentMs: number }>();
  #source: MessageSource | undefined;
  #unacknowledgedBytes = 0;
  #lastNumber = 0;
  #lastSentMs: number;
  #muted = false;
  #closed = false;

  constructor(options: MessageStreamOptions) {
    this.#options = options;
    this.#lastSentMs = options.nowMs();
  }

  get isClosed(): boolean {
    return this.#closed;
  }

  get isMuted(): boolean {
    return this.#muted;
  }

  get hasSpace(): boolean {
    return (
      !this.#closed &&
      !this.#muted &&
      this.#unacknowledgedBytes < WINDOW_BYTES &&
      this.#options.output.hasSpace
    );
  }

  /** Maximum number of bytes to send in one burst. */
  get availableBytes(): number {
    return Math.min(this.#options.output.memory.availableBytes, WINDOW_BYTES);
  }

  get memory(): ResponseMemory {
    return this.#options.output.memory;
  }

  get maxPayloadBytes(): number {
    return this.#options.output.maxPayloadBytes;
  }

  /** REQUIRES: called once, before anything is sent. */
  setSource(source: MessageSource): void {
    this.#source = source;
  }

  /** REQUIRES: `data` is at most `maxPayloadBytes` long and is not modified afterwards. */
  send(data: Uint8Array, headers?: Headers): void {
    if (this.#closed || this.#muted) return;
    const number = ++this.#lastNumber;
    const { output, to, ackSubject, nowMs } = this.#options;
    this.#lastSentMs = nowMs();
    this.#unacknowledged.set(number, { sizeBytes: data.length, sentMs: this.#lastSentMs });
    this.#unacknowledgedBytes += data.length;
    output.publish(to, data, {
      reply: ackSubject(number),
      headers: { [SEQUENCE]: String(number), ...headers },
    });
  }

  /** Sends the end message. `form` determines how an error is encoded. */
  end(error?: unknown, form: ResponseFormat = BINARY_FORMAT): void {
    if (this.#closed) return;
    const { output, to } = this.#options;
    const headers = { [SEQUENCE]: String(this.#lastNumber + 1), ...END };
    if (error === undefined) output.publish(to, NO_BYTES, { headers });
    else output.publishError(to, form, error, headers);
    this.#finish(error);
  }

  /** Sends a single plain response instead of a stream, and finishes. */
  respondOnce(data: Uint8Array): void {
    if (this.#closed) return;
    this.#options.output.publish(this.#options.to, data, {});
    this.#finish(undefined);
  }

  /** Suppresses all further messages except the end message. */
  mute(): void {
    this.#muted = true;
  }

  acknowledged(number: number): void {
    const sent = this.#unacknowledged.get(number);
    if (sent === undefined || this.#closed) return;
    this.#unacknowledged.delete(number);
    this.#unacknowledgedBytes -= sent.sizeBytes;
    this.#source?.acknowledged(sent.sizeBytes);
  }

  /** Wakes the producer after the shared output has drained. */
  onDrain(): void {
    if (!this.#closed) this.#source?.acknowledged(0);
  }

  stop(error: KvError): void {
    if (!this.#closed) this.#source?.stop(error);
  }

  /** Closes the stream without an end message, because the client is gone. */
  abandon(): void {
    if (this.#closed) return;
    this.#finish(undefined);
    this.#source?.abandon();
  }

  /** Called periodically to enforce the acknowledgement timeout and send heartbeats. */
  check(): void {
    const now = this.#options.nowMs();
    const [oldest] = this.#unacknowledged.values();
    if (oldest !== undefined && now - oldest.sentMs >= ACK_TIMEOUT_MS)
      this.stop(new KvError('TIMEOUT', 'the client did not acknowledge a message in time'));
    else if (now - this.#lastSentMs >= HEARTBEAT_MS) this.send(NO_BYTES, HEARTBEAT);
  }

  #finish(error: unknown): void {
    this.#closed = true;
    this.#unacknowledged.clear();
    this.#options.onClose(error);
  }
}

const ID_BYTES = 8;

interface MessageStreamsOptions {
  readonly bus: Bus;
  readonly subjects: Subjects;
  readonly nodeId: number;
  readonly ports: Ports;
  readonly maxStreams: number;
}

/**
 * Tracks a node's open NATS response streams and routes acknowledgements to them.
 *
 * A stream ends when its client is gone, an acknowledgement times out, or the NATS connection drops, which
 * may lose messages. After a drop the error is sent with a delay, because the client may be reconnecting too.
 */
export class MessageStreams {
  readonly #options: MessageStreamsOptions;
  readonly #open = new Map<string, MessageStream>();
  readonly #subscription: BusSubscription;
  readonly #timer: TimerHandle;
  readonly #unsubscribe: () => void;
  /** Timer that notifies clients of their broken streams after a reconnect. */
  #notifyTimer: TimerHandle | undefined;

  constructor(options: MessageStreamsOptions) {
    const { bus, subjects, nodeId, ports } = options;
    this.#options = options;
    this.#subscription = bus.subscribe(subjects.acknowledgement(nodeId, '*', '*'), (message) =>
      this.#receive(message),
    );
    this.#timer = ports.timers.every(HEARTBEAT_MS / 2, () => {
      for (const stream of [...this.#open.values()]) stream.check();
    });
    this.#unsubscribe = bus.onChange((connected) => this.#onConnectionChange(connected));
  }

  /** @throws KvError OVERLOADED */
  open(replySubject: string, output: ResponseOutput, onClose: (error: unknown) => void): MessageStream {
    const { subjects, nodeId, ports, maxStreams } = this.#options;
    if (this.#open.size >= maxStreams)
      throw new KvError('OVERLOADED', `too many NATS streams: the limit is ${maxStreams}`);
    const id = Buffer.from(ports.random.bytes(ID_BYTES)).toString('hex');
    const stream = new MessageStream({
      output,
      to: replySubject,
      ackSubject: (message) => subjects.acknowledgement(nodeId, id, message),
      nowMs: () => ports.clock.monotonicMs(),
      onClose: (error) => {
        this.#open.delete(id);
        onClose(error);
      },
    });
    this.#open.set(id, stream);
    return stream;
  }

  onDrain(): void {
    for (const stream of [...this.#open.values()]) stream.onDrain();
  }

  stopAll(error: KvError): void {
    for (const stream of [...this.#open.values()]) stream.stop(error);
  }

  close(): void {
    this.#timer.cancel();
    this.#notifyTimer?.cancel();
    this.#unsubscribe();
    this.stopAll(new KvError('UNAVAILABLE', 'the node is closing'));
    this.#subscription.close();
  }

  #onConnectionChange(isConnected: boolean): void {
    for (const stream of this.#open.values()) stream.mute();
    this.#notifyTimer?.cancel();
    if (!isConnected || this.#open.size === 0) return;
    const error = new KvError('UNAVAILABLE', 'the connection to the NATS server was lost');
    this.#notifyTimer = this.#options.ports.timers.after(HEARTBEAT_MS, () => {
      for (const stream of [...this.#open.values()]) if (stream.isMuted) stream.stop(error);
    });
  }

  #receive(message: BusMessage): void {
    const [id = '', number] = message.subject.split('.').slice(-2);
    const stream = this.#open.get(id);
    if (isNoResponders(message)) stream?.abandon();
    else stream?.acknowledged(Number(number));
  }
}

/** Offset of the opcode in a frame. The request id follows it. */
const OPCODE_OFFSET = 4;

/**
 * Adapts client protocol streams to NATS: each frame's payload becomes one message.
 *
 * Invariant: a watch message holds at most one revision.
 */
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
  run(open: (output: StreamOutput) => ApiStream): void {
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

  get streamHeapBytes(): number {
    return STREAM_HEAP_BYTES;
  }

  get hasSpace(): boolean {
    return this.#messages.hasSpace;
  }

  get answers(): ResponseMemory {
    return this.#messages.memory;
  }

  get freeBytes(): number {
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

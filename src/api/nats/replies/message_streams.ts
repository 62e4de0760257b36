/**
 * Tracks a node's open NATS response streams and routes acknowledgements to them.
 *
 * A stream ends when its client is gone, an acknowledgement times out, or the NATS connection drops, which
 * may lose messages. After a drop the error is sent with a delay, because the client may be reconnecting too.
 */
import { KvError } from '../../../foundation/errors.ts';
import {
  type Bus,
  type BusMessage,
  type BusSubscription,
  isNoResponders,
} from '../../../foundation/nats/bus.ts';
import type { Subjects } from '../../../foundation/nats/subjects.ts';
import type { Ports, TimerHandle } from '../../../foundation/ports.ts';
import { HEARTBEAT_MS, MessageStream } from './message_stream.ts';
import type { ResponseOutput } from './response_output.ts';

const ID_BYTES = 8;

export interface MessageStreamsOptions {
  readonly bus: Bus;
  readonly subjects: Subjects;
  readonly nodeId: number;
  readonly ports: Ports;
  readonly maxStreams: number;
}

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
      throw new KvError('OVERLOADED', `all ${maxStreams} streams over NATS are in use`);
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

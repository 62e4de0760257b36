/**
 * A peer connection over a duplex stream that a program supplies, and that may misbehave in any way.
 *
 * Invariants:
 * - Whatever the stream throws or emits ends at most this connection.
 * - Only verified bytes are delivered (checked_records.ts).
 * - No event is emitted inside a call to the stream or from it, so a node is never re-entered.
 * - `close` is emitted once and last, even if the stream never closes.
 * - One write is outstanding at a time. Node would start a buffered write where its exception is uncaught.
 */
import type { Socket } from 'node:net';
import type { Duplex } from 'node:stream';
import { asError, messageOf } from '../src/foundation/errors.ts';
import { isBytes, propertyOf } from '../src/foundation/is_object.ts';
import type { Ports, Timers } from '../src/foundation/ports.ts';
import { StreamEvents } from '../src/foundation/streams/byte_stream.ts';
import { RecordDecoder, RecordEncoder } from './checked_records.ts';
import type { PeerSocket } from './connector.ts';

export const isDuplex = (value: unknown): value is Duplex =>
  ['on', 'write', 'end', 'resume', 'destroy'].every((name) => typeof propertyOf(value, name) === 'function');

export class DuplexSocket extends StreamEvents implements PeerSocket {
  destroyed = false;
  readonly remoteAddress: string;
  readonly #timers: Timers;
  readonly #report: (problem: string) => void;
  readonly #encoder: RecordEncoder;
  readonly #decoder = new RecordDecoder();
  #stream: Duplex | undefined;
  #writingBytes = 0;
  #isCorked = false;
  #mustEnd = false;

  /** @param report Receives the failures that come too late to be the connection's error. */
  constructor(remoteAddress: string, { timers, random }: Ports, report: (problem: string) => void) {
    super();
    this.remoteAddress = remoteAddress;
    this.#timers = timers;
    this.#report = report;
    this.#encoder = new RecordEncoder(Math.floor(random.next() * 2 ** 32));
  }

  get writableLength(): number {
    return this.#encoder.queuedBytes + this.#writingBytes;
  }

  /** Takes over the stream and emits `connect`, or destroys the stream if it comes too late. */
  attach(stream: unknown): void {
    try {
      if (!isDuplex(stream)) throw new Error('the transport gave no duplex stream of node:stream');
      this.#stream = stream;
      stream.on('error', (error) => this.fail(error));
      if (this.destroyed) return this.#destroyStream();
      if (stream.destroyed) throw stream.errored ?? new Error('the transport gave a destroyed stream');
      // A socket would hold a small message back until the one before it is acknowledged.
      (stream as Partial<Socket>).setNoDelay?.(true);
      this.#timers.soon(() => this.destroyed || this.emit('connect'));
      stream.on('data', (chunk: unknown) => this.#receive(chunk));
      stream.on('end', () => this.#finish(() => this.emit('end')));
      stream.on('close', () => this.destroy());
      stream.resume();
    } catch (error) {
      this.fail(error);
    }
  }

  write(bytes: Uint8Array): boolean {
    if (this.destroyed) return false;
    this.#encoder.push(bytes);
    this.#send();
    return true;
  }

  cork(): void {
    this.#isCorked = true;
  }

  uncork(): void {
    this.#isCorked = false;
    this.#send();
  }

  end(): void {
    this.#mustEnd = true;
    this.#send();
  }

  destroy(): void {
    this.#finish();
  }

  fail(error: unknown): void {
    this.#finish(() => this.emit('error', asError(error)));
  }

  #send(): void {
    if (this.#stream === undefined || this.destroyed || this.#isCorked || this.#writingBytes > 0) return;
    try {
      if (this.#encoder.queuedBytes > 0) {
        const record = this.#encoder.next();
        this.#writingBytes = record.length;
        this.#stream.write(record, this.#onWritten);
      } else if (this.#mustEnd) {
        this.#mustEnd = false;
        this.#stream.end();
      }
    } catch (error) {
      this.fail(error);
    }
  }

  readonly #onWritten = (error: Error | null | undefined): void => {
    this.#writingBytes = 0;
    if (error) this.fail(error);
    else this.#send();
  };

  #receive(chunk: unknown): void {
    if (this.destroyed) return;
    try {
      if (!isBytes(chunk))
        throw new Error(`the transport delivered a chunk of type ${typeof chunk}, not bytes`);
      this.#decoder.push(chunk, this.#deliver);
    } catch (error) {
      this.fail(error);
    }
  }

  readonly #deliver = (payload: Uint8Array): void => this.#timers.soon(() => this.emit('data', payload));

  #finish(emitCause?: () => void): void {
    if (this.destroyed) return;
    this.destroyed = true;
    this.#timers.soon(() => {
      emitCause?.();
      this.emit('close');
    });
    this.#destroyStream();
  }

  #destroyStream(): void {
    try {
      this.#stream?.destroy();
    } catch (error) {
      this.#report(`cannot destroy a stream: ${messageOf(error)}`);
    }
  }
}

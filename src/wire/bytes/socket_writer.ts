/**
 * A ByteWriter that sends its bytes to a socket and reuses its buffers.
 *
 * A TCP socket usually releases a buffer before `write` returns. A TLS socket releases it later in the turn,
 * so the writer alternates between two buffers.
 *
 * Invariant: the writer reuses a buffer only after it has seen the socket's queue empty.
 */
import type { ByteStream } from '../../foundation/streams/byte_stream.ts';
import { ByteWriter } from './varint.ts';

const INITIAL_BUFFER_BYTES = 16 * 1024;
/** A larger buffer that is free goes to the next writer that needs one, because connections are many. */
const MAX_OWN_BUFFER_BYTES = 64 * 1024;
const MAX_REUSED_BUFFER_BYTES = 1024 * 1024;

let spareBuffer: Buffer | undefined;

export class SocketWriter extends ByteWriter {
  /** The buffer of the previous write, which the socket may still hold. */
  #inFlightBuffer: Buffer | undefined;

  constructor() {
    super(INITIAL_BUFFER_BYTES);
  }

  protected override allocate(sizeBytes: number): Buffer {
    const spare = spareBuffer;
    if (sizeBytes <= MAX_OWN_BUFFER_BYTES || spare === undefined || spare.length < sizeBytes)
      return super.allocate(sizeBytes);
    spareBuffer = undefined;
    return spare;
  }

  /** The buffers that wait for the next write. */
  get keptBytes(): number {
    return this.capacityBytes + (this.#inFlightBuffer?.length ?? 0);
  }

  /** REQUIRES: all bytes are sent. */
  dropBuffers(): void {
    this.replaceBuffer();
    this.#inFlightBuffer = undefined;
  }

  /** Writes all buffered bytes to the socket and resets the writer. Always pass the same socket. */
  sendTo(socket: Pick<ByteStream, 'write' | 'writableLength'>): void {
    const released = socket.writableLength === 0 ? this.#inFlightBuffer : undefined;
    socket.write(this.view());
    if (socket.writableLength === 0 && this.capacityBytes <= MAX_REUSED_BUFFER_BYTES) {
      this.#inFlightBuffer = undefined;
      if (this.capacityBytes <= MAX_OWN_BUFFER_BYTES) this.reset();
      else spareBuffer = this.replaceBuffer();
      return;
    }
    const inFlight = this.replaceBuffer(released);
    this.#inFlightBuffer = inFlight.length <= MAX_REUSED_BUFFER_BYTES / 2 ? inFlight : undefined;
  }
}

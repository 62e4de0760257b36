/**
 * Serves a SNAPSHOT on the TCP door: streams a header, then the portable snapshot and its trailer, under
 * credit-based flow control.
 *
 * Invariants:
 * - A chunk is fetched only when it can be sent. A slow client thus throttles the reads, and at most one
 *   chunk is buffered.
 * - The snapshot is released when the client disconnects or cancels.
 */
import { KvError } from '../../foundation/errors.ts';
import type { CallOptions } from '../../service/service.ts';
import type { ByteReader, ByteWriter } from '../../wire/bytes/varint.ts';
import { beginFrame, endFrame, OPCODE } from '../../wire/client/client_frames.ts';
import { writeSnapshotHead } from '../../wire/client/client_maintenance_codec.ts';
import { asKvError } from '../../wire/error_codec.ts';
import { callOptionsOf } from './requests.ts';
import { type DoorStream, MAX_CREDIT_BYTES, type StreamOutput } from './stream_output.ts';

/** @throws KvError PROTOCOL */
export function openSnapshot(output: StreamOutput, requestId: number, reader: ByteReader): DoorStream {
  const timeoutMs = reader.varint();
  const creditBytes = reader.varint();
  reader.expectEnd();
  return new SnapshotFlow(output, requestId, creditBytes, callOptionsOf(timeoutMs, output));
}

class SnapshotFlow implements DoorStream {
  private readonly output: StreamOutput;
  private readonly requestId: number;
  private readonly call: CallOptions;
  private credit: number;
  private wake: (() => void) | undefined;
  private ended = false;

  constructor(output: StreamOutput, requestId: number, creditBytes: number, call: CallOptions) {
    this.output = output;
    this.requestId = requestId;
    this.credit = Math.min(creditBytes, MAX_CREDIT_BYTES);
    this.call = call;
  }

  start(): void {
    this.run().then(
      () => this.end(undefined),
      (error: unknown) => this.end(asKvError(error)),
    );
  }

  grant(creditBytes: number): void {
    this.credit = Math.min(this.credit + creditBytes, MAX_CREDIT_BYTES);
    this.onDrain();
  }

  onDrain(): void {
    if (this.mayContinue()) this.wakeSender();
  }

  end(error: KvError | undefined): void {
    if (this.ended) return;
    this.abandon();
    if (error !== undefined) this.output.writeError(OPCODE.STREAM_END, this.requestId, error);
    else endFrame(this.output.out, beginFrame(this.output.out, OPCODE.STREAM_END, this.requestId));
    this.output.streamEnded(this.requestId);
  }

  abandon(): void {
    this.ended = true;
    this.wakeSender();
  }

  private async run(): Promise<void> {
    const snapshot = await this.output.context.service.snapshot(this.call);
    if (this.ended) return;
    const { sizeBytes, chunks } = snapshot.withTrailer();
    this.send((out) => writeSnapshotHead(out, { revision: snapshot.revision, sizeBytes }));
    await this.waitUntilWritable();
    if (this.ended) return;
    const maxPartBytes = Math.max(1, this.output.maxFrameBytes >> 1);
    for await (const chunk of chunks) {
      for (let at = 0; at < chunk.length && !this.ended; at += maxPartBytes) {
        this.send((out) => out.raw(chunk.subarray(at, at + maxPartBytes)));
        await this.waitUntilWritable();
      }
      if (this.ended) return;
    }
  }

  private send(write: (out: ByteWriter) => void): void {
    if (this.ended) return;
    const start = beginFrame(this.output.out, OPCODE.STREAM_DATA, this.requestId);
    write(this.output.out);
    const sizeBytes = this.output.endStreamFrame(start);
    if (sizeBytes === undefined)
      throw new KvError('FRAME_TOO_LARGE', 'a part of the snapshot is longer than the client takes');
    this.credit -= sizeBytes;
    this.output.flushSoon();
  }

  private mayContinue(): boolean {
    return this.credit > 0 && this.output.hasRoom;
  }

  /** Resolves when the stream may send again or has ended. */
  private async waitUntilWritable(): Promise<void> {
    while (!this.ended && !this.mayContinue()) {
      await new Promise<void>((resolve) => {
        this.wake = resolve;
      });
    }
  }

  private wakeSender(): void {
    const { wake } = this;
    this.wake = undefined;
    wake?.();
  }
}

/**
 * Serves a WATCH on the TCP door: streams the service's batches under credit-based flow control.
 *
 * Invariants:
 * - The first frame has no events and carries the start revision minus 1.
 * - Batches are sent in delivery order.
 * - The watch is paused while the credit is used up or the output is full, so at most one batch is queued
 *   here.
 * - A batch larger than `PART_BYTES` is split across frames.
 */
import { KvError } from '../../foundation/errors.ts';
import type { WatchHandle } from '../../service/service.ts';
import type { ByteReader } from '../../wire/bytes/varint.ts';
import { readWatch, writeBatch } from '../../wire/client/client_codec.ts';
import { beginFrame, endFrame, OPCODE } from '../../wire/client/client_frames.ts';
import { asKvError } from '../../wire/error_codec.ts';
import type { WatchBatch, WatchRequest } from '../../wire/messages/messages.ts';
import { checkUserEnd, checkUserKey } from './requests.ts';
import { type BatchEncoder, type DoorStream, MAX_CREDIT_BYTES, type StreamOutput } from './stream_output.ts';

/** A batch is split into frames of about this size. */
const PART_BYTES = 1024 * 1024;
const DEFAULT_BATCH_ENCODER: BatchEncoder = { split: (batch) => [batch], write: writeBatch, fill: 1 / 2 };

/** @throws KvError PROTOCOL, INVALID_ARGUMENT */
export function openWatch(output: StreamOutput, requestId: number, reader: ByteReader): DoorStream {
  reader.varint();
  const creditBytes = reader.varint();
  const request = readWatch(reader);
  checkUserKey(request.start);
  checkUserEnd(request.end);
  return new WatchStream(output, requestId, request, creditBytes);
}

class WatchStream implements DoorStream {
  private readonly output: StreamOutput;
  private readonly requestId: number;
  private readonly request: WatchRequest;
  private readonly encoder: BatchEncoder;
  private credit: number;
  private handle: WatchHandle | undefined;
  /**
   * Batches that cannot be sent yet, because the start revision is unknown or there is no credit. The service
   * pauses after the first.
   */
  private queued: WatchBatch[] = [];
  /** True while the service waits for `resume()`. */
  private paused = false;
  private ended = false;

  constructor(output: StreamOutput, requestId: number, request: WatchRequest, creditBytes: number) {
    this.output = output;
    this.requestId = requestId;
    this.request = request;
    this.encoder = output.batchForm ?? DEFAULT_BATCH_ENCODER;
    this.credit = Math.min(creditBytes, MAX_CREDIT_BYTES);
  }

  start(): void {
    const sink = {
      deliver: (batch: WatchBatch) => this.deliver(batch),
      end: (error: Error) => this.end(asKvError(error)),
    };
    const { context, identity, caller, request } = this.output;
    context.service.watch(this.request, sink, { identity, caller, request }).then(
      (handle) => this.onOpened(handle),
      (error) => this.end(asKvError(error)),
    );
  }

  grant(creditBytes: number): void {
    this.credit = Math.min(this.credit + creditBytes, MAX_CREDIT_BYTES);
    this.onDrain();
  }

  onDrain(): void {
    if (!this.paused || this.handle === undefined) return;
    this.sendQueued();
    if (this.queued.length > 0 || this.ended || !this.mayContinue()) return;
    this.paused = false;
    this.handle.resume();
  }

  private sendQueued(): void {
    while (this.queued.length > 0 && !this.ended && this.mayContinue()) this.send(this.queued.shift()!);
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
    this.queued = [];
    this.handle?.cancel();
  }

  private onOpened(handle: WatchHandle): void {
    if (this.ended) {
      handle.cancel();
      return;
    }
    this.handle = handle;
    this.send({ revision: Math.max(0, handle.fromRevision - 1), events: [] });
    this.onDrain();
  }

  private deliver(batch: WatchBatch): boolean {
    if (this.ended) return false;
    for (const part of this.encoder.split(batch)) this.queued.push(part);
    if (this.handle !== undefined) this.sendQueued();
    this.paused = this.queued.length > 0 || !this.mayContinue();
    return !this.paused;
  }

  private mayContinue(): boolean {
    return this.credit > 0 && this.output.hasRoom;
  }

  private send(batch: WatchBatch): void {
    const partBytes = Math.min(PART_BYTES, this.output.maxFrameBytes * this.encoder.fill);
    const count = batch.events.length;
    let from = 0;
    do {
      let to = from;
      for (let bytes = 0; to < count && (to === from || bytes < partBytes); to++) {
        bytes += eventBytes(batch, to);
        // The event that would overflow the part begins the next one.
        if (to > from && bytes > partBytes) break;
      }
      const start = beginFrame(this.output.out, OPCODE.STREAM_DATA, this.requestId);
      try {
        this.encoder.write(this.output.out, batch, from, to, to < count);
      } catch (error) {
        // Discard the partial frame, which would corrupt all later frames.
        this.output.out.truncate(start);
        this.end(asKvError(error));
        return;
      }
      const sizeBytes = this.output.endStreamFrame(start);
      if (sizeBytes === undefined) {
        const details = { revision: batch.events[from]?.record.modRevision ?? batch.revision };
        this.end(new KvError('FRAME_TOO_LARGE', 'an event is longer than the client takes', { details }));
        return;
      }
      this.credit -= sizeBytes;
      from = to;
    } while (from < count);
    this.output.flushSoon();
  }
}

function eventBytes(batch: WatchBatch, index: number): number {
  const { record, previous } = batch.events[index]!;
  const before = previous === undefined ? 0 : previous.key.length + previous.value.length;
  return record.key.length + record.value.length + before + 64;
}

/**
 * Serves a SCAN on the TCP door: streams pages of one revision under credit-based flow control.
 *
 * Invariants:
 * - All pages are read at the revision of the first page.
 * - At most one fetch is in flight, and none starts while the credit is used up or the output is full.
 * - A page never exceeds the frame size limit.
 */
import { KvError } from '../../foundation/errors.ts';
import { keyAfter } from '../../foundation/record.ts';
import type { CallOptions } from '../../service/service.ts';
import type { ByteReader } from '../../wire/bytes/varint.ts';
import { readScan, writePage } from '../../wire/client/client_codec.ts';
import { beginFrame, endFrame, OPCODE } from '../../wire/client/client_frames.ts';
import { asKvError } from '../../wire/error_codec.ts';
import type { ScanPageRequest, ScanPageResponse } from '../../wire/messages/messages.ts';
import { callOptionsOf, checkUserEnd, checkUserKey } from './requests.ts';
import { type DoorStream, MAX_CREDIT_BYTES, type StreamOutput } from './stream_output.ts';

const MAX_PAGE_BYTES = 4 * 1024 * 1024;
const MAX_PAGE_RECORDS = 10_000;

/** @throws KvError PROTOCOL, INVALID_ARGUMENT */
export function openScan(output: StreamOutput, requestId: number, reader: ByteReader): DoorStream {
  const timeoutMs = reader.varint();
  const creditBytes = reader.varint();
  const request = readScan(reader);
  checkUserKey(request.start);
  checkUserEnd(request.end);
  if (request.limit === 0) throw new KvError('INVALID_ARGUMENT', 'limit is 0, allowed: at least 1');
  if (request.maxBytes === 0) throw new KvError('INVALID_ARGUMENT', 'maxBytes is 0, allowed: at least 1');
  return new ScanStream(output, requestId, request, creditBytes, callOptionsOf(timeoutMs, output));
}

class ScanStream implements DoorStream {
  private readonly output: StreamOutput;
  private readonly requestId: number;
  private readonly call: CallOptions;
  /** True if the client granted no credit. It then gets a single page in a RESULT frame. */
  private readonly singlePage: boolean;
  private request: ScanPageRequest;
  private credit: number;
  private fetching = false;
  private ended = false;

  constructor(
    output: StreamOutput,
    requestId: number,
    request: ScanPageRequest,
    creditBytes: number,
    call: CallOptions,
  ) {
    this.output = output;
    this.requestId = requestId;
    this.request = request;
    this.singlePage = creditBytes === 0;
    this.credit = Math.min(creditBytes, MAX_CREDIT_BYTES);
    this.call = call;
  }

  start(): void {
    this.fetch();
  }

  grant(creditBytes: number): void {
    this.credit = Math.min(this.credit + creditBytes, MAX_CREDIT_BYTES);
    this.onDrain();
  }

  onDrain(): void {
    if (!this.fetching && !this.ended && this.mayContinue()) this.fetch();
  }

  end(error: KvError | undefined): void {
    if (this.ended) return;
    this.ended = true;
    if (error !== undefined) {
      this.output.writeError(this.singlePage ? OPCODE.ERROR : OPCODE.STREAM_END, this.requestId, error);
    } else if (this.singlePage) {
      this.output.writeError(
        OPCODE.ERROR,
        this.requestId,
        new KvError('CANCELLED', 'the scan was cancelled'),
      );
    } else {
      endFrame(this.output.out, beginFrame(this.output.out, OPCODE.STREAM_END, this.requestId));
    }
    this.output.streamEnded(this.requestId);
  }

  abandon(): void {
    this.ended = true;
  }

  private mayContinue(): boolean {
    return this.singlePage || (this.credit > 0 && this.output.hasRoom);
  }

  private fetch(): void {
    this.fetching = true;
    try {
      const page = this.output.context.service.scan(
        {
          ...this.request,
          limit: Math.min(this.request.limit, MAX_PAGE_RECORDS),
          maxBytes: Math.min(
            this.request.maxBytes,
            MAX_PAGE_BYTES,
            Math.max(1, this.output.maxFrameBytes >> 2),
            this.singlePage ? MAX_PAGE_BYTES : this.output.roomBytes,
          ),
        },
        this.call,
      );
      if (page instanceof Promise) {
        page.then(
          (fetched) => this.deliver(fetched),
          (error) => this.end(asKvError(error)),
        );
      } else {
        this.deliver(page);
      }
    } catch (error) {
      this.end(asKvError(error));
    }
  }

  /** Writes a page synchronously, because its bytes are valid only in the current event loop turn. */
  private deliver(page: ScanPageResponse): void {
    this.fetching = false;
    if (this.ended) return;
    const { out } = this.output;
    const start = beginFrame(out, this.singlePage ? OPCODE.RESULT : OPCODE.STREAM_DATA, this.requestId);
    try {
      writePage(out, page);
    } catch (error) {
      // Discard the partial frame, which would corrupt all later frames.
      out.truncate(start);
      this.end(asKvError(error));
      return;
    }
    const sizeBytes = this.output.endStreamFrame(start);
    if (sizeBytes === undefined) {
      // `maxBytes` counts neither the records' metadata nor the record that crosses it.
      const records = page.records.slice(0, page.records.length >> 1);
      if (records.length > 0) this.deliver({ ...page, records, more: true });
      else this.end(new KvError('FRAME_TOO_LARGE', 'an entry of the scan is longer than the client takes'));
      return;
    }
    if (this.singlePage) {
      this.ended = true;
      this.output.streamEnded(this.requestId);
      return;
    }
    this.credit -= sizeBytes;
    const last = page.records.at(-1);
    const limit = this.request.limit - page.records.length;
    if (!page.more || limit <= 0 || last === undefined) {
      this.end(undefined);
      return;
    }
    const rest = { ...this.request, revision: page.revision, atTimeMs: undefined, limit };
    this.request = rest.reverse
      ? { ...rest, end: Uint8Array.from(last.key) }
      : { ...rest, start: keyAfter(last.key) };
    this.output.flushSoon();
    // Yield before the next page, so that a scan does not starve other requests.
    this.output.context.ports.timers.afterIo(() => this.onDrain());
  }
}

/**
 * Streams ranges that are too large to buffer. The range is read twice at one revision, page by page: first
 * to measure and count it, then to send it.
 *
 * Only key order is supported, because any other sort needs all records first.
 */
import type { Ports } from '../../../../foundation/ports.ts';
import type { CallOptions, Service } from '../../../../service/service.ts';
import type { RangePageRequest, RangePageResponse } from '../../../../wire/messages/messages.ts';
import { ByteOutput } from '../../../http2/byte_output.ts';
import { etcdError } from '../../etcd_errors.ts';
import { LargeResponse, MAX_MESSAGE_BYTES } from '../../large_response.ts';
import { RangeResponse, type ResponseHeader } from '../../messages/kv.ts';
import { keyValueOf } from '../context/etcd_context.ts';

const SCRATCH_BYTES = 512 * 1024;

/** Results of an earlier, truncated read of the range. */
export interface PriorRead {
  /** The revision at which the range was read. */
  readonly revision: number;
  /** The revision to report in the response header. */
  readonly headerRevision: number;
  readonly count: number;
}

export class LongRange {
  readonly #service: Service;
  readonly #ports: Ports;
  readonly #request: RangePageRequest;
  readonly #options: CallOptions;

  constructor(service: Service, ports: Ports, request: RangePageRequest, options: CallOptions) {
    this.#service = service;
    this.#ports = ports;
    this.#request = request;
    this.#options = options;
  }

  /**
   * Measures the range and returns a response that streams it.
   * @throws GrpcError RequestTooLarge, or any read error
   */
  async toResponse(header: (revision: number) => ResponseHeader, prior?: PriorRead): Promise<LargeResponse> {
    const { revision, limit } = this.#request;
    const maxRecords = limit === 0 ? Number.POSITIVE_INFINITY : limit;
    const scratch = new ByteOutput(SCRATCH_BYTES);
    let readAt = 0;
    let seen = 0;
    let matched = 0;
    let listBytes = 0;
    for await (const page of this.#pages(prior?.revision)) {
      readAt = page.revision;
      seen += page.seen;
      scratch.reset();
      RangeResponse.encode(scratch, pageToMessage(page, Math.max(0, maxRecords - matched)));
      listBytes += scratch.length;
      matched += page.records.length;
      if (matched > maxRecords && prior !== undefined) break;
    }
    if (listBytes > MAX_MESSAGE_BYTES - SCRATCH_BYTES) throw etcdError('RequestTooLarge');
    const headerRevision =
      prior?.headerRevision ?? (revision === 0 ? readAt : this.#service.summary().revision);
    return new LargeResponse({
      head: RangeResponse.create({
        header: header(headerRevision),
        more: matched > maxRecords,
        count: prior?.count ?? seen,
      }),
      list: 'kvs',
      listBytes,
      pages: () => this.#messages(readAt, maxRecords),
    });
  }

  async *#messages(revision: number, maxRecords: number): AsyncGenerator<RangeResponse, void, void> {
    let left = maxRecords;
    for await (const page of this.#pages(revision)) {
      yield pageToMessage(page, left);
      left -= page.records.length;
      if (left <= 0) return;
    }
  }

  /** Yields the range's pages. `revision`, if set, is one at which this node has already read the range. */
  async *#pages(revision: number | undefined): AsyncGenerator<RangePageResponse, void, void> {
    const readAt = { level: 'eventual', minRevision: 0, atTimeMs: undefined } as const;
    let request = { ...this.#request, limit: 0, ...(revision !== undefined && { ...readAt, revision }) };
    for (;;) {
      const page = await this.#service.rangePage(request, this.#options);
      yield page;
      if (page.rest === undefined) return;
      request = { ...request, ...readAt, ...page.rest, revision: page.revision };
      await new Promise<void>((resolve) => this.#ports.timers.afterIo(resolve));
    }
  }
}

function pageToMessage({ records }: RangePageResponse, maxRecords: number): RangeResponse {
  return RangeResponse.create({ kvs: records.slice(0, maxRecords).map((record) => keyValueOf(record)) });
}

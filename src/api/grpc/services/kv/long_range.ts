/**
 * Streams ranges that are too large to buffer. The range is read twice at one revision, page by page: first
 * to measure and count it, then to send it.
 *
 * Only key order is supported, because any other sort needs all records first.
 */
import type { Ports } from '../../../../ports.ts';
import type { CallOptions, Service } from '../../../../service/service.ts';
import type { RangePageRequest, RangePageResponse } from '../../../../wire/messages/messages.ts';
import { ByteOutput } from '../../../http2/byte_output.ts';
import { etcdError } from '../../etcd_errors.ts';
import { LongAnswer, MAX_MESSAGE_BYTES } from '../../long_answer.ts';
import { RangeResponse, type ResponseHeader } from '../../messages/kv.ts';
import { keyValueOf } from '../context/etcd_context.ts';

const SCRATCH_BYTES = 512 * 1024;

/** Results of an earlier, truncated read of the range. */
export interface KnownOfRange {
  /** The revision at which the range was read. */
  readonly revision: number;
  /** The revision to report in the response header. */
  readonly told: number;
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
  async answer(header: (revision: number) => ResponseHeader, known?: KnownOfRange): Promise<LongAnswer> {
    const { revision, limit } = this.#request;
    const most = limit === 0 ? Number.POSITIVE_INFINITY : limit;
    const scratch = new ByteOutput(SCRATCH_BYTES);
    let shown = 0;
    let seen = 0;
    let passed = 0;
    let listBytes = 0;
    for await (const page of this.#pages(known?.revision)) {
      shown = page.revision;
      seen += page.seen;
      scratch.reset();
      RangeResponse.encode(scratch, partOf(page, Math.max(0, most - passed)));
      listBytes += scratch.length;
      passed += page.records.length;
      if (passed > most && known !== undefined) break;
    }
    if (listBytes > MAX_MESSAGE_BYTES - SCRATCH_BYTES) throw etcdError('RequestTooLarge');
    const told = known?.told ?? (revision === 0 ? shown : this.#service.summary().revision);
    return new LongAnswer({
      head: RangeResponse.create({ header: header(told), more: passed > most, count: known?.count ?? seen }),
      list: 'kvs',
      listBytes,
      pages: () => this.#parts(shown, most),
    });
  }

  async *#parts(revision: number, most: number): AsyncGenerator<RangeResponse, void, void> {
    let left = most;
    for await (const page of this.#pages(revision)) {
      yield partOf(page, left);
      left -= page.records.length;
      if (left <= 0) return;
    }
  }

  /** Yields the range's pages. `revision`, if set, is one at which this node has already read the range. */
  async *#pages(revision: number | undefined): AsyncGenerator<RangePageResponse, void, void> {
    const shown = { level: 'eventual', minRevision: 0, atTimeMs: undefined } as const;
    let request = { ...this.#request, limit: 0, ...(revision !== undefined && { ...shown, revision }) };
    for (;;) {
      const page = await this.#service.rangePage(request, this.#options);
      yield page;
      if (page.rest === undefined) return;
      request = { ...request, ...shown, ...page.rest, revision: page.revision };
      await new Promise<void>((resolve) => this.#ports.timers.afterIo(resolve));
    }
  }
}

function partOf({ records }: RangePageResponse, most: number): RangeResponse {
  return RangeResponse.create({ kvs: records.slice(0, most).map((record) => keyValueOf(record)) });
}

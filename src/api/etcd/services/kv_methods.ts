/**
 * etcd's KV service: ranges and writes.
 *
 * Single-key reads take a fast path. The record may be a view that is valid only in the current event loop
 * turn, so the response is encoded in the same turn.
 */

import { KvError } from '../../../foundation/errors.ts';
import { BatchSize } from '../../../foundation/pacing/batch_size.ts';
import { withRestarts } from '../../../foundation/pacing/restarted_read.ts';
import { nextTurn } from '../../../foundation/pacing/turns.ts';
import type { Ports } from '../../../foundation/ports.ts';
import { compareKeys, type MaybePromise } from '../../../foundation/record.ts';
import type { CommandResult, DeleteResult } from '../../../kv/model/command.ts';
import { INTERNAL_IDENTITY } from '../../../service/identity.ts';
import type { CallOptions, Service } from '../../../service/service.ts';
import { throwIfFailed } from '../../../service/service.ts';
import { encodeCommand, encodePut } from '../../../wire/commands/command_codec.ts';
import { NO_WRITE_ID } from '../../../wire/commands/operation_codec.ts';
import type {
  GetResponse,
  RangePageRequest,
  RangePageResponse,
  RangeRequest as RangeToRead,
} from '../../../wire/messages/messages.ts';
import { ByteOutput } from '../../http2/byte_output.ts';
import { etcdError } from '../etcd_errors.ts';
import { LargeResponse, MAX_MESSAGE_BYTES } from '../large_response.ts';
import {
  CompactionRequest,
  CompactionResponse,
  DeleteRangeRequest,
  DeleteRangeResponse,
  PutRequest,
  PutResponse,
  RangeRequest,
  RangeResponse,
  type ResponseHeader,
  TxnRequest,
  TxnResponse,
} from '../messages/kv.ts';
import { type CallContext, type ServiceTable, unary } from '../method.ts';
import {
  callOptionsOf,
  type EtcdContext,
  keyValueOf,
  ResponseHeaders,
  storedEndOf,
  storedKeyOf,
} from './etcd_context.ts';
import { deleteOf, putOf, responsesOf, selectionOf, txnBodyOf } from './kv_operations.ts';

/** Typical encoded size of a response header, and of a record without its key and value. */
const HEADER_BYTES = 64;
const KEY_VALUE_BYTES = 48;
/** Range responses above this size are streamed instead of buffered. */
const MAX_BUFFERED_BYTES = 32 * 1024 * 1024;

export function kvService(context: EtcdContext, ports: Ports): ServiceTable {
  const kv = new KvMethods(context, ports);
  return {
    name: 'etcdserverpb.KV',
    methods: [
      unary('Range', RangeRequest, RangeResponse, (request, call) => kv.range(request, call), rangeBytes),
      unary('Put', PutRequest, PutResponse, (request, call) => kv.put(request, call)),
      unary('DeleteRange', DeleteRangeRequest, DeleteRangeResponse, (request, call) =>
        kv.deleteRange(request, call),
      ),
      unary('Txn', TxnRequest, TxnResponse, (request, call) => kv.txn(request, call)),
      unary('Compact', CompactionRequest, CompactionResponse, (request, call) => kv.compact(request, call)),
    ],
  };
}

class KvMethods {
  readonly #context: EtcdContext;
  readonly #ports: Ports;
  readonly #headers: ResponseHeaders;

  constructor(context: EtcdContext, ports: Ports) {
    this.#context = context;
    this.#ports = ports;
    this.#headers = new ResponseHeaders(context.service);
  }

  put(request: PutRequest, call: CallContext): Promise<PutResponse> {
    const command = putCommand(request);
    this.#headers.requireLeader(call);
    return this.#write(command, call).then((result) => {
      if (result.type !== 'put') throw unexpectedResultError(result);
      const { previous } = result;
      return {
        header: this.#headers.header(result.revision),
        prev_kv: previous === undefined ? undefined : keyValueOf(previous),
      };
    });
  }

  async txn(request: TxnRequest, call: CallContext): Promise<TxnResponse> {
    const command = encodeCommand({ type: 'txn', id: NO_WRITE_ID, ...txnBodyOf(request) });
    this.#headers.requireLeader(call);
    const result = await this.#write(command, call);
    if (result.type !== 'txn') throw unexpectedResultError(result);
    return {
      header: this.#headers.header(result.revision),
      succeeded: result.succeeded,
      responses: responsesOf(result),
    };
  }

  async compact(request: CompactionRequest, call: CallContext): Promise<CompactionResponse> {
    const { service } = this.#context;
    const { physical } = request;
    const options = callOptionsOf(service, call);
    // Revisions below 1 count as already compacted.
    if (request.revision <= 0) throw etcdError('Compacted');
    const revision = await service.compact({ revision: request.revision, physical }, options);
    return { header: this.#headers.header(revision) };
  }

  #write(command: Uint8Array, call: CallContext) {
    const { service } = this.#context;
    return Promise.resolve(service.write(command, callOptionsOf(service, call))).then(throwIfFailed);
  }

  async deleteRange(request: DeleteRangeRequest, call: CallContext): Promise<DeleteRangeResponse> {
    const operation = deleteOf(request);
    const { key, end } = operation;
    this.#headers.requireLeader(call);
    // An empty range deletes nothing, so only read the revision for the header.
    if (isEmptyRange(key, end)) {
      const { revision } = await this.#get(key, 0, false, callOptionsOf(this.#context.service, call));
      return DeleteRangeResponse.create({ header: this.#headers.header(revision) });
    }
    const remove = async (range: { key: Uint8Array; end: Uint8Array | undefined }): Promise<DeleteResult> => {
      const command = encodeCommand({
        type: 'write',
        id: NO_WRITE_ID,
        operation: { ...operation, ...range },
      });
      const result = await this.#write(command, call);
      if (result.type !== 'delete') throw unexpectedResultError(result);
      return result;
    };
    let result: DeleteResult;
    try {
      result = await remove({ key, end });
    } catch (error) {
      const isTooLarge = error instanceof KvError && error.code === 'REQUEST_TOO_LARGE';
      // With `prevKv` the delete cannot be split, because one response must hold all deleted records.
      if (!isTooLarge || end === undefined || operation.prevKv) throw error;
      const { service } = this.#context;
      const options = { service, ports: this.#ports, call: callOptionsOf(service, call), remove };
      const { deleted, revision } = await deleteLongRange({ key, end }, options);
      return DeleteRangeResponse.create({ header: this.#headers.header(revision), deleted });
    }
    return {
      header: this.#headers.header(result.revision),
      deleted: result.deleted,
      prev_kvs: result.previous.map((record) => keyValueOf(record)),
    };
  }

  range(request: RangeRequest, call: CallContext): MaybePromise<RangeResponse | LargeResponse> {
    const key = storedKeyOf(request.key);
    const end = storedEndOf(request.range_end);
    const selection = selectionOf(request);
    this.#headers.requireLeader(call);
    const { service } = this.#context;
    const options = callOptionsOf(service, call);
    // A negative revision means the latest, like 0.
    const revision = Math.max(0, request.revision);
    if (isEmptyRange(key, end)) {
      const lookup = this.#get(key, revision, request.serializable, options);
      return Promise.resolve(lookup).then((resolved) =>
        RangeResponse.create({ header: this.#headers.header(resolved.revision) }),
      );
    }
    if (end === undefined && !hasFilter(request)) {
      const lookup = this.#get(key, revision, request.serializable, options);
      return lookup instanceof Promise
        ? lookup.then((resolved) => this.#singleKeyResponse(request, resolved))
        : this.#singleKeyResponse(request, lookup);
    }
    const level = request.serializable ? 'eventual' : 'linearizable';
    return this.#range({ ...selection, key, end, level, minRevision: 0, revision, maxBytes: 0 }, options);
  }

  #range(query: RangeToRead, options: CallOptions): Promise<RangeResponse | LargeResponse> {
    const responseMemory = query.end && options.responseMemory?.forPages?.();
    const paged = responseMemory === undefined ? options : { ...options, responseMemory };
    return withRestarts(query, () => this.#readRange(query, paged));
  }

  /** Reads a range. Results up to `MAX_BUFFERED_BYTES` are buffered, and larger ones are streamed. */
  async #readRange(query: RangeToRead, options: CallOptions): Promise<RangeResponse | LargeResponse> {
    const { service } = this.#context;
    const { end, limit, revision, sortTarget } = query;
    const header = (headerRevision: number): ResponseHeader => this.#headers.header(headerRevision);
    // Only key order can be streamed. Any other sort order needs all records first.
    const canStream = end !== undefined && sortTarget === 'key';
    const streamRange = (known?: PriorRead): Promise<LargeResponse> =>
      new LongRange(service, this.#ports, { ...query, end: end ?? query.key }, options).toResponse(
        header,
        known,
      );
    let result: Awaited<ReturnType<typeof service.range>>;
    try {
      result = await service.range(canStream ? { ...query, maxBytes: MAX_BUFFERED_BYTES } : query, options);
    } catch (error) {
      if (canStream && error instanceof KvError && error.code === 'REQUEST_TOO_LARGE') return streamRange();
      throw error;
    }
    const { records, more, count, revision: told } = result;
    if (canStream && more && records.length < limit)
      return streamRange({ revision: revision || told, headerRevision: told, count });
    return { header: header(told), kvs: records.map((record) => keyValueOf(record)), more, count };
  }

  #get(key: Uint8Array, revision: number, serializable: boolean, options: CallOptions) {
    const level = serializable ? 'eventual' : 'linearizable';
    return this.#context.service.get({ key, level, minRevision: 0, revision }, options);
  }

  #singleKeyResponse(request: RangeRequest, { revision, record }: GetResponse): RangeResponse {
    const header = this.#headers.header(revision);
    if (record === undefined) return { header, kvs: [], more: false, count: 0 };
    const kvs = request.count_only ? [] : [keyValueOf(record, request.keys_only)];
    return { header, kvs, more: false, count: 1 };
  }
}

function rangeBytes({ kvs }: RangeResponse): number {
  let bytes = HEADER_BYTES;
  for (const { key, value } of kvs) bytes += key.length + value.length + KEY_VALUE_BYTES;
  return bytes;
}

/** Encodes a put. A plain put is encoded directly, without an intermediate command object. */
function putCommand(request: PutRequest): Uint8Array {
  if (request.lease === 0n && !request.ignore_value && !request.ignore_lease) {
    if (request.key.length === 0) throw etcdError('EmptyKey');
    return encodePut(request.key, request.value, 0, 0, 0, 0, request.prev_kv);
  }
  return encodeCommand({ type: 'write', id: NO_WRITE_ID, operation: putOf(request) });
}

function hasFilter(request: RangeRequest): boolean {
  return (
    request.min_mod_revision !== 0 ||
    request.max_mod_revision !== 0 ||
    request.min_create_revision !== 0 ||
    request.max_create_revision !== 0
  );
}

function isEmptyRange(key: Uint8Array, end: Uint8Array | undefined): boolean {
  return end !== undefined && compareKeys(key, end) >= 0;
}

function unexpectedResultError(result: CommandResult): KvError {
  return new KvError('INTERNAL', `unexpected write result '${result.type}'`);
}

const SCRATCH_BYTES = 512 * 1024;

/** Results of an earlier, truncated read of the range. */
interface PriorRead {
  /** The revision at which the range was read. */
  readonly revision: number;
  /** The revision to report in the response header. */
  readonly headerRevision: number;
  readonly count: number;
}

/**
 * Streams ranges that are too large to buffer. The range is read twice at one revision, page by page: first
 * to measure and count it, then to send it.
 *
 * Only key order is supported, because any other sort needs all records first.
 */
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
    let readAt = 0;
    let seen = 0;
    let matched = 0;
    let listBytes = 0;
    await this.#eachPage(prior?.revision, (page) => {
      readAt = page.revision;
      seen += page.seen;
      const scratch = new ByteOutput(SCRATCH_BYTES);
      RangeResponse.encode(scratch, pageToMessage(page, Math.max(0, maxRecords - matched)));
      listBytes += scratch.length;
      matched += page.records.length;
      return matched <= maxRecords || prior === undefined;
    });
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
      eachPage: (send) => this.#eachMessage(readAt, maxRecords, send),
    });
  }

  #eachMessage(
    revision: number,
    maxRecords: number,
    send: (message: RangeResponse) => MaybePromise<boolean>,
  ): Promise<void> {
    let left = maxRecords;
    return this.#eachPage(revision, (page) => {
      const sent = send(pageToMessage(page, left));
      left -= page.records.length;
      return left > 0 && sent;
    });
  }

  /** `revision`, if set, is one at which this node has already read the range. */
  async #eachPage(revision: number | undefined, use: PageUser): Promise<void> {
    const readAt = { level: 'eventual', minRevision: 0, atTimeMs: undefined } as const;
    let request = { ...this.#request, limit: 0, ...(revision !== undefined && { ...readAt, revision }) };
    for (;;) {
      const used = await this.#usePage(request, use);
      if (!(await used.goesOn) || used.rest === undefined) return;
      request = { ...request, ...readAt, ...used.rest, revision: used.revision };
      await nextTurn(this.#ports.timers);
    }
  }

  /** The page lives only in this call, which ends before the client is awaited. */
  async #usePage(request: RangePageRequest, use: PageUser) {
    const page = await this.#service.rangePage(request, this.#options);
    return { goesOn: use(page), rest: page.rest, revision: page.revision };
  }
}

/** Returns whether the next page is wanted. */
type PageUser = (page: RangePageResponse) => MaybePromise<boolean>;

function pageToMessage({ records }: RangePageResponse, maxRecords: number): RangeResponse {
  return RangeResponse.create({ kvs: records.slice(0, maxRecords).map((record) => keyValueOf(record)) });
}

const KEYS_ONLY = selectionOf(RangeRequest.create({ keys_only: true }));
/** Initial number of keys per command. It is halved while the leader rejects the command as too large. */
const MAX_KEYS_PER_COMMAND = 50_000;

interface KeyRange {
  readonly key: Uint8Array;
  readonly end: Uint8Array;
}

interface LongDeleteOptions {
  readonly service: Service;
  readonly ports: Ports;
  readonly call: CallOptions;
  /**
   * Deletes a range with a single command.
   * @throws KvError REQUEST_TOO_LARGE if the range has too many keys
   */
  readonly remove: (range: KeyRange) => Promise<DeleteResult>;
}

/**
 * Deletes a range that is too large for one command, with a sequence of commands in key order.
 *
 * Invariants:
 * - Only keys within the range are deleted.
 * - A failure after a partial delete sets `maybeApplied`.
 * - A key written concurrently into the part already deleted survives.
 *
 * Resolves to the number of deleted keys and the revision of the last command.
 */
async function deleteLongRange(
  range: KeyRange,
  options: LongDeleteOptions,
): Promise<{ readonly deleted: number; readonly revision: number }> {
  const size = new BatchSize(MAX_KEYS_PER_COMMAND);
  let deleted = 0;
  for (let remaining: KeyRange | undefined = range; ;) {
    try {
      const [first, rest]: readonly [KeyRange, KeyRange | undefined] = await splitRange(
        remaining,
        size.items,
        options,
      );
      const result = await options.remove(first);
      deleted += result.deleted;
      if (rest === undefined) return { deleted, revision: result.revision };
      remaining = rest;
    } catch (error) {
      if (!size.halveFor(error)) throw deleted === 0 ? error : partialDeleteError(error, deleted);
    }
  }
}

/** Splits a range into a first part of about `maxKeys` keys and the remainder, if any. */
async function splitRange(
  range: KeyRange,
  maxKeys: number,
  { service, ports, call }: LongDeleteOptions,
): Promise<readonly [KeyRange, KeyRange | undefined]> {
  let remaining = range;
  for (let keys = 0; ;) {
    const page = await service.rangePage(
      {
        ...KEYS_ONLY,
        ...remaining,
        level: 'linearizable',
        minRevision: 0,
        revision: 0,
        limit: maxKeys - keys,
      },
      // Read with the internal identity, because the caller may lack read permission. It never sees these
      // keys.
      { ...call, identity: INTERNAL_IDENTITY },
    );
    if (page.rest === undefined) return [range, undefined];
    keys += page.seen;
    remaining = page.rest;
    if (keys >= maxKeys) return [{ key: range.key, end: remaining.key }, remaining];
    await nextTurn(ports.timers);
  }
}

function partialDeleteError(error: unknown, deleted: number): unknown {
  if (!(error instanceof KvError)) return error;
  return new KvError(error.code, `range delete failed after deleting ${deleted} keys: ${error.message}`, {
    maybeApplied: true,
    details: error.details,
    cause: error,
  });
}

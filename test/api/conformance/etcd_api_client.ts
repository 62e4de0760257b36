/**
 * Conformance adapter for the etcd door over any transport. Converts etcd's messages and errors to the
 * suite's types.
 */
import { ETCD_ERRORS, toGrpcError } from '../../../src/api/etcd/etcd_errors.ts';
import {
  CompactionRequest,
  CompactionResponse,
  type Compare,
  Compare as CompareMessage,
  DeleteRangeRequest,
  DeleteRangeResponse,
  type KeyValue,
  PutRequest,
  PutResponse,
  RangeRequest,
  RangeResponse,
  type RequestOp,
  RequestOp as RequestOpMessage,
  type ResponseHeader,
  type ResponseOp,
  TxnRequest,
  TxnResponse,
} from '../../../src/api/etcd/messages/kv.ts';
import {
  LeaseGrantRequest,
  LeaseGrantResponse,
  LeaseKeepAliveRequest,
  LeaseKeepAliveResponse,
  LeaseLeasesRequest,
  LeaseLeasesResponse,
  LeaseRevokeRequest,
  LeaseRevokeResponse,
  LeaseTimeToLiveRequest,
  LeaseTimeToLiveResponse,
} from '../../../src/api/etcd/messages/lease.ts';
import { WatchCreateRequest, WatchRequest, WatchResponse } from '../../../src/api/etcd/messages/watch.ts';
import type { MessageType } from '../../../src/api/etcd/protobuf/message_type.ts';
import type { KeySelection } from '../../../src/client/types/store_types.ts';
import { type ErrorCode, KvError } from '../../../src/foundation/errors.ts';
import { prefixEnd } from '../../../src/kv/model/keyspace.ts';
import { bytes, text } from '../../support/bytes.ts';
import {
  type ApiClient,
  type ApiCompare,
  type ApiDelete,
  type ApiEntry,
  type ApiEvent,
  type ApiOperation,
  type ApiPut,
  type ApiRange,
  type ApiResponse,
  type ApiResult,
  type ApiTxn,
  type ApiWatch,
  ConformanceError,
} from './api_client.ts';
import { type EtcdMethod, EtcdStatusError, type EtcdTransport } from './etcd_transport.ts';

const NO_BYTES = new Uint8Array(0);

function method<Q extends object, R extends object>(
  path: string,
  request: MessageType<Q>,
  response: MessageType<R>,
): EtcdMethod<Q, R> {
  return { path: `/etcdserverpb.${path}`, request, response };
}

const RANGE = method('KV/Range', RangeRequest, RangeResponse);
const PUT = method('KV/Put', PutRequest, PutResponse);
const DELETE = method('KV/DeleteRange', DeleteRangeRequest, DeleteRangeResponse);
const TXN = method('KV/Txn', TxnRequest, TxnResponse);
const COMPACT = method('KV/Compact', CompactionRequest, CompactionResponse);
const GRANT = method('Lease/LeaseGrant', LeaseGrantRequest, LeaseGrantResponse);
const REVOKE = method('Lease/LeaseRevoke', LeaseRevokeRequest, LeaseRevokeResponse);
const KEEP_ALIVE = method('Lease/LeaseKeepAlive', LeaseKeepAliveRequest, LeaseKeepAliveResponse);
const TIME_TO_LIVE = method('Lease/LeaseTimeToLive', LeaseTimeToLiveRequest, LeaseTimeToLiveResponse);
const LEASES = method('Lease/LeaseLeases', LeaseLeasesRequest, LeaseLeasesResponse);
const WATCH = method('Watch/Watch', WatchRequest, WatchResponse);

/** The error codes that the suite provokes and recognizes by their etcd message. */
const CODES: readonly ErrorCode[] = [
  'REQUEST_TOO_LARGE',
  'DUPLICATE_KEY',
  'COMPACTED',
  'FUTURE_REVISION',
  'KEY_NOT_FOUND',
  'TOO_MANY_OPERATIONS',
  'LEASE_NOT_FOUND',
  'LEASE_EXISTS',
  'LEASE_TTL_TOO_LARGE',
];
const SORT_TARGETS = ['key', 'version', 'createRevision', 'modRevision', 'value'];
const RELATIONS = ['=', '>', '<', '!='];

export class EtcdApiClient implements ApiClient {
  readonly name: string;
  readonly #transport: EtcdTransport;

  constructor(transport: EtcdTransport) {
    this.name = transport.name;
    this.#transport = transport;
  }

  reportedCode(code: ErrorCode): ErrorCode {
    const { code: status, message } = toGrpcError(new KvError(code, ''));
    return findErrorCode(status, message) ?? code;
  }

  async run(operation: ApiOperation): Promise<ApiResponse> {
    switch (operation.type) {
      case 'put': {
        const { header, prev_kv } = await this.#unaryCall(PUT, toPutRequest(operation));
        return toResponse(header, toPutResult(prev_kv));
      }
      case 'delete': {
        const response = await this.#unaryCall(DELETE, toDeleteRequest(operation));
        return toResponse(response.header, toDeleteResult(response));
      }
      case 'range': {
        const response = await this.#unaryCall(RANGE, toRangeRequest(operation));
        return toResponse(response.header, toRangeResult(response));
      }
      case 'txn': {
        const response = await this.#unaryCall(TXN, toTxnRequest(operation));
        return toResponse(response.header, toTxnResult(response));
      }
    }
  }

  async compact(revision: number): Promise<void> {
    await this.#unaryCall(COMPACT, CompactionRequest.create({ revision }));
  }

  async grant(id: bigint, ttlMs: number): Promise<number> {
    return (
      (await this.#unaryCall(GRANT, LeaseGrantRequest.create({ ID: id, TTL: ttlMs / 1_000 }))).TTL * 1_000
    );
  }

  async revoke(id: bigint): Promise<void> {
    await this.#unaryCall(REVOKE, LeaseRevokeRequest.create({ ID: id }));
  }

  async lease(id: bigint): Promise<{ ttlMs: number; keys: string[] } | undefined> {
    const { TTL, grantedTTL, keys } = await this.#unaryCall(
      TIME_TO_LIVE,
      LeaseTimeToLiveRequest.create({ ID: id, keys: true }),
    );
    return TTL < 0 ? undefined : { ttlMs: grantedTTL * 1_000, keys: keys.map((key) => text(key)) };
  }

  async leases(): Promise<readonly bigint[]> {
    return (await this.#unaryCall(LEASES, {})).leases.map(({ ID }) => ID);
  }

  async keepAlive(id: bigint): Promise<void> {
    const { TTL } = await this.#unaryCall(KEEP_ALIVE, LeaseKeepAliveRequest.create({ ID: id }));
    if (TTL === 0) throw new ConformanceError('LEASE_NOT_FOUND', 'the keep-alive found no lease');
  }

  async watch(request: ApiWatch): Promise<readonly ApiEvent[]> {
    const taken: ApiEvent[] = [];
    for await (const event of this.events(request)) if (taken.push(event) === request.events) break;
    return taken;
  }

  async *events({ keys, fromRevision, prevKv }: Omit<ApiWatch, 'events'>): AsyncGenerator<ApiEvent> {
    const create_request = WatchCreateRequest.create({
      ...bounds(keys),
      start_revision: fromRevision,
      prev_kv: prevKv,
    });
    for await (const response of this.#streamCall(WATCH, WatchRequest.create({ create_request }))) {
      if (response.compact_revision > 0) throw new ConformanceError('COMPACTED', 'the watch was cancelled');
      if (response.canceled) throw new ConformanceError('INTERNAL', response.cancel_reason);
      for (const { type, kv, prev_kv } of response.events) {
        if (kv === undefined) throw new Error('an event without a key');
        const { lease: _lease, ...entry } = entryOf(kv);
        yield { type: type === 0 ? 'put' : 'delete', entry, previous: prev_kv && entryOf(prev_kv) };
      }
    }
  }

  close(): Promise<void> {
    return this.#transport.close();
  }

  async #unaryCall<Q extends object, R extends object>(method: EtcdMethod<Q, R>, request: Q): Promise<R> {
    for await (const response of this.#streamCall(method, request)) return response;
    throw new Error(`${method.path} gave no answer`);
  }

  async *#streamCall<Q extends object, R extends object>(
    method: EtcdMethod<Q, R>,
    request: Q,
  ): AsyncGenerator<R> {
    try {
      yield* this.#transport.call(method, request);
    } catch (error) {
      const code = error instanceof EtcdStatusError ? codeOf(error) : undefined;
      if (code === undefined || !(error instanceof Error)) throw error;
      throw new ConformanceError(code, error.message);
    }
  }
}

/** Returns the first error code that maps to exactly this gRPC status and etcd message. */
function findErrorCode(status: number, message: string): ErrorCode | undefined {
  return CODES.find((code) => {
    const known = toGrpcError(new KvError(code, ''));
    return known.code === status && known.message === message;
  });
}

function codeOf({ status, message }: EtcdStatusError): ErrorCode | undefined {
  const code = findErrorCode(status, message);
  if (code !== undefined) return code;
  if (/^etcdserver: transaction nesting exceeds/.test(message)) return 'TXN_TOO_DEEP';
  if (/^etcdserver: the quota of /.test(message)) return 'QUOTA_EXCEEDED';
  return status === ETCD_ERRORS.EmptyKey[0] ? 'INVALID_ARGUMENT' : undefined;
}

/**
 * Converts a key selection to an etcd range. A `range_end` of one zero byte selects all keys from `key`
 * onward.
 */
function bounds(keys: KeySelection): { key: Uint8Array; range_end: Uint8Array } {
  const { key, prefix, start, end } = keys;
  if (key !== undefined) return { key: bytes(String(key)), range_end: NO_BYTES };
  if (prefix !== undefined) {
    const first = bytes(String(prefix));
    return { key: first, range_end: prefixEnd(first) ?? Uint8Array.of(0) };
  }
  return { key: bytes(String(start)), range_end: bytes(String(end)) };
}

function toPutRequest({ key, value, lease, ignoreLease, prevKv }: ApiPut): PutRequest {
  return PutRequest.create({
    key: bytes(key),
    value: bytes(value ?? ''),
    ignore_value: value === undefined,
    lease: lease ?? 0n,
    ignore_lease: ignoreLease ?? false,
    prev_kv: prevKv ?? false,
  });
}

function toDeleteRequest({ keys, prevKv }: ApiDelete): DeleteRangeRequest {
  return DeleteRangeRequest.create({ ...bounds(keys), prev_kv: prevKv ?? false });
}

function toRangeRequest({ keys, view = {}, revision, level }: ApiRange): RangeRequest {
  const sort = view.sortTarget !== undefined || view.sortOrder !== undefined;
  return RangeRequest.create({
    ...bounds(keys),
    limit: view.limit ?? 0,
    revision: revision ?? 0,
    sort_target: SORT_TARGETS.indexOf(view.sortTarget ?? 'key'),
    sort_order: sort ? (view.sortOrder === 'descend' ? 2 : 1) : 0,
    serializable: level === 'sequential',
    keys_only: view.keysOnly ?? false,
    count_only: view.countOnly ?? false,
    min_mod_revision: view.minModRevision ?? 0,
    max_mod_revision: view.maxModRevision ?? 0,
    min_create_revision: view.minCreateRevision ?? 0,
    max_create_revision: view.maxCreateRevision ?? 0,
  });
}

function toTxnRequest({ compare, then, else: otherwise }: ApiTxn): TxnRequest {
  return {
    compare: compare.map(compareOf),
    success: then.map(operationOf),
    failure: otherwise.map(operationOf),
  };
}

function operationOf(operation: ApiOperation): RequestOp {
  switch (operation.type) {
    case 'put':
      return RequestOpMessage.create({ request_put: toPutRequest(operation) });
    case 'delete':
      return RequestOpMessage.create({ request_delete_range: toDeleteRequest(operation) });
    case 'range':
      return RequestOpMessage.create({ request_range: toRangeRequest(operation) });
    case 'txn':
      return RequestOpMessage.create({ request_txn: toTxnRequest(operation) });
  }
}

function compareOf(compare: ApiCompare): Compare {
  const { key, end, prefix, op = '=' } = compare;
  const keys = end === undefined ? { key, prefix } : { start: key, end };
  const message = { ...bounds(keys), result: RELATIONS.indexOf(op) };
  if ('version' in compare) return CompareMessage.create({ ...message, target: 0, version: compare.version });
  if ('createRevision' in compare)
    return CompareMessage.create({ ...message, target: 1, create_revision: compare.createRevision });
  if ('modRevision' in compare)
    return CompareMessage.create({ ...message, target: 2, mod_revision: compare.modRevision });
  if ('value' in compare)
    return CompareMessage.create({ ...message, target: 3, value: bytes(compare.value) });
  return CompareMessage.create({ ...message, target: 4, lease: compare.lease });
}

function toResponse(header: ResponseHeader | undefined, result: ApiResult): ApiResponse {
  if (header === undefined) throw new Error('an answer without a header');
  return { revision: header.revision, result };
}

function toPutResult(previous: KeyValue | undefined): ApiResult {
  return { type: 'put', previous: previous && entryOf(previous) };
}

function toDeleteResult({ deleted, prev_kvs }: DeleteRangeResponse): ApiResult {
  return { type: 'delete', deleted, previous: prev_kvs.map(entryOf) };
}

function toRangeResult({ kvs, more, count }: RangeResponse): ApiResult {
  return { type: 'range', entries: kvs.map(entryOf), more, count };
}

function toTxnResult({ succeeded, responses }: TxnResponse): ApiResult {
  return { type: 'txn', succeeded, results: responses.map(toResult) };
}

function toResult(response: ResponseOp): ApiResult {
  const { response_put, response_range, response_delete_range, response_txn } = response;
  if (response_put !== undefined) return toPutResult(response_put.prev_kv);
  if (response_range !== undefined) return toRangeResult(response_range);
  if (response_delete_range !== undefined) return toDeleteResult(response_delete_range);
  if (response_txn !== undefined) return toTxnResult(response_txn);
  throw new Error('an empty response');
}

function entryOf(kv: KeyValue): ApiEntry {
  return {
    key: text(kv.key),
    value: text(kv.value),
    createRevision: kv.create_revision,
    modRevision: kv.mod_revision,
    version: kv.version,
    lease: kv.lease,
  };
}

/** Sends the model's requests over each protocol, and converts answers and events to the model's types. */
import { connect as connectNats } from '@nats-io/transport-node';
import { connect } from '../../../../src/client/connect.ts';
import type { Store } from '../../../../src/client/types/store_types.ts';
import { leaseText } from '../../../../src/wire/commands/lease_codec.ts';
import {
  type ApiEntry,
  type ApiEvent,
  type ApiOperation,
  ConformanceError,
} from '../../../api/conformance/api_client.ts';
import { EtcdApiClient } from '../../../api/conformance/etcd_api_client.ts';
import { type EtcdTransport, grpcTransport, jsonTransport } from '../../../api/conformance/etcd_transport.ts';
import { type Fetch, natsFetch } from '../../../api/conformance/nats_fetch.ts';
import type { Operation, Range, Request, Result, Span } from './model.ts';

/** Long enough for a busy machine. A stalled node is detected by its processor time. */
export const TIMEOUT_MS = 600_000;

/** The largest payload that NATS allows, because JSON answers are not split. */
export const NATS_CONFIG = 'max_payload: 64MB\nmax_pending: 256MB';

export interface Addresses {
  readonly clients: string;
  readonly nats: string;
}
export interface Answer {
  /** Undefined if the call does not report it. */
  readonly revision?: number | undefined;
  readonly result?: Result;
}
/** A refusal is an error with a `code`. */
export interface Client {
  /** Only REST takes an `idempotencyKey`. The store's client has a session of its own. */
  send(request: Request, idempotencyKey?: string): Promise<Answer>;
  /** Watches with `prevKv`, until the client is closed. */
  watch(keys: Span, fromRevision: number): AsyncIterable<ApiEvent>;
  close(): Promise<void>;
}

export const PROTOCOLS = {
  tcp: async (to) => storeClient(await connect({ endpoints: [to.clients], timeoutMs: TIMEOUT_MS })),
  rest: async (to) => {
    const closing = new AbortController();
    const ask: Fetch = (url, init) => fetch(url, { ...init, signal: closing.signal });
    return jsonClient(to, ask, async () => closing.abort());
  },
  grpc: async (to) => etcdClient(grpcTransport(to.clients)),
  nats: async (to) => storeClient(await connect({ nats: { servers: [to.nats] }, timeoutMs: TIMEOUT_MS })),
  'etcd json': async (to) => etcdClient(jsonTransport(to.clients)),
  'nats json': async (to) => {
    const connection = await connectNats({ servers: [to.nats] });
    return jsonClient(to, natsFetch(connection, TIMEOUT_MS), () => connection.close());
  },
} satisfies Record<string, (to: Addresses) => Promise<Client>>;
export type Protocol = keyof typeof PROTOCOLS;

export const isEtcd = (protocol: Protocol): boolean => protocol === 'grpc' || protocol === 'etcd json';

function storeClient(store: Store): Client {
  return {
    async send(request) {
      switch (request.type) {
        case 'txn': {
          const { type, ...body } = request;
          const { revision, ...result } = await store.txn(body);
          return { revision, result: resultOf({ type, ...result }) };
        }
        case 'get': {
          const entry = await store.getEntry(request.key, { revision: request.revision });
          return { result: resultOf({ type: 'get', entry }) };
        }
        case 'range': {
          const { type, ...options } = request;
          return { result: resultOf({ type, ...(await store.range(options)) }) };
        }
        case 'put':
          return { ...(await store.put(request.key, request.value)), result: resultOf({ type: 'put' }) };
        case 'deleteRange': {
          const { revision, deleted } = await store.deleteRange({ start: request.start, end: request.end });
          return { revision, result: resultOf({ type: 'delete', deleted }) };
        }
        case 'batch':
          return store.batch(request.operations);
        case 'revoke':
          return store.leases.revoke(request.lease).then(() => ({}));
        case 'compact':
          return store.maintenance.compact(request.revision).then(() => ({}));
      }
    },
    async *watch(keys, fromRevision) {
      for await (const event of store.watch({ ...keys, fromRevision, prevKv: true }))
        yield eventOf(event, event.revision);
    },
    close: () => store.close(),
  };
}

/** What the routes answer, each with some of these fields. */
type Json = RawEntry & {
  revision: number;
  succeeded: boolean;
  results: RawResult[];
  entries: RawEntry[];
  cursor?: string;
  events: RawEvent[];
  code?: ConformanceError['code'];
  detail: string;
};

function jsonClient(to: Addresses, ask: Fetch, close: () => Promise<void>): Client {
  const urlOf = (path: string, query: object): string => {
    const given = Object.entries(query).filter(([, value]) => value !== undefined);
    return `http://${to.clients}/v1/${path}?${new URLSearchParams(given)}`;
  };
  const parse = (text: string): Json => {
    const json: Json = JSON.parse(text);
    if (json.code !== undefined && json.code !== 'NOT_FOUND')
      throw new ConformanceError(json.code, json.detail);
    return json;
  };
  return {
    async send(request, idempotencyKey) {
      const headers = {
        accept: 'application/json',
        ...(idempotencyKey && { 'idempotency-key': idempotencyKey }),
      };
      const call = async (method: string, path: string, query: object, body?: string): Promise<Json> =>
        parse(await (await ask(urlOf(path, query), { method, headers, ...(body && { body }) })).text());
      const post = (path: string, body: object) => call('POST', path, {}, JSON.stringify(body));
      if (request.type === 'range' && isListing(request)) {
        const { start, end, revision, keysOnly, limit = 0 } = request;
        const query = { start, end, revision, keysOnly, reverse: request.sortOrder === 'descend' };
        const entries: RawEntry[] = [];
        let cursor: string | undefined;
        do {
          const page = await call('GET', 'kv', { ...query, cursor, limit: limit - entries.length });
          entries.push(...page.entries);
          cursor = page.cursor;
        } while (cursor !== undefined && entries.length < limit);
        return {
          result: resultOf({ type: 'range', entries, more: cursor !== undefined, count: entries.length }),
        };
      }
      switch (request.type) {
        case 'txn': {
          const { type, ...body } = request;
          const { revision, succeeded, results } = await post('txn', body);
          return { revision, result: resultOf({ type, succeeded, results }) };
        }
        case 'get': {
          const entry = await call('GET', 'kv', { key: request.key, revision: request.revision });
          return { result: resultOf({ type: 'get', entry: entry.code === undefined ? entry : undefined }) };
        }
        case 'put': {
          const { revision } = await call('PUT', 'kv', { key: request.key }, request.value);
          return { revision, result: resultOf({ type: 'put' }) };
        }
        case 'range':
        case 'deleteRange': {
          const { revision, results } = await post('txn', { then: [request] });
          return { revision, result: resultOf(results[0]!) };
        }
        case 'batch':
          return { revision: (await post('batch', { operations: request.operations })).revision };
        case 'revoke':
          return call('DELETE', `leases/${leaseText(request.lease)}`, {}).then(() => ({}));
        case 'compact':
          return call('POST', 'compact', { revision: request.revision }).then(() => ({}));
      }
    },
    async *watch(keys, from) {
      const response = await ask(urlOf('watch', { ...keys, from, previous: true }), {
        method: 'GET',
        headers: {},
      });
      if (!response.ok) parse(await response.text());
      let line = '';
      for await (const part of response.body!.pipeThrough(new TextDecoderStream())) {
        const lines = part.split('\n');
        lines[0] = line + lines[0];
        line = lines.pop()!;
        for (const data of lines.filter((one) => one.startsWith('data: '))) {
          const { revision, events } = parse(data.slice('data: '.length));
          for (const event of events) yield eventOf(event, revision);
        }
      }
    },
    close,
  };
}

/** Whether `GET /v1/kv` can express the range. */
function isListing({ type, start, end, revision, keysOnly, sortOrder, limit, ...rest }: Range): boolean {
  return limit !== undefined && limit <= 1_000 && Object.keys(rest).length === 0;
}

function etcdClient(transport: EtcdTransport): Client {
  const api = new EtcdApiClient(transport);
  return {
    async send(request) {
      if (request.type === 'revoke') return api.revoke(request.lease).then(() => ({}));
      if (request.type === 'compact') return api.compact(request.revision).then(() => ({}));
      if (request.type !== 'batch') return api.run(etcdOperation(request));
      const batch = etcdOperation({ type: 'txn', compare: [], then: request.operations, else: [] });
      return { revision: (await api.run(batch)).revision };
    },
    watch: (keys, fromRevision) => api.events({ keys, fromRevision, prevKv: true }),
    close: () => api.close(),
  };
}

function etcdOperation(operation: Operation): ApiOperation {
  switch (operation.type) {
    case 'put':
      return operation;
    case 'delete':
    case 'deleteRange':
      return { type: 'delete', keys: operation, prevKv: operation.prevKv ?? false };
    case 'get':
      return { type: 'range', keys: operation, revision: operation.revision ?? 0 };
    case 'range':
      return { type: 'range', keys: operation, view: operation, revision: operation.revision ?? 0 };
    case 'txn':
      return {
        ...operation,
        then: operation.then.map(etcdOperation),
        else: operation.else.map(etcdOperation),
      };
    default:
      throw new Error(`the etcd API has no ${operation.type}`);
  }
}

/** An entry as the store's client or the REST API returns it. */
interface RawEntry {
  readonly key: string | Uint8Array;
  readonly value?: string | Uint8Array | undefined;
  readonly valueEncoding?: 'base64';
  readonly createRevision?: number;
  readonly modRevision?: number;
  readonly version?: number;
  readonly lease?: string | bigint | undefined;
}
type RawEvent = RawEntry & { readonly type: ApiEvent['type']; readonly previous?: RawEntry | undefined };
type RawResult =
  | { type: 'put'; previous?: RawEntry }
  | { type: 'delete'; deleted: number; previous?: readonly RawEntry[] }
  | { type: 'get'; entry: RawEntry | undefined }
  | { type: 'range'; entries: readonly RawEntry[]; more: boolean; count: number }
  | { type: 'txn'; succeeded: boolean; results: readonly RawResult[] }
  | Extract<Result, { type: 'touch' | 'increment' }>;

function resultOf(result: RawResult): Result {
  switch (result.type) {
    case 'put':
      return { ...result, previous: result.previous && entryOf(result.previous) };
    case 'delete':
      return { ...result, previous: (result.previous ?? []).map(entryOf) };
    case 'get': {
      const entries = result.entry === undefined ? [] : [entryOf(result.entry)];
      return { type: 'range', entries, more: false, count: entries.length };
    }
    case 'range':
      return { ...result, entries: result.entries.map(entryOf) };
    case 'txn':
      return { ...result, results: result.results.map(resultOf) };
    default:
      return result;
  }
}

export function entryOf(entry: RawEntry): ApiEntry {
  const {
    key,
    value = '',
    valueEncoding,
    createRevision = 0,
    modRevision = 0,
    version = 0,
    lease = 0n,
  } = entry;
  return {
    ...{ key: textOf(key), value: valueEncoding ? atob(textOf(value)) : textOf(value) },
    ...{ createRevision, modRevision, version },
    lease: typeof lease === 'string' ? BigInt(`0x${lease}`) : lease,
  };
}

function eventOf(event: RawEvent, modRevision: number): ApiEvent {
  const { type, previous } = event;
  return { type, entry: { ...entryOf(event), modRevision }, previous: previous && entryOf(previous) };
}

function textOf(bytes: string | Uint8Array): string {
  if (typeof bytes === 'string') return bytes;
  return Buffer.from(bytes.buffer, bytes.byteOffset, bytes.length).toString('latin1');
}

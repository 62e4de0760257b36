/**
 * Conformance adapter for the REST door, using `fetch`. An operation without a dedicated route runs as a
 * single-operation transaction.
 */
import type { KeySelection } from '../../../src/client/types/store_types.ts';
import type { ErrorCode } from '../../../src/foundation/errors.ts';
import { leaseText } from '../../../src/wire/commands/lease_codec.ts';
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
import type { Fetch } from './nats_fetch.ts';

interface Entry {
  readonly key: string;
  readonly value?: string;
  readonly createRevision: number;
  readonly modRevision: number;
  readonly version: number;
  readonly lease?: string;
}
type Result =
  | { readonly type: 'put'; readonly previous?: Entry }
  | { readonly type: 'delete'; readonly deleted: number; readonly previous?: readonly Entry[] }
  | {
      readonly type: 'range';
      readonly entries: readonly Entry[];
      readonly more: boolean;
      readonly count: number;
    }
  | { readonly type: 'txn'; readonly succeeded: boolean; readonly results: readonly Result[] };
interface Changes {
  readonly revision: number;
  readonly events: readonly (Entry & { readonly type: 'put' | 'delete'; readonly previous?: Entry })[];
}
type Query = Readonly<Record<string, string | number | boolean | undefined>>;

const JSON_HEADERS = { accept: 'application/json' };

export class RestApiClient implements ApiClient {
  readonly name: string;
  readonly #address: string;
  readonly #fetch: Fetch;

  /** @param address HOST:PORT */
  constructor(address: string, name = 'rest', ask: Fetch = fetch) {
    this.#address = address;
    this.name = name;
    this.#fetch = ask;
  }

  reportedCode(code: ErrorCode): ErrorCode {
    return code;
  }

  async run(operation: ApiOperation): Promise<ApiResponse> {
    switch (operation.type) {
      case 'put': {
        const { key, value, lease, prevKv, ignoreLease } = operation;
        if (value === undefined || prevKv || ignoreLease) break;
        const query = { key, lease: lease === undefined ? undefined : leaseText(lease) };
        const { revision } = await this.#json<{ revision: number }>('PUT', 'kv', query, value);
        return { revision, result: { type: 'put', previous: undefined } };
      }
      case 'delete': {
        const { key } = operation.keys;
        if (key === undefined || operation.prevKv) break;
        const response = await this.#request('DELETE', 'kv', { key: String(key) });
        const deleted = response.status === 404 ? 0 : 1;
        return {
          revision: revisionOf(response, await response.json()),
          result: { type: 'delete', deleted, previous: [] },
        };
      }
      case 'range': {
        const { keys, view, revision, level } = operation;
        if (view !== undefined && Object.keys(view).length > 0) break;
        if (keys.key !== undefined) return this.#get(String(keys.key), { revision, level });
        if (revision !== undefined) break;
        return this.#list(keys, { level });
      }
      case 'txn': {
        const { revision, ...result } = await this.#txn(txnOf(operation));
        return { revision, result: toResult({ type: 'txn', ...result }) };
      }
    }
    const { revision, results } = await this.#txn({ then: [operationOf(operation)] });
    return { revision, result: toResult(results[0]!) };
  }

  async compact(revision: number): Promise<void> {
    await this.#json('POST', 'compact', { revision });
  }

  readonly quotas: NonNullable<ApiClient['quotas']> = {
    set: async (prefix, settings) => void (await this.#json('PUT', 'quotas', { prefix, ...settings })),
    remove: async (prefix) => void (await this.#json('DELETE', 'quotas', { prefix })),
    list: async () => {
      type Listed = Awaited<ReturnType<NonNullable<ApiClient['quotas']>['list']>>;
      return (await this.#json<{ quotas: Listed }>('GET', 'quotas')).quotas;
    },
  };

  async grant(id: bigint, ttlMs: number): Promise<number> {
    return (await this.#json<{ ttlMs: number }>('POST', 'leases', { id: leaseText(id), ttlMs })).ttlMs;
  }

  async revoke(id: bigint): Promise<void> {
    await this.#json('DELETE', `leases/${leaseText(id)}`);
  }

  async lease(id: bigint): Promise<{ ttlMs: number; keys: string[] } | undefined> {
    const response = await this.#request('GET', `leases/${leaseText(id)}`);
    if (response.status === 404) return undefined;
    const { ttlMs, keys } = (await response.json()) as { ttlMs: number; keys: { key: string }[] };
    return { ttlMs, keys: keys.map(({ key }) => key) };
  }

  async leases(): Promise<readonly bigint[]> {
    const { leases } = await this.#json<{ leases: string[] }>('GET', 'leases');
    return leases.map(leaseOf);
  }

  async keepAlive(id: bigint): Promise<void> {
    await this.#json('POST', `leases/${leaseText(id)}/keep-alive`);
  }

  async watch({ keys, fromRevision, prevKv, events }: ApiWatch): Promise<readonly ApiEvent[]> {
    const response = await this.#request('GET', 'watch', {
      ...keysToQuery(keys),
      from: fromRevision,
      previous: prevKv,
    });
    const taken: ApiEvent[] = [];
    let text = '';
    for await (const part of response.body!.pipeThrough(new TextDecoderStream())) {
      text += part;
      const messages = text.split('\n\n');
      text = messages.pop()!;
      for (const message of messages) taken.push(...eventsOf(message));
      // Leaving the loop ends the request.
      if (taken.length >= events) break;
    }
    return taken.slice(0, events);
  }

  async close(): Promise<void> {}

  async #get(key: string, query: Query): Promise<ApiResponse> {
    const response = await this.#request('GET', 'kv', { key, ...query });
    const body = await response.json();
    const entries = response.status === 404 ? [] : [entryOf(body as Entry)];
    return {
      revision: revisionOf(response, body),
      result: { type: 'range', entries, more: false, count: entries.length },
    };
  }

  /** Reads all pages of a range. */
  async #list(keys: KeySelection, query: Query): Promise<ApiResponse> {
    const entries: ApiEntry[] = [];
    for (let cursor: string | undefined; ;) {
      const page = await this.#json<{ revision: number; entries: Entry[]; cursor?: string }>('GET', 'kv', {
        ...keysToQuery(keys),
        ...query,
        cursor,
      });
      entries.push(...page.entries.map(entryOf));
      cursor = page.cursor;
      if (cursor === undefined)
        return {
          revision: page.revision,
          result: { type: 'range', entries, more: false, count: entries.length },
        };
    }
  }

  #txn(body: object): Promise<{ revision: number; succeeded: boolean; results: Result[] }> {
    return this.#json('POST', 'txn', {}, JSON.stringify(body));
  }

  async #json<T>(method: string, path: string, query: Query = {}, body?: string): Promise<T> {
    const response = await this.#request(method, path, query, body);
    const answer = await response.json();
    if (response.status === 404) throw toApiError(answer);
    return answer as T;
  }

  /** @throws ConformanceError for any error status except 404. */
  async #request(method: string, path: string, query: Query = {}, body?: string): Promise<Response> {
    const search = new URLSearchParams();
    for (const [name, value] of Object.entries(query))
      if (value !== undefined) search.set(name, String(value));
    const response = await this.#fetch(`http://${this.#address}/v1/${path}?${search}`, {
      method,
      headers: JSON_HEADERS,
      ...(body === undefined ? {} : { body }),
    });
    if (response.ok || response.status === 404) return response;
    throw toApiError(await response.json());
  }
}

function toApiError(problem: unknown): ConformanceError {
  const { code, detail } = problem as { code: ErrorCode; detail: string };
  return new ConformanceError(code, detail);
}

/** Reads return the revision in a header, writes in the body. */
function revisionOf(response: Response, body: unknown): number {
  const header = response.headers.get('kvorum-revision');
  return header === null ? (body as { revision: number }).revision : Number(header);
}

const leaseOf = (text: string | undefined): bigint => (text === undefined ? 0n : BigInt(`0x${text}`));

function keysToQuery({ key, prefix, start, end }: KeySelection): Query {
  const text = (given: unknown): string | undefined => (given === undefined ? undefined : String(given));
  return { key: text(key), prefix: text(prefix), start: text(start), end: text(end) };
}

function eventsOf(message: string): ApiEvent[] {
  const data = /^data: (.*)$/m.exec(message)?.[1];
  if (data === undefined) return [];
  const { revision, events } = JSON.parse(data) as Changes;
  return events.map(({ type, previous, ...entry }) => {
    const { lease: _, ...put } =
      type === 'put' ? entryOf(entry) : entryOf({ key: entry.key, ...DELETED, modRevision: revision });
    return { type, entry: put, previous: previous && entryOf(previous) };
  });
}

const DELETED = { createRevision: 0, version: 0 };

const txnOf = ({ compare, then, else: otherwise }: ApiTxn): object => ({
  compare: compare.map(compareOf),
  then: then.map(operationOf),
  else: otherwise.map(operationOf),
});

const compareOf = (compare: ApiCompare): object =>
  'lease' in compare ? { ...compare, lease: leaseText(compare.lease) } : compare;

function operationOf(operation: ApiOperation): object {
  switch (operation.type) {
    case 'put':
      return putOf(operation);
    case 'delete':
      return deleteOf(operation);
    case 'range':
      return rangeOf(operation);
    case 'txn':
      return { type: 'txn', ...txnOf(operation) };
  }
}

function putOf({ lease, value, ...put }: ApiPut): object {
  return {
    ...put,
    ...(value === undefined ? { ignoreValue: true } : { value }),
    lease: lease && leaseText(lease),
  };
}

function deleteOf({ keys, prevKv }: ApiDelete): object {
  return { type: keys.key === undefined ? 'deleteRange' : 'delete', ...keys, prevKv };
}

function rangeOf({ keys, view, revision }: ApiRange): object {
  return { type: 'range', ...keys, ...view, withTotal: true, revision };
}

function toResult(result: Result): ApiResult {
  switch (result.type) {
    case 'put':
      return { type: 'put', previous: result.previous && entryOf(result.previous) };
    case 'delete':
      return { type: 'delete', deleted: result.deleted, previous: (result.previous ?? []).map(entryOf) };
    case 'range':
      return { ...result, entries: result.entries.map(entryOf) };
    case 'txn':
      return { ...result, results: result.results.map(toResult) };
  }
}

function entryOf({ lease, value = '', key, createRevision, modRevision, version }: Entry): ApiEntry {
  return { key, value, createRevision, modRevision, version, lease: leaseOf(lease) };
}

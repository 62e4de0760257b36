/**
 * REST routes for single keys, under `/v1/kv`. The body is the raw value. A `GET` without a key in the path
 * or query lists keys.
 */

import * as z from 'zod';
import { internalsOf } from '../../../client/internals.ts';
import { edited } from '../../../client/plain_view.ts';
import { refuseCollectionKey } from '../../../client/requests/collection_keys.ts';
import { withAppendedRevision } from '../../../client/requests/operations.ts';
import { MARK } from '../../../client/stored_value.ts';
import { bufferOf } from '../../../foundation/encoding/byte_views.ts';
import { invalidArgument, KvError } from '../../../foundation/errors.ts';
import { pauseIfLong } from '../../../foundation/pacing/turns.ts';
import { compareKeys, keyAfter, type StoredRecord } from '../../../foundation/record.ts';
import type { Operation, TxnResult } from '../../../kv/model/command.ts';
import { storedKey, userKey } from '../../../kv/model/keyspace.ts';
import { plainPut } from '../../../kv/model/steps.ts';
import { collectionKeyOf } from '../../../layers/collections/keys.ts';
import type { Item } from '../../../layers/collections/loader.ts';
import type { CallOptions } from '../../../service/service.ts';
import { PLAIN_SELECTION } from '../../../wire/commands/selection_codec.ts';
import type { GetResponse } from '../../../wire/messages/messages.ts';
import { sendBody } from '../../http/body_writer.ts';
import type { HttpHeaders } from '../../http/exchange.ts';
import { byteLengthOf, type JsonText, jsonText } from '../../http/packed_text.ts';
import { keyReused, write } from '../../write.ts';
import { storeAs } from '../routing/caller_store.ts';
import {
  APPENDED_KEY,
  APPENDS_REVISION,
  appendedKeyJson,
  component,
  Entry,
  entryJson,
  flag,
  keyJson,
  revision,
  WriteResponse,
  wholeNumber,
} from '../routing/components.ts';
import {
  CONDITIONS,
  type Conditions,
  conditionOf,
  etagOf,
  formatEtag,
  matches,
  preconditionFailed,
  type WriteCondition,
} from '../routing/entity_tag.ts';
import { boundedPlainView, parsedBytesOf, withHeapShare } from '../routing/heap_share.ts';
import {
  duration,
  KEY_IN_QUERY,
  type KeyRange,
  keyInPath,
  leaseId,
  RANGE_QUERY,
  READ_QUERY,
  rangeOf,
  readOptionsOf,
  singleKeyOf,
} from '../routing/parameters.ts';
import { REVISION_HEADER } from '../routing/problem.ts';
import {
  BYTES_TYPE,
  JSON_TYPE,
  jsonRoute,
  type Method,
  notAllowed,
  type ParsedParams,
  type Route,
  type RouteDependencies,
  type RoutedRequest,
  route,
} from '../routing/route.ts';

const PAGE_RECORDS = 1_000;
const PAGE_BYTES = 1024 * 1024;

const VALUE_QUERY = {
  ...READ_QUERY,
  plain: flag.describe('A value of richCodec() is returned as plain JSON, without its types.'),
};

const PAGE_QUERY = {
  ...RANGE_QUERY,
  ...VALUE_QUERY,
  limit: wholeNumber.optional().describe(`Entries per page, at most ${PAGE_RECORDS}.`),
  reverse: flag,
  keysOnly: flag,
  cursor: z.string().optional().describe('The cursor returned with the previous page.'),
};

const WITHOUT_RULES = 'write the value from a program, or give the node a larger heap';
/** What an entry of an index takes beside its key, until it is written. */
const ENTRY_HEAP_BYTES = 300;

const RULES_QUERY = {
  raw: flag.describe("Writes a key of a collection as it is, without keeping the collection's indexes."),
  keepIndexes: flag.describe('The opposite of `raw`. Default: true.'),
};

/** REST has no syntax for tuples, so this would write a text key and leave the record as it is. */
function refuseTupleText(key: Uint8Array): void {
  if (key[1] !== 0x5b || !/^\[\s*"collection"\s*,/.test(userKey(key).toString())) return;
  throw invalidArgument(
    "this key is text, and a record's key is a tuple: send the bytes of encodeTuple as keyBase64, or add ?raw to write the text key",
  );
}

/** @throws KvError INVALID_ARGUMENT */
function keepsIndexes({ raw, keepIndexes }: ParsedParams<typeof RULES_QUERY>): boolean {
  if (raw !== undefined && raw === keepIndexes)
    throw invalidArgument('specify either raw or keepIndexes, not both');
  return keepIndexes ?? !raw;
}

const KeyWritten = component('KeyWritten', WriteResponse.extend(APPENDED_KEY));

const Page = component(
  'Page',
  z.object({
    revision: revision.describe('The revision at which all pages are read.'),
    entries: z.array(Entry),
    cursor: z.string().optional().describe('Cursor for the next page; absent on the last page.'),
  }),
);

/**
 * Paginated key listing: `GET /v1/kv?prefix=...`.
 *
 * Invariant: all pages of a listing are read at the same revision, which the cursor carries.
 *
 * Returns a `Page` as JSON. It fits the listener's limit unless a single entry is too long.
 */
async function readPage(
  { service, maxBodyBytes }: RouteDependencies,
  query: ParsedParams<typeof PAGE_QUERY>,
  options: CallOptions,
): Promise<JsonText> {
  const { reverse = false, keysOnly = false, cursor } = query;
  const limit = Math.min(query.limit || PAGE_RECORDS, PAGE_RECORDS);
  const from = cursor === undefined ? undefined : parseCursor(cursor);
  if (from !== undefined && query.revision && query.revision !== from.revision)
    throw new KvError(
      'INVALID_ARGUMENT',
      `revision ${query.revision} does not match the cursor's revision ${from.revision}`,
    );
  const range = remainingRange(rangeOf(query), from?.key, reverse);
  const read = from === undefined ? readOptionsOf(query) : pinned(from.revision);
  const limitBytes = maxBodyBytes?.();
  const page = await service.scan(
    { ...range, ...read, reverse, keysOnly, limit, maxBytes: Math.min(PAGE_BYTES, limitBytes ?? PAGE_BYTES) },
    options,
  );
  const entries = page.records.map((record) =>
    entryJson(query.plain ? plainRecord(record) : record, keysOnly),
  );
  for (let more = page.more; ; more = true) {
    const last = page.records[entries.length - 1];
    const next = more && last !== undefined ? { cursor: cursorOf(page.revision, last.key) } : {};
    const json = jsonText({ revision: page.revision, entries, ...next } satisfies z.input<typeof Page>);
    const fraction = limitBytes === undefined ? 1 : limitBytes / byteLengthOf(json);
    if (fraction >= 1 || entries.length <= 1) return json;
    // Drop at least a tenth, so that few rounds are needed when the large entries come first.
    entries.length = Math.max(1, Math.floor(entries.length * Math.min(fraction, 0.9)));
  }
}

/** @throws KvError INVALID_ARGUMENT if the value's wrapper contradicts its content, REQUEST_TOO_LARGE */
function plainRecord(record: StoredRecord): StoredRecord {
  const { bytes, damage } = boundedPlainView(record.value);
  if (damage === undefined) return { ...record, value: bytes };
  const key = JSON.stringify(keyJson(userKey(record.key)).key);
  throw new KvError(damage.code, `cannot read ${key}: ${damage.message}`, { details: damage.details });
}

/** @throws KvError INVALID_ARGUMENT if a part no longer fits its type */
async function withKeptTypes(
  { api, request, options }: Pick<RoutedRequest, 'api' | 'request' | 'options'>,
  key: Uint8Array,
  followsRules: boolean,
): Promise<Uint8Array> {
  const { record } = await api.service.get(
    { key, ...readOptionsOf({ level: undefined, revision: undefined, at: undefined }) },
    options,
  );
  // Without types to keep, only the check of the body is left, which a collection makes itself.
  const hasTypes = record !== undefined && bufferOf(record.value).includes(MARK);
  if (!hasTypes && followsRules && collectionKeyOf(key)?.section === 'record') return request.body;
  const { bytes, losses } = await withHeapShare({ api, options }, WITHOUT_RULES, async (hold) => {
    hold('values', parsedBytesOf(request.body) + (record === undefined ? 0 : parsedBytesOf(record.value)));
    return edited(record?.value, request.body);
  });
  if (losses.length > 0) throw invalidArgument(`keepTypes refuses an edit in which ${losses[0]}`);
  return bytes;
}

export const cursorOf = (revision: number, last: Uint8Array): string =>
  `${revision}.${Buffer.from(last).toString('base64url')}`;

/** Returns the part of the range that remains after the previous page's last key. */
export function remainingRange(
  { start, end }: KeyRange,
  last: Uint8Array | undefined,
  reverse: boolean,
): KeyRange {
  if (last === undefined) return { start, end };
  if (compareKeys(last, start) < 0 || compareKeys(last, end) >= 0)
    throw new KvError(
      'INVALID_ARGUMENT',
      'the cursor belongs to a different range: use the same bounds as for the first page',
    );
  return reverse ? { start, end: last } : { start: keyAfter(last), end };
}

const pinned = (revision: number) => ({ level: 'sequential', minRevision: revision, revision }) as const;

export function parseCursor(text: string): { readonly revision: number; readonly key: Uint8Array } {
  const [, revision, key] = /^(\d{1,15})\.([\w-]+)$/.exec(text) ?? [];
  if (revision === undefined || key === undefined)
    throw new KvError('INVALID_ARGUMENT', 'invalid cursor: pass the cursor of the previous page unchanged');
  return { revision: Number(revision), key: Buffer.from(key, 'base64url') };
}

const KV_PATH = '/v1/kv';

/** Whether a route takes its key from the path or the query. Some keys cannot be expressed in a path. */
interface KeyLocation {
  /** The end of the routes' operation ids. */
  readonly name: string;
  readonly path: string;
  readonly inPath: { readonly key?: typeof keyInPath };
  readonly inQuery: Partial<typeof KEY_IN_QUERY>;
}
type KeyRequest = Omit<RoutedRequest, 'path'> & {
  readonly path: ParsedParams<KeyLocation['inPath']>;
  readonly query: ParsedParams<KeyLocation['inQuery']>;
};

const IN_PATH: KeyLocation = {
  name: 'Key',
  path: `${KV_PATH}/{key}`,
  inPath: { key: keyInPath },
  inQuery: {},
};
const IN_QUERY: KeyLocation = { name: 'KeyByQuery', path: KV_PATH, inPath: {}, inQuery: KEY_IN_QUERY };

export const KEY_ROUTES: readonly Route[] = [
  readRoute('GET', IN_PATH),
  readRoute('HEAD', IN_PATH),
  ...writeRoutes(IN_PATH),
  route({
    operationId: 'listKeys',
    method: 'GET',
    path: KV_PATH,
    summary: 'Lists keys in order with pagination, or reads a single key.',
    query: { ...KEY_IN_QUERY, ...PAGE_QUERY },
    headers: CONDITIONS,
    responses: [
      {
        status: 200,
        description: 'A page of entries, or the value of the key',
        content: { [JSON_TYPE]: Page, [BYTES_TYPE]: undefined },
      },
    ],
    async handle(call) {
      const key = requestedKey(call);
      if (key !== undefined) return readKey(call, key, call);
      if (call.headers['if-match'] !== undefined)
        throw new KvError('INVALID_ARGUMENT', 'the if-match header is not supported when listing keys');
      const page = await readPage(call.api, call.query, call.options);
      sendBody(call.answer, call.options.responseMemory, JSON_TYPE, page);
    },
  }),
  readRoute('HEAD', IN_QUERY),
  ...writeRoutes(IN_QUERY),
];

function requestedKey({ path, query }: Pick<KeyRequest, 'path' | 'query'>): Uint8Array | undefined {
  const key = path.key ?? singleKeyOf(query);
  if (key?.length === 0) throw new KvError('INVALID_ARGUMENT', 'the key is empty');
  return key;
}

/** @throws HttpProblem, KvError */
function requireKey(call: KeyRequest): Uint8Array {
  const key = requestedKey(call);
  if (key === undefined) throw notAllowed(call.request.method, `${KV_PATH} without a key`, ['GET']);
  return key;
}

function readRoute(method: Method, { name, path, inPath, inQuery }: KeyLocation): Route {
  return route({
    operationId: `${method.toLowerCase()}${name}`,
    method,
    path,
    summary: method === 'GET' ? 'Returns the raw value of a key.' : 'The same as GET, without the value.',
    inPath,
    query: { ...inQuery, ...VALUE_QUERY },
    headers: CONDITIONS,
    responses: [
      {
        status: 200,
        description: 'The raw value, or JSON with the value and its metadata',
        content: { [BYTES_TYPE]: undefined, [JSON_TYPE]: Entry },
      },
      { status: 304, description: 'Not modified', content: {} },
    ],
    handle: (call) => readKey(call, requireKey(call), call),
  });
}

async function readKey(
  { api, request, answer, options }: Omit<RoutedRequest, 'path'>,
  key: Uint8Array,
  {
    query,
    headers,
  }: {
    readonly query: ParsedParams<typeof VALUE_QUERY>;
    readonly headers: Conditions;
  },
): Promise<void> {
  const found = await api.service.get({ key: storedKey(key), ...readOptionsOf(query) }, options);
  const record = found.record && query.plain ? plainRecord(found.record) : found.record;
  if (record === undefined) throw keyNotFound(found.revision);
  const { 'if-match': match = '*', 'if-none-match': none = [] } = headers;
  if (!matches(match, record.modRevision)) throw preconditionFailed(record);
  const recordHeaders = headersOf(record, found.revision);
  const wantsJson = prefersJson(request.header('accept'));
  const type = wantsJson ? JSON_TYPE : BYTES_TYPE;
  const body = wantsJson ? jsonText(entryJson(record)) : Buffer.from(record.value);
  // HEAD and 304 responses report the content length without sending the body.
  const headersWithLength = { ...recordHeaders, 'content-length': String(byteLengthOf(body)) };
  if (matches(none, record.modRevision)) answer.send(304, type, '', headersWithLength);
  else if (request.method === 'HEAD') answer.send(200, type, '', headersWithLength);
  else sendBody(answer, options.responseMemory, type, body, recordHeaders);
}

function writeRoutes({ name, path, inPath, inQuery }: KeyLocation): Route[] {
  return [
    jsonRoute({
      operationId: `put${name}`,
      method: 'PUT',
      path,
      summary: 'Stores the body as the value of a key.',
      isKeyed: true,
      inPath,
      query: {
        ...inQuery,
        ttl: duration('ttl').optional().describe('Time to live of the key.'),
        keepTtl: flag.describe('An existing key keeps its expiry; ttl applies only to a new one.'),
        appendRevision: flag.describe(APPENDS_REVISION),
        lease: leaseId.optional().describe('The lease to attach the key to.'),
        keepTypes: flag.describe(
          'The body is plain JSON, which takes the types of the rich value that it replaces.',
        ),
        ...RULES_QUERY,
      },
      headers: CONDITIONS,
      bytes: 'The value',
      answer: KeyWritten,
      answerHeaders: ({ revision }) => ({ etag: formatEtag(revision) }),
      async handle(call) {
        const { api, request, options, id, query, headers } = call;
        const { ttl: ttlMs = 0, lease, keepTtl, appendRevision } = query;
        const key = storedKey(requireKey(call));
        const condition = conditionOf(key, headers);
        if (appendRevision && condition !== undefined)
          throw new KvError(
            'INVALID_ARGUMENT',
            'appendRevision creates a new key and cannot be combined with a condition',
          );
        const life = { ttlMs, keepsTtl: keepTtl, lease };
        const followsRules = keepsIndexes(query);
        const value =
          query.keepTypes && !appendRevision ? await withKeptTypes(call, key, followsRules) : request.body;
        const record = followsRules && !appendRevision && (await writeRecord(call, key, value, life));
        if (record) return record;
        if (followsRules) refuseCollectionKey(key);
        if (followsRules) refuseTupleText(key);
        const put = plainPut(key, value, ttlMs, lease);
        const operation = appendRevision
          ? withAppendedRevision(put, userKey(key))
          : { ...put, ...(keepTtl && { keepTtl }) };
        const { revision } = await (condition === undefined && lease === undefined
          ? write(api.service, { type: 'write', id, operation }, 'put', options)
          : writeIf(call, condition, operation));
        return { revision, ...appendedKeyJson(operation, revision) };
      },
    }),
    jsonRoute({
      operationId: `delete${name}`,
      method: 'DELETE',
      path,
      summary: 'Deletes a key.',
      isKeyed: true,
      inPath,
      query: { ...inQuery, ...RULES_QUERY },
      headers: CONDITIONS,
      answer: WriteResponse,
      async handle(call) {
        const key = storedKey(requireKey(call));
        const followsRules = keepsIndexes(call.query);
        const record = followsRules && (await writeRecord(call, key, undefined, {}));
        if (record) return record;
        if (followsRules) refuseCollectionKey(key);
        const operation: Operation = { type: 'delete', key, end: undefined, prevKv: false };
        const { revision, results } = await writeIf(call, conditionOf(key, call.headers), operation);
        const [result] = results;
        if (result?.type === 'delete' && result.deleted === 0) throw keyNotFound(revision);
        return { revision };
      },
    }),
  ];
}

/**
 * Returns undefined, and writes nothing, if the key belongs to no collection. Without a value, deletes it.
 */
async function writeRecord(
  call: Pick<RoutedRequest, 'api' | 'options' | 'id'> & { readonly headers: Conditions },
  key: Uint8Array,
  value: Uint8Array | undefined,
  life: Pick<Item, 'ttlMs' | 'keepsTtl' | 'lease'>,
): Promise<{ readonly revision: number } | undefined> {
  const place = collectionKeyOf(key);
  if (place === undefined) return undefined;
  if (call.id.session !== 0)
    throw new KvError(
      'INVALID_ARGUMENT',
      'a record of a collection may take several writes, so it needs If-Match instead of an idempotency key',
    );
  const { 'if-match': match, 'if-none-match': none = [] } = call.headers;
  const holds = (revision = 0): boolean =>
    (match === undefined || matches(match, revision)) && !matches(none, revision);
  const { writeOne } = await import('../../../layers/collections/loader.ts');
  const { wrapChannel } = await import('../../../client/channel_wrappers.ts');
  const { ports } = call.api;
  const startedMs = ports.clock.monotonicMs();
  const { revision, old, isAccepted } = await withHeapShare(call, WITHOUT_RULES, async (hold) => {
    if (value !== undefined) hold('body', parsedBytesOf(value));
    const held = (response: GetResponse): GetResponse => {
      const { record } = response;
      if (record !== undefined)
        hold(`key ${bufferOf(record.key).toString('latin1')}`, parsedBytesOf(record.value));
      return response;
    };
    const store = await storeAs(call, (channel) =>
      wrapChannel(channel, {
        get(...read) {
          const response = channel.get(...read);
          return response instanceof Promise ? response.then(held) : held(response);
        },
      }),
    );
    return writeOne(internalsOf(store).core, {
      place,
      key,
      value,
      ...life,
      accepts: (now) => holds(now?.modRevision),
      onEntries: (index, keys) =>
        hold(
          `index ${index}`,
          keys.reduce((sum, one) => sum + 2 * one.length + ENTRY_HEAP_BYTES, 0),
        ),
    });
  }).finally(() => pauseIfLong(ports, startedMs));
  if (!isAccepted) throw preconditionFailed(old);
  if (value === undefined && old === undefined) throw keyNotFound(revision);
  return { revision };
}

/**
 * Checks the condition and applies the operation atomically.
 * @throws HttpProblem 412, with the current ETag, if the condition fails
 */
async function writeIf(
  { api, options, id }: Pick<RoutedRequest, 'api' | 'options' | 'id'>,
  condition: WriteCondition | undefined,
  operation: Operation & { readonly type: 'put' | 'delete' },
): Promise<TxnResult> {
  const { compares = [], isNegated = false } = condition ?? {};
  // Only a condition needs the read, and with it the permission to read.
  const otherwise = condition === undefined ? [] : [readCurrent(operation.key)];
  const [success, failure] = isNegated ? [otherwise, [operation]] : [[operation], otherwise];
  const result = await write(api.service, { type: 'txn', id, compares, success, failure }, 'txn', options);
  const [found] = result.results;
  if (found?.type === operation.type) return result;
  throw found?.type === 'range' && condition !== undefined
    ? preconditionFailed(found.records[0])
    : keyReused();
}

const readCurrent = (key: Uint8Array): Operation => ({
  type: 'range',
  key,
  end: undefined,
  revision: 0,
  ...PLAIN_SELECTION,
  keysOnly: true,
});

function headersOf(record: StoredRecord, revision: number): HttpHeaders {
  return { etag: etagOf(record), [REVISION_HEADER]: String(revision), vary: 'accept' };
}

const keyNotFound = (revision: number): KvError =>
  new KvError('NOT_FOUND', 'key not found', { details: { revision } });

const WEIGHT = /;\s*q=([\d.]+)/;

/**
 * Chooses between a key's bytes and its JSON by the `Accept` header (RFC 9110, section 12.5.1).
 *
 * On equal weights, JSON wins only if the header names it.
 */
function prefersJson(accept: string | undefined): boolean {
  if (accept === undefined || accept === '*/*') return false;
  const weights = new Map<string | undefined, number>();
  for (const range of accept.toLowerCase().split(','))
    weights.set(range.split(';')[0]?.trim(), Number(WEIGHT.exec(range)?.[1] ?? 1));
  const others = weights.get('application/*') ?? weights.get('*/*') ?? 0;
  const json = weights.get(JSON_TYPE);
  const bytes = weights.get(BYTES_TYPE) ?? others;
  return json === undefined ? others > bytes : json > 0 && json >= bytes;
}

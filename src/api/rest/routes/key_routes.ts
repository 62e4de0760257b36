/**
 * REST routes for single keys, under `/v1/kv`. The body is the raw value. A `GET` without a key in the path
 * or query lists keys.
 */
import { KvError } from '../../../errors.ts';
import type { Compare, Operation, TxnResult } from '../../../kv/model/command.ts';
import { storedKey } from '../../../kv/model/keyspace.ts';
import type { StoredRecord } from '../../../record.ts';
import { encodePut } from '../../../wire/commands/command_codec.ts';
import { PLAIN_SELECTION } from '../../../wire/commands/selection_codec.ts';
import type { HttpHeaders } from '../../http/exchange.ts';
import { keyReused, resultOf, write } from '../../write.ts';
import { Entry, Written } from '../routing/components.ts';
import { CONDITION, conditionOf, KNOWN_TAGS, matches, quoted, tagOf } from '../routing/entity_tag.ts';
import { entryJson } from '../routing/entry_json.ts';
import { duration, KEY_IN_QUERY, keyInPath, leaseId, READ, readOptionsOf } from '../routing/parameters.ts';
import { HttpProblem, REVISION_HEADER } from '../routing/problem.ts';
import {
  BYTES_TYPE,
  type Checked,
  type Incoming,
  JSON_TYPE,
  jsonRoute,
  type Method,
  type Route,
  route,
} from '../routing/route.ts';
import { notAllowed } from '../routing/route_table.ts';
import { PAGE, Page, pageOf } from './key_page.ts';

const KEYS = '/v1/kv';

/** Whether a route takes its key from the path or the query. Some keys cannot be expressed in a path. */
interface KeyPlace {
  readonly path: string;
  readonly inPath: { readonly key?: typeof keyInPath };
  readonly inQuery: Partial<typeof KEY_IN_QUERY>;
}
type Named = Omit<Incoming, 'path'> & {
  readonly path: Checked<KeyPlace['inPath']>;
  readonly query: Checked<KeyPlace['inQuery']>;
};

const IN_PATH: KeyPlace = { path: `${KEYS}/{key}`, inPath: { key: keyInPath }, inQuery: {} };
const IN_QUERY: KeyPlace = { path: KEYS, inPath: {}, inQuery: KEY_IN_QUERY };

export const KEY_ROUTES: readonly Route[] = [
  readRoute('GET', IN_PATH),
  readRoute('HEAD', IN_PATH),
  ...writeRoutes(IN_PATH),
  route({
    method: 'GET',
    path: KEYS,
    summary: 'Lists keys in order, page by page; or reads the one that is named.',
    query: { ...KEY_IN_QUERY, ...PAGE },
    headers: KNOWN_TAGS,
    answers: [
      {
        status: 200,
        description: 'A page; or the value of the key',
        content: { [JSON_TYPE]: Page, [BYTES_TYPE]: undefined },
      },
    ],
    async handle(call) {
      const key = keyNamedBy(call);
      if (key !== undefined) return read(call, key, call);
      const page = await pageOf(call.door.service, call.query, call.options);
      call.answer.send(200, JSON_TYPE, JSON.stringify(page));
    },
  }),
  readRoute('HEAD', IN_QUERY),
  ...writeRoutes(IN_QUERY),
];

function keyNamedBy({ path, query }: Pick<Named, 'path' | 'query'>): Uint8Array | undefined {
  const key = path.key ?? query.key ?? query.keyBase64;
  if (key?.length === 0) throw new KvError('INVALID_ARGUMENT', 'the key is empty');
  return key;
}

/** @throws HttpProblem, KvError */
function keyOf(call: Named): Uint8Array {
  const key = keyNamedBy(call);
  if (key === undefined) throw notAllowed(call.request.method, `${KEYS} without a key`, ['GET']);
  return key;
}

function readRoute(method: Method, { path, inPath, inQuery }: KeyPlace): Route {
  return route({
    method,
    path,
    summary:
      method === 'GET' ? 'Reads the value of a key, byte for byte.' : 'The same as GET, without the value.',
    inPath,
    query: { ...inQuery, ...READ },
    headers: KNOWN_TAGS,
    answers: [
      {
        status: 200,
        description: 'The value; as JSON with all there is to the key',
        content: { [BYTES_TYPE]: undefined, [JSON_TYPE]: Entry },
      },
      { status: 304, description: 'The client has this value', content: {} },
    ],
    handle: (call) => read(call, keyOf(call), call),
  });
}

async function read(
  { door, request, answer, options }: Omit<Incoming, 'path'>,
  key: Uint8Array,
  { query, headers }: { readonly query: Checked<typeof READ>; readonly headers: Checked<typeof KNOWN_TAGS> },
): Promise<void> {
  const found = await door.service.get({ key: storedKey(key), ...readOptionsOf(query) }, options);
  const { record } = found;
  if (record === undefined) throw missing(found.revision);
  const described = headersOf(record, found.revision);
  const wantsJson = request.header('accept')?.includes(JSON_TYPE) === true;
  const type = wantsJson ? JSON_TYPE : BYTES_TYPE;
  const body = wantsJson ? JSON.stringify(entryJson(record)) : Buffer.from(record.value);
  // HEAD and 304 responses report the content length without sending the body.
  const size = { ...described, 'content-length': String(Buffer.byteLength(body)) };
  if (matches(headers['if-none-match'], record)) answer.send(304, type, '', size);
  else if (request.method === 'HEAD') answer.send(200, type, '', size);
  else answer.send(200, type, body, described);
}

function writeRoutes({ path, inPath, inQuery }: KeyPlace): Route[] {
  return [
    jsonRoute({
      method: 'PUT',
      path,
      summary: 'Stores the body as the value of a key.',
      isKeyed: true,
      inPath,
      query: {
        ...inQuery,
        ttl: duration('ttl').optional().describe('The key expires after this time.'),
        lease: leaseId.optional().describe('The key goes with this lease.'),
      },
      headers: CONDITION,
      bytes: 'The value',
      answer: Written,
      answerHeaders: ({ revision }) => ({ etag: quoted(revision) }),
      async handle(call) {
        const { door, request, options, id, query, headers } = call;
        const { ttl: ttlMs = 0, lease } = query;
        const key = keyOf(call);
        const stored = storedKey(key);
        const condition = conditionOf(stored, headers);
        if (condition === undefined && lease === undefined) {
          const { session, sequence, acknowledgedBelow } = id;
          const command = encodePut(key, request.body, ttlMs, session, sequence, acknowledgedBelow);
          const { revision } = resultOf(await door.service.write(command, options), 'put', id);
          return { revision };
        }
        const { revision } = await writeIf(call, condition, {
          type: 'put',
          key: stored,
          value: request.body,
          ttlMs,
          lease: lease ?? 0n,
          prevKv: false,
          ignoreValue: false,
          ignoreLease: false,
        });
        return { revision };
      },
    }),
    jsonRoute({
      method: 'DELETE',
      path,
      summary: 'Deletes a key.',
      isKeyed: true,
      inPath,
      query: inQuery,
      headers: CONDITION,
      answer: Written,
      async handle(call) {
        const key = storedKey(keyOf(call));
        const operation: Operation = { type: 'delete', key, end: undefined, prevKv: false };
        const { revision, results } = await writeIf(call, conditionOf(key, call.headers), operation);
        const [result] = results;
        if (result?.type === 'delete' && result.deleted === 0) throw missing(revision);
        return { revision };
      },
    }),
  ];
}

/**
 * Checks the condition and applies the operation atomically.
 * @throws HttpProblem 412, with the current ETag, if the condition fails
 */
async function writeIf(
  { door, options, id }: Pick<Incoming, 'door' | 'options' | 'id'>,
  condition: Compare | undefined,
  operation: Operation & { readonly type: 'put' | 'delete' },
): Promise<TxnResult> {
  const body = {
    compares: condition === undefined ? [] : [condition],
    success: [operation],
    failure: [present(operation.key)],
  };
  const result = await write(door.service, { type: 'txn', id, ...body }, 'txn', options);
  const [found] = result.results;
  if (result.succeeded) {
    if (found?.type !== operation.type) throw keyReused();
    return result;
  }
  const record = found?.type === 'range' ? found.records[0] : undefined;
  const now = record === undefined ? 'there is no such key' : `the key is at revision ${record.modRevision}`;
  throw new HttpProblem(412, now, record === undefined ? {} : { etag: tagOf(record) });
}

const present = (key: Uint8Array): Operation => ({
  type: 'range',
  key,
  end: undefined,
  revision: 0,
  ...PLAIN_SELECTION,
  keysOnly: true,
});

function headersOf(record: StoredRecord, revision: number): HttpHeaders {
  return { etag: tagOf(record), [REVISION_HEADER]: String(revision) };
}

const missing = (revision: number): KvError =>
  new KvError('NOT_FOUND', 'there is no such key', { details: { revision } });

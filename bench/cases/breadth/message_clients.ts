/** The calls on keys through plain HTTP and NATS requests. */
import { Agent, type IncomingMessage, request } from 'node:http';
import { createInterface } from 'node:readline';
import type { Msg } from '@nats-io/transport-node';
import { type KeyCalls, PAGE } from './key_rows.ts';
import { HOST, HOUR_MS, type Place } from './side.ts';

/** The fields that the rows read from Kvorum's JSON answers. */
interface Reply {
  value: string;
  modRevision: number;
  revision: number;
  succeeded: boolean;
  lease: string;
  count: number;
  cursor?: string;
  entries: unknown[];
  events?: Reply[];
  results: { deleted: number; entries: Reply[] }[];
}
/** Makes a call by its name in NATS. */
type Send = (call: string, fields: Record<string, unknown>) => Promise<Reply>;

const agent = new Agent({ keepAlive: true });

function respond(
  { ports }: Place,
  method: string,
  path: string,
  body?: string | Buffer,
): Promise<IncomingMessage> {
  return new Promise((resolve, reject) =>
    request({ host: HOST, port: ports[0], method, path, agent }, resolve).on('error', reject).end(body),
  );
}

/** Resolves to undefined if a GET finds nothing. */
export async function http(...args: Parameters<typeof respond>): Promise<Buffer | undefined> {
  const response = await respond(...args);
  const chunks: Buffer[] = [];
  await new Promise((resolve, reject) =>
    response
      .on('data', (chunk) => chunks.push(chunk))
      .on('end', resolve)
      .on('error', reject),
  );
  if (response.statusCode === 404 && args[1] === 'GET') return undefined;
  if (response.statusCode! >= 300) throw new Error(`${args[2]}: ${Buffer.concat(chunks)}`);
  return Buffer.concat(chunks);
}

/** The calls that REST and NATS have in common. */
function jsonCalls(send: Send): KeyCalls {
  const scan = async (prefix: string): Promise<number> => {
    for (let count = 0, page: Reply | undefined; ;) {
      page = await send('scan', { prefix, limit: PAGE, ...(page && { cursor: page.cursor }) });
      count += page.entries.length;
      if (page.cursor === undefined) return count;
    }
  };
  const only = async (operation: object) => (await send('txn', { then: [operation] })).results[0]!;
  return {
    get: async (key) => (await send('get', { key })).value,
    put: (key, { text }) => send('put', { key, value: text }),
    delete: (key) => send('delete', { key }),
    putWithTtl: (key, { text }) => send('put', { key, value: text, ttl: '1h' }),
    async lease(key, { text }) {
      const { lease } = await send('lease-grant', { ttl: '1h' });
      await send('put', { key, value: text, lease });
      await send('lease-revoke', { lease });
    },
    async swap(key, { text }) {
      const compare = [{ key, modRevision: (await send('get', { key })).modRevision }];
      return (await send('txn', { compare, then: [{ type: 'put', key, value: text }] })).succeeded;
    },
    increment: async (key) => Number((await send('increment', { key })).value),
    batch: (keys, { text }) =>
      send('batch', { operations: keys.map((key) => ({ type: 'put', key, value: text })) }),
    range: scan,
    scan,
    deleteRange: async (prefix) => (await only({ type: 'deleteRange', prefix })).deleted,
    async contender(kind, name) {
      const { lease } = await send('lease-grant', { ttl: '1h' });
      const [take, give] = kind === 'lock' ? ['lock', 'unlock'] : ['campaign', 'resign'];
      return () => send(take!, { name, lease, wait: '30s' }).then(() => () => send(give!, { name, lease }));
    },
  };
}

/** A call's method and path, and the field that ends the path. Other calls post their fields as JSON. */
const ROUTES: Readonly<Record<string, readonly [method: string, path: string, field?: string]>> = {
  put: ['PUT', 'kv', 'key'],
  delete: ['DELETE', 'kv', 'key'],
  scan: ['GET', 'kv'],
  count: ['GET', 'count'],
  'lease-grant': ['POST', 'leases'],
  'lease-revoke': ['DELETE', 'leases', 'lease'],
  lock: ['POST', 'locks', 'name'],
  unlock: ['DELETE', 'locks', 'name'],
  campaign: ['POST', 'elections', 'name'],
  resign: ['DELETE', 'elections', 'name'],
};

export function restCalls(place: Place): KeyCalls {
  const send: Send = async (call, fields) => {
    if (call === 'get')
      return (await send('txn', { then: [{ type: 'get', ...fields }] })).results[0]!.entries[0]!;
    const route = ROUTES[call];
    if (route === undefined)
      return JSON.parse(`${await http(place, 'POST', `/v1/${call}`, JSON.stringify(fields))}`);
    const [method, path, field = ''] = route;
    const { [field]: last, value, ...query } = fields as Record<string, string>;
    const url = `/v1/${path}${last ? `/${last}` : ''}?${new URLSearchParams(query)}`;
    return JSON.parse(`${await http(place, method, url, value)}`);
  };
  return {
    ...jsonCalls(send),
    get: (key) => http(place, 'GET', `/v1/kv/${key}`),
    put: (key, { bytes }) => http(place, 'PUT', `/v1/kv/${key}`, bytes),
    count: async (prefix) => (await send('count', { prefix })).count,
    async watch(key, onValue) {
      const { revision } = await send('put', { key, value: '' });
      const input = await respond(place, 'GET', `/v1/watch?key=${key}&from=${revision + 1}`);
      createInterface({ input }).on('line', (line) => {
        if (line.startsWith('data:')) onValue((JSON.parse(line.slice(5)) as Reply).events?.[0]?.value);
      });
    },
  };
}

/** etcd's JSON gateway. */
export function gatewayCalls(place: Place): KeyCalls {
  const post = (call: string, fields: object) =>
    http(place, 'POST', `/v3/kv/${call}`, JSON.stringify(fields));
  return {
    get: async (key) =>
      Buffer.from(JSON.parse(`${await post('range', { key: btoa(key) })}`).kvs[0].value, 'base64'),
    put: (key, { bytes }) => post('put', { key: btoa(key), value: bytes.toString('base64') }),
  };
}

async function busOf({ ports }: Place) {
  const { connect, createInbox, headers } = await import('@nats-io/transport-node');
  // Otherwise the library captures a stack trace for each request.
  const bus = await connect({ servers: `${HOST}:${ports[0]}`, noAsyncTraces: true });
  return {
    bus,
    ask(subject: string, body: string | Buffer = '', header?: [string, string]): Promise<Msg> {
      if (header === undefined) return bus.request(subject, body, { timeout: HOUR_MS / 60 });
      const all = headers();
      all.set(...header);
      return bus.request(subject, body, { timeout: HOUR_MS / 60, headers: all });
    },
    listen: (onMessage: (message: Msg) => void): string =>
      bus.subscribe(createInbox(), { callback: (_, message) => onMessage(message) }).getSubject(),
  };
}

export async function natsCalls(place: Place): Promise<KeyCalls> {
  const { bus, ask, listen } = await busOf(place);
  const send: Send = async (call, fields) => {
    const reply = await ask(`kvorum.main.v1.${call}`, JSON.stringify(fields));
    const code = reply.headers?.get('Kvorum-Code');
    if (code && !(call === 'get' && code === 'NOT_FOUND')) throw new Error(reply.string());
    return reply.json();
  };
  return {
    ...jsonCalls(send),
    async watch(key, onValue) {
      const from = (await send('put', { key, value: '' })).revision + 1;
      const reply = listen((message) => {
        message.respond();
        if (message.data.length > 0)
          for (const { value } of message.json<Reply>().events ?? []) onValue(value);
      });
      bus.publish('kvorum.main.v1.watch', JSON.stringify({ key, from }), { reply });
    },
  };
}

/** The requests that NATS's key-value client sends to the bucket of peers/nats_servers.ts. */
export async function bucketCalls(place: Place): Promise<KeyCalls> {
  const { ask, listen } = await busOf(place);
  const write = async (...args: Parameters<typeof ask>): Promise<boolean> => {
    const { error } = (await ask(...args)).json<{ error?: { description: string } }>();
    if (error !== undefined) throw new Error(error.description);
    return true;
  };
  const subjectOf = (key: string): string => `$KV.bench.${key}`;
  const read = (key: string) => ask(`$JS.API.DIRECT.GET.KV_bench.${subjectOf(key)}`);
  return {
    get: async (key) => read(key).then(({ data }) => (data.length > 0 ? data : undefined)),
    put: (key, { bytes }) => write(subjectOf(key), bytes),
    delete: (key) => write(subjectOf(key), '', ['KV-Operation', 'DEL']),
    swap: async (key, { bytes }) =>
      write(subjectOf(key), bytes, [
        'Nats-Expected-Last-Subject-Sequence',
        (await read(key)).headers!.get('Nats-Sequence'),
      ]),
    watch(key, onValue) {
      const deliver_subject = listen(({ data }) => onValue(data));
      const config = {
        deliver_subject,
        filter_subject: subjectOf(key),
        deliver_policy: 'new',
        ack_policy: 'none',
        mem_storage: true,
      };
      return write('$JS.API.CONSUMER.CREATE.KV_bench', JSON.stringify({ stream_name: 'KV_bench', config }));
    },
  };
}

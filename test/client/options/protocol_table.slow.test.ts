/**
 * Crosses every REST route and JSON call over NATS with every option name. Each name has an effect or is
 * refused. The routes come from the servers' own tables.
 */

import * as assert from 'uvu/assert';
import { jsonRequest, ROUTE_BY_CALL } from '../../../src/api/nats/json_calls.ts';
import { ROUTES } from '../../../src/api/rest/routes.ts';
import type { Route } from '../../../src/api/rest/routing/route.ts';
import type { Store } from '../../../src/client/types/store_types.ts';
import type { BusMessage } from '../../../src/foundation/nats/bus.ts';
import { realPorts } from '../../../src/foundation/real_ports.ts';
import { codeOfSync, failureOf, rejects } from '../../support/outcomes.ts';
import { test } from '../../support/suite.ts';
import { until } from '../../support/waiting.ts';
import { crossSite } from './crossing.ts';
import { httpOf, type Send } from './http_in_process.ts';
import { BODY_SITES } from './sites.ts';
import { knownWords, ownName, WORDS } from './words.ts';
import { LEASE, startWorld, type World } from './world.ts';

type Query = Readonly<Record<string, string | undefined>>;

const base64 = (text: string): string => Buffer.from(text).toString('base64');
const IN_PATH: Query = {
  key: 'p/1',
  lease: '7',
  name: 'e',
  id: '99',
  session: '99',
  user: 'u',
  role: 'r',
  permission: 'read',
  action: 'backup',
  queue: 'q',
  job: 'j',
  group: 'g',
  log: 'l',
};
const SAMPLES: Query = {
  ...{ key: 'z', prefix: 'p/', start: 'p/2', end: 'p/2', level: 'eventual', revision: '3', at: '1' },
  ...{
    keyBase64: base64('z'),
    prefixBase64: base64('p/'),
    startBase64: base64('p/2'),
    endBase64: base64('p/2'),
  },
  ...{ limit: '2', reverse: 'true', keysOnly: '', cursor: `8.${base64('\u0001p/2').replaceAll('=', '')}` },
  ...{ ttl: '90s', ttlMs: '90000', lease: '7', id: '9', from: '8', previous: '1', physical: '1', to: '1' },
  ...{ appendRevision: 'true' },
  ...{ delimiter: '', contains: 'z', containsBase64: base64('z'), inValues: '1', counted: '1' },
  ...{ maxBytes: '1000', maxKeys: '1000', maxRequestsPerSecond: '1000' },
};
/** What a route needs in any case. */
const BASES: Readonly<Record<string, Query>> = {
  'HEAD /v1/kv': { key: 'p/1' },
  'PUT /v1/kv': { key: 'p/1' },
  'DELETE /v1/kv': { key: 'p/1' },
  'GET /v1/watch': { from: '2' },
  'GET /v1/search': { contains: '/' },
  'GET /v1/history': { key: 'p/1' },
  'POST /v1/leases': { ttl: '60s' },
  'DELETE /v1/locks/{name}': { lease: '8' },
  'PUT /v1/elections/{name}': { lease: '8' },
  'DELETE /v1/elections/{name}': { lease: '8' },
  'POST /v1/compact': { revision: '2' },
  'PUT /v1/quotas': { prefix: 'q' },
  'DELETE /v1/quotas': { prefix: 'q' },
};

/** Replaces samples that have no effect on a route. */
const OWN_SAMPLES: Readonly<Record<string, Query>> = {
  '/v1/leases': { cursor: '7' },
  '/v1/search': { prefix: 'p/1', prefixBase64: base64('p/1') },
  '/v1/history': { limit: '1' },
};

const nameOf = ({ method, path }: Route): string => `${method} ${path}`;

function urlOf(route: Route, query: object, inPath = IN_PATH): string {
  const given = Object.entries(query).filter(([, value]) => value !== undefined);
  return `${route.path.replace(/\{(\w+)\}/g, (_, name: string) => inPath[name]!)}?${new URLSearchParams(given)}`;
}

/** Describes the answer to a request and the state after it. */
async function observed(route: Route, query: Query): Promise<string> {
  await using world = await startWorld();
  using http = httpOf(world);
  const { store } = world;
  await http.send('POST', '/v1/elections/e?lease=7');
  if (nameOf(route) === 'DELETE /v1/quotas') await store.maintenance.setQuota('p/', { maxKeys: 9 });
  const name = route.method === 'POST' && query['wait'] === undefined ? 'free' : 'e';
  return await world.observe(async () => {
    const answer = await http.send(route.method, urlOf(route, query, { ...IN_PATH, name }));
    if (route.path === '/v1/watch') await until(() => answer.text.includes('data:'));
    const lease = route.method === 'POST' ? /"lease":"(\w+)"/.exec(answer.text)?.[1] : undefined;
    if (lease === undefined) return answer.text.replace(/,"timeMs":\d+/g, '');
    // The store chooses lease ids at random.
    const { ttlMs } = JSON.parse((await http.send('GET', `/v1/leases/${lease}`)).text);
    await http.send('DELETE', `/v1/leases/${lease}`);
    return [ttlMs, lease === SAMPLES['id']];
  });
}

for (const route of ROUTES)
  test(`REST route ${nameOf(route)} honors or rejects every parameter`, async () => {
    await using world = await startWorld();
    using http = httpOf(world);
    const names = Object.keys(route.parameters.query);
    const base = BASES[nameOf(route)] ?? {};
    const send = (query: object, body?: string): Promise<unknown> =>
      http.send(route.method, urlOf(route, { ...base, ...query }), { body });
    const known = await knownWords(
      (query) => send({ ...query, strict: '1' }),
      {},
      [...new Set([...WORDS, ...names])].filter((word) => word !== 'strict'),
    );
    assert.equal(known.sort(), names.toSorted());
    if (route.body === undefined && route.bytes === undefined) {
      assert.equal(
        await knownWords(
          (fields) => send({ strict: '1' }, JSON.stringify(fields)),
          {},
          WORDS.filter((word) => word !== 'strict' && !names.includes(word)),
        ),
        [],
      );
      await rejects(send({ strict: '1' }, 'ttl=5s'), 'INVALID_ARGUMENT');
    }
    assert.match((await failureOf(send({ [ownName()]: '1' }))).message, 'has no option applicationField');

    if (names.length === 0) return;
    const plain = await observed(route, base);
    for (const name of names) {
      assert.match(
        (await failureOf(http.send(route.method, `${urlOf(route, { [name]: '1' })}&${name}=0`))).message,
        'twice',
      );
      // This store has no queue. api/rest/inspection.test.ts pages through some.
      if (route.path.startsWith('/v1/queues')) continue;
      // Nor a log. api/rest/logs.slow.test.ts tries each parameter.
      if (route.path.startsWith('/v1/logs')) continue;
      // It has no collection either. api/rest/collection_writes.test.ts writes to one.
      if (name === 'keepIndexes' || name === 'raw') continue;
      // It always has a leader. cli/broken_cluster.slow.test.ts asks a node without one.
      if (name === 'stale') continue;
      // Nor has it a rich value. cli/rich_values.slow.test.ts reads and writes one.
      if (name === 'plain' || name === 'keepTypes') continue;
      // Nor a voter that is down. api/member_removal.slow.test.ts forces a removal beside one.
      if (name === 'force') continue;
      if (name === 'wait') {
        assert.match(await observed(route, { wait: '0' }), /^TIMEOUT/);
        continue;
      }
      if (name === 'keepTtl') {
        const withTtl = { ...base, ttl: SAMPLES['ttl'] };
        const kept = await observed(route, { ...withTtl, keepTtl: 'true' });
        assert.ok(!kept.startsWith('INVALID_ARGUMENT') && kept !== (await observed(route, withTtl)));
        continue;
      }
      assert.type(SAMPLES[name], 'string', `${name} needs a sample`);
      const result = await observed(route, {
        ...base,
        [name.replace(/Base64$|(?<=ttl)Ms$/, '')]: undefined,
        [name]: OWN_SAMPLES[route.path]?.[name] ?? SAMPLES[name],
      });
      assert.ok(!result.startsWith('INVALID_ARGUMENT') && result !== plain, `${name} has no effect`);
    }
  });

const post = async (send: Send, path: string, body: object): Promise<string> => {
  const text = JSON.stringify(body, (_, value: unknown) =>
    typeof value === 'bigint' ? value.toString(16) : value,
  );
  return (await send('POST', path, { body: text })).text;
};

function restStore(world: World): Store {
  const { send } = httpOf(world);
  return Object.assign(Object.create(null), {
    txn: (request: object) => post(send, '/v1/txn', request),
    batch: (operations: object) => post(send, '/v1/batch', { operations }),
  });
}

for (const site of BODY_SITES)
  test(`the JSON body of ${site.name} honors or rejects every field`, () =>
    crossSite(site, restStore, (name) => !name.endsWith('Encoding') && name !== 'raw'));

test('decodes every field of a key selection that is marked as base64', async () => {
  await using world = await startWorld();
  const { send } = httpOf(world);
  const range = (fields: object): Promise<string> =>
    post(send, '/v1/txn', { then: [{ type: 'range', ...fields }] });
  for (const name of ['key', 'prefix', 'start', 'end', 'gte', 'gt', 'lt', 'lte'])
    assert.is(
      await range({ [name]: base64('p/2'), [`${name}Encoding`]: 'base64' }),
      await range({ [name]: 'p/2' }),
    );
  await rejects(range({ prefix: 'a', prefixEncoding: 'hex' }), 'INVALID_ARGUMENT');
});

test('REST bodies reject every unknown field when the server is strict', async () => {
  await using world = await startWorld(true);
  const { send } = httpOf(world);
  const addresses = { peerAddress: '127.0.0.1:1', clientAddress: '127.0.0.1:2' };
  const bodies: Readonly<Record<string, object>> = {
    'POST /v1/txn': { compare: [], then: [], else: [], raw: true },
    'POST /v1/batch': { operations: [], raw: true },
    'POST /v1/increment': { key: 'n', by: 1, ttlMs: 1, keepTtl: true, raw: true },
    'POST /v1/members': addresses,
    'PUT /v1/members/{id}': addresses,
    'POST /v1/users': { name: 'n', password: null },
    'PUT /v1/users/{user}/password': { password: null },
    'POST /v1/roles': { name: 'n' },
  };
  const routes = ROUTES.filter(({ body }) => body !== undefined);
  assert.equal(routes.map(nameOf), Object.keys(bodies));
  for (const route of routes) {
    const body = bodies[nameOf(route)]!;
    for (const word of WORDS.filter((one) => !(one in body)))
      await rejects(
        send(route.method, urlOf(route, {}), { body: JSON.stringify({ ...body, [word]: 'x' }) }),
        'INVALID_ARGUMENT',
      );
  }
});

test('a JSON call over NATS forwards each field to its REST route or rejects it', async () => {
  for (const [call, route] of ROUTE_BY_CALL) {
    for (const word of WORDS) {
      const message = { data: Buffer.from(JSON.stringify({ [word]: 'sample' })) } as unknown as BusMessage;
      const convert = () => jsonRequest(route, message, undefined, realPorts()).parse();
      if (codeOfSync(convert) === 'INVALID_ARGUMENT') continue;
      const { path, request } = await convert();
      assert.match(`${[...path]} ${request.query} ${request.body}`, 'sample', `${word} of ${call}`);
    }
  }
});

test('the JSON gateway ignores unknown fields and parameters, even on a strict server', async () => {
  await using world = await startWorld(true);
  using http = httpOf(world);
  const unknown = Object.fromEntries(['ttl', 'prefix', ownName()].map((name) => [name, 5]));
  const put = { key: base64('a'), value: base64('2'), ...unknown };
  await post(http.send, '/v3/kv/txn?prefix=true', { success: [{ request_put: put }], ...unknown });
  assert.is(Buffer.from((await world.store.get('a'))!).toString(), '2');
});

test('rejects a request when part of it would be ignored or misread', async () => {
  await using world = await startWorld();
  const { send } = httpOf(world);
  const before = await world.observe(() => undefined);
  const put = `{"key":"YQ==","value":"Mg=="}`;
  const requests: readonly [says: string, ...Parameters<Send>][] = [
    ['remove key or end', 'GET', '/v1/kv?key=a&end=z'],
    ['has no option expires', 'PUT', '/v1/kv/a?expires=5'],
    ['ttlMs is "5s"', 'PUT', '/v1/kv/a?ttlMs=5s'],
    ['either ttl or ttlMs', 'PUT', '/v1/kv/a?ttl=5s&ttlMs=9000'],
    ['either ttl or ttlMs', 'POST', '/v1/leases?ttl=5s&ttlMs=0'],
    ['has no option recurse', 'DELETE', '/v1/kv/a?recurse'],
    ['has no option end', 'DELETE', '/v1/kv?key=a&end=z'],
    ['has no option cas', 'DELETE', '/v1/kv/a?cas=2'],
    ['has no option revision', 'GET', '/v1/watch?revision=2'],
    ['has no option by', 'POST', '/v1/increment?by=5', { body: '{"key":"a"}' }],
    ['takes prefix in the URL', 'GET', '/v1/kv', { body: '{"prefix":"p"}' }],
    ['takes id in the URL', 'POST', '/v1/leases?ttl=5s', { body: 'id=9' }],
    ['has no option compare', 'POST', '/v1/batch', { body: '{"operations":[],"compare":[]}' }],
    ['with a time zone', 'GET', '/v1/kv?at=2026-01-02T10:00'],
    ['remove key or prefix', 'GET', '/v1/watch?key=a&prefix=p'],
    ['either key or keyBase64', 'DELETE', '/v1/kv?key=a&keyBase64=eg'],
    ['either prefix or prefixBase64', 'PUT', '/v1/quotas?prefix=a&prefixBase64=eg'],
    ['reverse is "undefined"', 'GET', '/v1/kv?reverse=undefined'],
    ['cursor belongs to a different range', 'GET', `/v1/kv?prefix=z&cursor=${SAMPLES['cursor']}`],
    ["the cursor's revision 8", 'GET', `/v1/kv?revision=3&cursor=${SAMPLES['cursor']}`],
    ['not percent-encoded UTF-8', 'PUT', '/v1/kv?key=%FF'],
    ['non-ASCII characters', 'PUT', '/v1/kv/\u00c3\u00a4'],
    [
      'not support the content-range header',
      'PUT',
      '/v1/kv/a',
      { headers: { 'content-range': 'bytes 5-9/10' } },
    ],
    [
      'not support the if-unmodified-since header',
      'DELETE',
      '/v1/kv/a',
      { headers: { 'if-unmodified-since': 'x' } },
    ],
    [
      'not support the if-match header',
      'POST',
      '/v1/increment',
      { headers: { 'if-match': '"1"' }, body: '{"key":"a"}' },
    ],
    ['not valid JSON', 'POST', '/v1/increment', { body: Buffer.from('{"key":"\u00ff"}', 'latin1') }],
    ['unpaired UTF-16 surrogate', 'POST', '/v1/increment', { body: '{"key":"\\ud800"}' }],
    ['takes no body', 'DELETE', '/v1/kv/a', { body: 'text' }],
    ['too many messages', 'POST', '/v3/kv/put', { body: `${put}\n${put}` }],
    ['conflicts with range_end', 'POST', '/v3/kv/range', { body: '{"range_end":"YQ==","rangeEnd":"eg=="}' }],
    ['conflicts with version', 'POST', '/v3/kv/txn', { body: '{"compare":[{"version":1,"value":"eg=="}]}' }],
  ];
  for (const [says, ...request] of requests)
    assert.match((await rejects(send(...request), 'INVALID_ARGUMENT')).message, says);
  assert.is(await world.observe(() => undefined), before);
});

test('accepts flags in any case, + in base64, an encoded U+FFFD and equal repeated parameters', async () => {
  await using world = await startWorld();
  const { send } = httpOf(world);
  const firstKey = async (query: string): Promise<string> =>
    JSON.parse((await send('GET', `/v1/kv?${query}`)).text).entries[0].key;
  assert.equal([await firstKey('reverse=False'), await firstKey('reverse=True&reverse=True')], ['a', 'z']);
  await send('PUT', '/v1/kv?keyBase64=fn5+&lease=7', { body: 'plus' });
  assert.is((await world.store.getEntry('~~~'))?.lease, LEASE);
  await send('PUT', '/v1/kv?key=%EF%BF%BD');
  assert.ok(await world.store.get('\ufffd'));
});

test.run();

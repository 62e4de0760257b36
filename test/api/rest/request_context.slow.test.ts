/** Tests that every service call of every route carries the request's id, trace context and address. */
import * as assert from 'uvu/assert';
import { ROUTES } from '../../../src/api/rest/routes.ts';
import { silentLogger } from '../../../src/foundation/observability/logger.ts';
import { type Server, startServer } from '../../../src/server/start_server.ts';
import type { ServiceCall } from '../../../src/service/pipeline.ts';
import { temporaryDirectory } from '../../support/processes.ts';
import { test } from '../../support/suite.ts';
import { RestClient } from './rest_client.ts';

const TRACEPARENT = `00-${'a'.repeat(32)}-${'b'.repeat(16)}-01`;
const BASIC = `Basic ${btoa('root:pw')}`;
/** What a route needs to get past its validation. The store may then reject the request. */
const QUERIES: readonly (readonly [operations: RegExp, query: string])[] = [
  [/ByQuery|History/, 'key=k'],
  [/searchKeys/, 'contains=k'],
  [/grantLease/, 'ttl=1m'],
  [/unlock|proclaim|resign/, 'lease=9'],
  [/^lock|campaign/, 'wait=0'],
  [/(ack|fail|extend|postpone)Job/, 'fence=1'],
  [/compact/, 'revision=1'],
  [/setQueueRules/, 'concurrency=1'],
  [/listJobs$/, 'state=ready'],
  [/setLogRetention/, 'keep=1h'],
  [/deleteTree|Quota$|(grant|revoke)Keys/, 'prefix=q'],
];
const BODIES: Readonly<Record<string, object>> = {
  txn: { compare: [], then: [{ type: 'get', key: 'k' }] },
  batch: { operations: [{ type: 'delete', key: 'k' }] },
  increment: { key: 'n' },
  updateMember: {},
  enqueueJob: {},
  appendToLog: {},
  addUser: { name: '9', password: null },
  changePassword: { password: null },
  addRole: { name: '9' },
};
const IN_PATH: Readonly<Record<string, string>> = { permission: 'read', action: 'backup' };

const calls: ServiceCall[] = [];
let server: Server;
let rest: RestClient;
let bearer: string;
test.before(async () => {
  server = await startServer({
    path: temporaryDirectory(),
    logger: silentLogger,
    config: {
      server: { clientListen: '127.0.0.1:0', peerListen: '127.0.0.1:0' },
      storage: { durability: 'os' },
    },
    middleware: [{ begin: (call) => void calls.push(call) }],
  });
  await server.whenLed(10_000);
  const { auth } = server.service;
  await auth.change({ type: 'userAdd', user: 'root', password: 'pw' });
  await auth.change({ type: 'userGrantRole', user: 'root', role: 'root' });
  rest = new RestClient(server.clientAddress);
  await enableAndLogIn();
});

async function enableAndLogIn(): Promise<void> {
  await server.service.auth.change({ type: 'enable' });
  await logIn();
}

async function logIn(): Promise<void> {
  bearer = `Bearer ${(await rest.json('login', { method: 'POST', headers: { authorization: BASIC } })).token}`;
}
test.after(() => server.stop());

/** Sends a request, checks the context of its service calls, and returns their names. */
async function callsOf(
  id: string,
  path: string,
  init: RequestInit,
  authorization = bearer,
): Promise<string[]> {
  calls.length = 0;
  const headers = { authorization, 'x-request-id': id, traceparent: TRACEPARENT };
  const response = await rest.request(path, { ...init, headers });
  await response.body?.cancel();
  assert.is(response.headers.get('x-request-id'), id);
  for (const { operation, context, caller } of calls)
    assert.equal(
      [context?.id, context?.trace?.traceparent, caller?.address],
      [id, TRACEPARENT, '127.0.0.1'],
      `${id}: ${operation}`,
    );
  return calls.map(({ operation }) => operation).filter((operation) => operation !== 'auth.identify');
}

for (const { operationId, method, path } of ROUTES)
  test(`REST operation ${operationId} passes the request context to every service call`, async () => {
    const query = QUERIES.find(([operations]) => operations.test(operationId))?.[1] ?? '';
    const { peerAddress, clientAddress } = server;
    const body = operationId === 'addMember' ? { peerAddress, clientAddress } : BODIES[operationId];
    const target = `${path.replace('/v1/', '').replace(/\{(\w+)\}/g, (_, name) => IN_PATH[name] ?? '9')}?${query}`;
    const operations = await callsOf(operationId, target, {
      method,
      ...(body && { body: JSON.stringify(body) }),
    });
    assert.is(operations.length > 0, operationId !== 'getOpenApi', 'the request reaches the service');
    if (operationId === 'disableAuth') await enableAndLogIn();
    if (operationId === 'logout') await logIn();
  });

test('keeps the request context when a REST request verifies a password', async () => {
  assert.equal(await callsOf('basic', 'login', { method: 'POST' }, BASIC), ['auth.authenticate']);
  assert.equal(await callsOf('basic', 'kv/k', {}, BASIC), ['auth.authenticate', 'get']);
});

test('keeps the request context when a REST request waits for a lock and gives up', async () => {
  await callsOf('holder', 'locks/busy', { method: 'POST' });
  const operations = await callsOf('waiter', 'locks/busy?wait=300ms', { method: 'POST' });
  assert.equal([operations.includes('watch'), operations.at(-1)], [true, 'write']);
});

test('does not batch concurrent REST increments when they carry request IDs', async () => {
  const ids = Array.from({ length: 20 }, (_, at) => `increment-${at}`);
  calls.length = 0;
  const increment = (id: string) =>
    rest.json('increment', {
      method: 'POST',
      body: '{"key":"hot"}',
      headers: { authorization: bearer, 'x-request-id': id },
    });
  const sums = await Promise.all(ids.map(increment));
  assert.is(new Set(sums.map(({ value }) => value)).size, ids.length);
  const writes = calls.filter(({ operation }) => operation === 'write');
  assert.equal(writes.map(({ context }) => context?.id).sort(), ids.sort());
});

test.run();

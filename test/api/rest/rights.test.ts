/** Tests that a REST request needs the same permissions as in the other protocols. */

import * as assert from 'uvu/assert';
import { ROUTES } from '../../../src/api/rest/routes.ts';
import { enableRoot } from '../../support/accounts.ts';
import { test } from '../../support/suite.ts';
import { startTestServer } from '../conformance/one_server.ts';
import { RestClient } from './rest_client.ts';

test('requires only write permission for an unconditional REST write', async () => {
  await using one = await startTestServer();
  await using store = one.embedded();
  const { auth } = store;
  await auth.addUser('root', 'pw');
  await auth.grantRole('root', 'root');
  await auth.addUser('writer', 'pw');
  await auth.addRole('writer');
  await auth.grant('writer', 'write', { prefix: 'w/' });
  await auth.grantRole('writer', 'writer');
  await auth.enable();
  const rest = new RestClient(one.tcp);
  const basic = { authorization: `Basic ${btoa('writer:pw')}` };
  const { token } = await rest.json('login', { method: 'POST', headers: basic });
  const send = (method: string, path: string, status: number, headers = {}) =>
    rest.json(path, { method, headers: { authorization: `Bearer ${token}`, ...headers } }, status);

  await send('PUT', 'kv/w/a', 200);
  await send('DELETE', 'kv/w/a', 200);
  await send('DELETE', 'kv/w/a', 404);
  const { lease } = await send('POST', 'leases?ttl=1m', 200);
  await send('PUT', `kv/w/a?lease=${lease}`, 200);
  // A condition reveals the key's revision.
  for (const tags of ['*', '"1", "2"', 'W/"1"'])
    assert.is((await send('DELETE', 'kv/w/a', 403, { 'if-match': tags })).code, 'PERMISSION_DENIED');
  await send('DELETE', 'kv?key=w/a', 200);
  await send('DELETE', 'kv/other', 403);
});

test('reports invalid input to an unauthenticated caller only on public REST routes', async () => {
  await using one = await startTestServer();
  await using store = one.embedded();
  await enableRoot(store, 'pw');
  const reads = ROUTES.filter(({ method }) => method === 'GET');
  assert.ok(reads.some(({ isOpen }) => isOpen) && reads.some(({ isOpen }) => !isOpen));
  const rest = new RestClient(one.tcp);
  for (const { path, isOpen } of reads) {
    const url = path.replace('/v1/', '').replace(/\{\w+\}/, '1');
    // The service decides on a valid request, so this compares the declaration with the rights.
    await rest.json(url, {}, isOpen ? 200 : 401);
    await rest.json(`${url}?strict=undefined`, {}, isOpen ? 400 : 401);
  }
});

test.run();

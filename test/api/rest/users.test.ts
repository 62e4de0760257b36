/** Tests the REST routes for users, roles and rights. */
import * as assert from 'uvu/assert';
import { test } from '../../support/suite.ts';
import { startTestServer, type TestServer } from '../conformance/one_server.ts';
import { RestClient } from './rest_client.ts';

let server: TestServer;
let rest: RestClient;
test.before.each(async () => {
  server = await startTestServer();
  rest = new RestClient(server.tcp);
});
test.after.each(() => server.stop());

const as =
  (login?: string) =>
  (method: string, path: string, status = 200, body?: object) =>
    rest.json(
      path,
      {
        method,
        headers: login ? { authorization: `Basic ${btoa(login)}` } : {},
        ...(body && { body: JSON.stringify(body) }),
      },
      status,
    );
const send = as();

test('lists what was granted and forgets what was revoked when a role is changed over REST', async () => {
  const role = `roles/${encodeURIComponent('a/ü')}`;
  await send('POST', 'roles', 200, { name: 'a/ü' });
  await send('POST', 'roles', 409, { name: 'a/ü' });
  const grants = ['read?key=k', 'readwrite?prefix=p/', 'write?start=s', 'read?startBase64=_g&endBase64=_w'];
  for (const grant of grants) await send('PUT', `${role}/grants/${grant}`);
  await send('PUT', `${role}/actions/backup`);
  assert.equal(await send('GET', role), {
    name: 'a/ü',
    actions: ['backup'],
    grants: [
      { permission: 'read', key: 'k' },
      { permission: 'readwrite', key: 'p/', end: 'p0' },
      { permission: 'write', key: 's', end: '' },
      { permission: 'read', key: '/g==', keyEncoding: 'base64', end: '/w==', endEncoding: 'base64' },
    ],
  });
  for (const wrong of [
    'grants/read',
    'grants/all?key=k',
    'grants/read?key=k&prefix=p',
    'grants/read?start=b&end=a',
    'grants/read?key=a&end=',
    'actions/all',
  ])
    await send('PUT', `${role}/${wrong}`, 400);
  await send('DELETE', `${role}/grants/write?key=k`, 404);
  for (const grant of grants) await send('DELETE', `${role}/grants/${grant}`);
  await send('DELETE', `${role}/actions/backup`);
  assert.equal(await send('GET', role), { name: 'a/ü', grants: [], actions: [] });
  await send('DELETE', role);
  await send('GET', role, 404);
  assert.equal(await send('GET', 'roles'), { roles: [] });
});

test('applies the rights of the caller when users are managed over REST', async () => {
  await send('POST', 'auth/enable', 409);
  for (const name of ['root', 'ann']) await send('POST', 'users', 200, { name, password: 'pw' });
  await send('PUT', 'users/root/roles/root');
  await send('POST', 'auth/enable');
  assert.is((await send('GET', 'auth')).enabled, true);
  const [root, ann] = [as('root:pw'), as('ann:pw')];
  await send('POST', 'auth/disable', 401);
  await ann('GET', 'users', 403);
  await ann('PUT', 'users/ann/roles/root', 403);
  assert.equal(await ann('GET', 'users/ann'), { name: 'ann', roles: [] });
  await root('PUT', 'users/ann/password', 200, { password: null });
  await ann('GET', 'users/ann', 401);
  await root('POST', 'auth/disable');
  await send('DELETE', 'users/ann/roles/root', 404);
  await send('DELETE', 'users/ann');
  assert.equal(await send('GET', 'users'), { users: ['root'] });
});

test('quotes no password and adds no user when a body is malformed', async () => {
  const bodies = [
    '{"name":"a","password":s3cret}',
    '{"name":"a","password":["s3cret"]}',
    '{"name":"a","s3cret":1}',
    '{"name":"a"}',
    '{"name":"a","password":""}',
    '',
  ];
  for (const body of bodies)
    assert.not.match((await rest.json('users', { method: 'POST', body }, 400)).detail, 's3cret');
  assert.equal(await send('GET', 'users'), { users: [] });
});

test.run();

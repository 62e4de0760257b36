/** Tests that the OpenAPI document is valid and describes exactly the routes that the door serves. */
import { Validator } from '@seriousme/openapi-schema-validator';
import * as assert from 'uvu/assert';
import { ROUTES } from '../../../src/api/rest/routes.ts';
import { test } from '../../support/suite.ts';
import { startTestServer, type TestServer } from '../conformance/one_server.ts';
import { RestClient } from './rest_client.ts';

const METHODS = ['GET', 'HEAD', 'PUT', 'POST', 'DELETE', 'PATCH'];
let testServer: TestServer;
let rest: RestClient;
test.before(async () => {
  testServer = await startTestServer();
  rest = new RestClient(testServer.tcp);
});
test.after(() => testServer.stop());

test('the REST API specification is valid OpenAPI 3.1', async () => {
  const document = await rest.json('openapi.json');
  const validator = new Validator();
  const { valid, errors } = await validator.validate(document);
  assert.ok(valid, JSON.stringify(errors));
  assert.is(validator.version, '3.1');
  // Every schema reference resolves.
  const text = JSON.stringify(document);
  for (const [, name] of text.matchAll(/"#\/components\/schemas\/(\w+)"/g))
    assert.ok(name! in document.components.schemas, name);
});

test('gives every OpenAPI operation a unique operationId', async () => {
  const { paths } = await rest.json('openapi.json');
  const ids = ROUTES.map(({ path, method }) => paths[path][method.toLowerCase()].operationId);
  for (const id of ids) assert.match(String(id), /^(?!undefined$)[a-z][A-Za-z]+$/);
  assert.is(new Set(ids).size, ROUTES.length);
  assert.is(paths['/v1/kv/{key}'].put.operationId, 'putKey');
});

test('every REST path accepts exactly the methods that the OpenAPI document lists', async () => {
  const { paths } = await rest.json('openapi.json');
  assert.equal(Object.keys(paths).sort(), [...new Set(ROUTES.map(({ path }) => path))].sort());
  for (const [template, operations] of Object.entries(paths)) {
    const path = template.replace('/v1/', '').replace(/\{\w+\}/g, '0');
    const described = METHODS.filter((method) => method.toLowerCase() in (operations as object));
    // No route supports PATCH, so the door lists the supported methods in `Allow`.
    const refused = await rest.request(path, { method: 'PATCH' });
    const allowed = refused.headers.get('allow')?.split(', ').sort();
    assert.equal([refused.status, allowed], [405, described.sort()], template);
  }
});

test('the OpenAPI parameters and bodies match what the server validates', async () => {
  const { paths, components } = await rest.json('openapi.json');
  const grant = paths['/v1/leases'].post;
  const ttl = grant.parameters.find(({ name }: { name: string }) => name === 'ttl');
  assert.equal([ttl.in, ttl.required, ttl.example], ['query', true, '30s']);
  assert.ok(grant.parameters.some(({ name }: { name: string }) => name === 'idempotency-key'));
  const { $ref } = paths['/v1/increment'].post.requestBody.content['application/json'].schema;
  const { required, properties } = components.schemas[$ref.split('/').at(-1)];
  assert.equal([required, properties.by.type], [['key'], 'integer']);
});

test.run();

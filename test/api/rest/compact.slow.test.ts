/** Tests history compaction over REST: which revisions it drops and how the door reports that. */
import * as assert from 'uvu/assert';
import { test } from '../../support/suite.ts';
import { startTestServer, type TestServer } from '../conformance/one_server.ts';
import { RestClient } from './rest_client.ts';

let testServer: TestServer;
let rest: RestClient;
test.before(async () => {
  testServer = await startTestServer();
  rest = new RestClient(testServer.tcp);
});
test.after(() => testServer.stop());

test('REST compaction removes history before the given revision', async () => {
  const first = await rest.json('kv/a', { method: 'PUT', body: '1' });
  const second = await rest.json('kv/a', { method: 'PUT', body: '2' });
  assert.is((await rest.post(`compact?revision=${second.revision}&physical`)).revision, second.revision);
  assert.is((await rest.json(`kv/a?revision=${first.revision}`, {}, 410)).code, 'COMPACTED');
  assert.is(await (await rest.request(`kv/a?revision=${second.revision}`)).text(), '2');
  assert.match(
    (await rest.post('compact', undefined, 400)).detail,
    'missing query parameter: add ?revision=1000',
  );
  assert.match((await rest.post('compact?revision=-1', undefined, 400)).detail, 'allowed: a whole number');
});

test('includes the current revision in the 404 response for a missing key', async () => {
  const { revision } = await rest.json('kv/b', { method: 'PUT', body: '1' });
  for (const method of ['GET', 'DELETE']) {
    const response = await rest.request('kv/nothing', { method });
    assert.equal([response.status, response.headers.get('kvorum-revision')], [404, String(revision)]);
  }
});

test.run();

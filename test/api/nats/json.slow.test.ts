/**
 * Tests NATS calls with JSON payloads. The conformance suite (test/api/conformance/) covers the remaining
 * REST operations.
 */
// needs: nats-server

import * as assert from 'uvu/assert';
import { encodeTuple } from '../../../src/client/requests/tuples.ts';
import { collection } from '../../../src/layers/collections.ts';
import { requireBinaries } from '../../support/binaries.ts';
import { test } from '../../support/suite.ts';
import { NatsLab } from './nats_lab.ts';

const binaries = requireBinaries(['nats-server']);
const JSON_HEADER = { 'Content-Type': 'application/json' };

if (binaries !== undefined) {
  let lab: NatsLab;
  test.before(async () => {
    lab = await NatsLab.start(binaries['nats-server'], {}, 'max_payload: 65536');
  });
  test.after(() => lab?.stop());

  const ask = async (call: string, body: object | string, more: Record<string, string> = {}) => {
    const text = typeof body === 'string' ? body : JSON.stringify(body);
    const { data, headers } = await lab.message(call, text, { headers: { ...JSON_HEADER, ...more } });
    return { body: JSON.parse(Buffer.from(data).toString()), header: (name: string) => headers!.get(name) };
  };

  test('serves JSON put, get, delete and compare-and-set over NATS', async () => {
    const { revision } = (await ask('put', { key: 'greeting', value: 'hello', ttl: '1h' })).body;
    const found = await ask('get', { key: 'greeting' });
    assert.is(found.body.value, 'hello');
    assert.is(found.body.modRevision, revision);
    assert.ok(found.body.expiresAtMs > 0);
    const late = await ask('put', { key: 'greeting', value: 'x' }, { 'If-Match': '"1"' });
    assert.is(late.header('Nats-Service-Error-Code'), '412');
    assert.is(late.header('Kvorum-Code'), 'PRECONDITION_FAILED');
    assert.is(late.header('etag'), `"${revision}"`);
    const bytes = Buffer.from([0xff, 0x00]).toString('base64');
    await ask(
      'put',
      { key: 'greeting', value: bytes, valueEncoding: 'base64' },
      { 'If-Match': `"${revision}"` },
    );
    assert.is((await ask('get', { key: 'greeting' })).body.valueEncoding, 'base64');
    await ask('delete', { key: 'greeting' });
    const missing = await ask('get', { key: 'greeting' });
    assert.is(missing.header('Kvorum-Code'), 'NOT_FOUND');
    assert.is(missing.body.code, 'NOT_FOUND');
  });

  test('refuses a range delete when JSON has dropped its undefined end', async () => {
    await ask('put', { key: '~last', value: '1' });
    const range = { type: 'deleteRange', start: '~', end: undefined };
    assert.is((await ask('txn', { then: [range] })).header('Kvorum-Code'), 'INVALID_ARGUMENT');
    assert.is((await ask('txn', { then: [{ ...range, prefix: '' }] })).body.results[0].deleted, 1);
  });

  for (const life of [{ ttl: '1h' }, { ttlMs: 3_600_000 }])
    test(`takes ${JSON.stringify(life)} in every call with a time to live`, async () => {
      const key = `life/${JSON.stringify(life)}`;
      const put = { type: 'put', key, value: '1' };
      const nested = { type: 'txn', then: [{ ...put, ...life }] };
      const writes = [
        ['put', { key, value: '1', ...life }],
        ['batch', { operations: [{ ...put, ...life }] }],
        ['increment', { key, ...life }],
        ['txn', { then: [nested] }],
        ['txn', { then: [{ type: 'touch', key, ...life }] }],
        ['txn', { then: [{ type: 'increment', key, ...life }] }],
      ] as const;
      for (const [call, body] of writes) {
        await ask('put', { key, value: '1' });
        assert.not.ok((await ask('get', { key })).body.expiresAtMs);
        assert.is((await ask(call, body)).body.code, undefined, call);
        const leftMs = (await ask('get', { key })).body.expiresAtMs - Date.now();
        assert.is(Math.round(leftMs / 600_000), 6, JSON.stringify(body));
      }
      for (const call of ['lease-grant', 'lock', 'campaign']) {
        const { lease } = (await ask(call, { ...(call !== 'lease-grant' && { name: key + call }), ...life }))
          .body;
        assert.is((await ask('lease-time-to-live', { lease })).body.ttlMs, 3_600_000, call);
      }
    });

  test('rejects a time to live that is given twice or is no duration', async () => {
    const detailOf = async (call: string, body: object) =>
      (await ask(call, body)).header('Nats-Service-Error');
    assert.match(await detailOf('put', { key: 'k', ttl: '1s', ttlMs: 5 }), 'either ttl or ttlMs');
    assert.match(await detailOf('increment', { key: 'k', ttl: 'soon' }), 'ttl is "soon", allowed: a time');
    assert.match(
      await detailOf('batch', { operations: [{ type: 'put', key: 'k', ttl: -1 }] }),
      'ttl is "-1"',
    );
    assert.match(await detailOf('lease-grant', {}), 'missing field "ttl"');
  });

  test('takes a whole number in any spelling as the same key and value', async () => {
    await ask('put', '{"key":1.5e3,"value":7.0}');
    for (const key of ['"1500"', '1500', '1500.0'])
      assert.is((await ask('get', `{"key":${key}}`)).body.value, '7');
  });

  test('names the nearest field of a NATS JSON call, and rejects invalid JSON', async () => {
    const wrong = await ask('compact', { revison: 5 });
    assert.is(wrong.header('Nats-Service-Error'), 'the call has no option revison: use revision');
    assert.is((await ask('get', '{"key":')).header('Nats-Service-Error-Code'), '400');
    assert.is((await ask('snapshot', {})).header('Kvorum-Code'), 'UNSUPPORTED');
    const bytes = await lab.message('put', Uint8Array.of(0));
    assert.is(bytes.headers!.get('Kvorum-Code'), 'UNSUPPORTED');
  });

  test('returns the first response when a NATS write is retried with its Idempotency-Key', async () => {
    const { session } = (await ask('session-open', {})).body;
    const key = { 'Idempotency-Key': `${session}.1` };
    const first = await ask('put', { key: 'once', value: 'x' }, key);
    await ask('put', { key: 'once', value: 'newer' });
    assert.equal((await ask('put', { key: 'once', value: 'x' }, key)).body, first.body);
    assert.is((await ask('get', { key: 'once' })).body.value, 'newer');
    const useless = await lab.message('write', 'x', { headers: key });
    assert.is(useless.headers!.get('Kvorum-Code'), 'INVALID_ARGUMENT');
  });

  test('updates a member over NATS with the member ID in the JSON body', async () => {
    const { members } = (await ask('members', {})).body;
    const [{ id, peerAddress }] = members;
    const moved = await ask('member-update', { id, clientAddress: '127.0.0.1:7999' });
    assert.is(moved.body.members[0].clientAddress, '127.0.0.1:7999');
    assert.is(moved.body.members[0].peerAddress, peerAddress);
    assert.is(
      (await ask('member-update', { clientAddress: '127.0.0.1:7999' })).header('Kvorum-Code'),
      'INVALID_ARGUMENT',
    );
  });

  test('refuses a NATS put with an unclear or zero time to live', async () => {
    for (const life of [{ ttl: 3600 }, { ttl: '6M' }, { ttlMs: 0 }])
      assert.is((await ask('put', { key: 'unclear', value: '1', ...life })).body.code, 'INVALID_ARGUMENT');
    assert.is((await ask('get', { key: 'unclear' })).body.code, 'NOT_FOUND');
  });

  test('takes an entry back over NATS, unless it would lose its expiry', async () => {
    await ask('put', { key: 'back', value: '1', ttl: '1h' });
    const entry = (await ask('get', { key: 'back' })).body;
    assert.match((await ask('put', { ...entry, value: '2' })).body.detail, 'add keepTtl or ttl');
    await ask('put', { ...entry, value: '2', keepTtl: true, level: 'eventual' });
    const { value, expiresAtMs } = (await ask('get', { key: 'back' })).body;
    assert.equal([value, expiresAtMs], ['2', entry.expiresAtMs]);
    assert.ok((await ask('delete', entry)).body.revision);
  });

  test('keeps the indexes of a collection that a NATS call writes to', async () => {
    const { store } = lab.testServer.server;
    const users = collection<{ email: string }>(store, 'users', { indexes: { email: { unique: true } } });
    await users.put(1, { email: 'old' });
    const keyBase64 = Buffer.from(encodeTuple(['collection', 'users', 'record', 1])).toString('base64');
    await ask('put', { keyBase64, value: '{"email":"new"}' });
    assert.is((await users.findOne('email', 'new'))?.id, 1);
    const operations = [{ type: 'delete', key: keyBase64, keyEncoding: 'base64' }];
    assert.is((await ask('batch', { operations })).body.code, 'INVALID_ARGUMENT');
  });

  test('a lock request over NATS does not wait unless the client gives a wait time', async () => {
    const { lease } = (await ask('lock', { name: 'a/b c' })).body;
    assert.is((await ask('lock', { name: 'a/b c' })).header('Kvorum-Code'), 'TIMEOUT');
    const next = ask('lock', { name: 'a/b c', wait: '4s' });
    await ask('unlock', { name: 'a/b c', lease });
    assert.ok((await next).body.lease);
  });

  test('a JSON watch over NATS sends one revision per message, and splits large ones', async () => {
    const { revision } = (await ask('put', { key: 'w/1', value: 'one' })).body;
    const operations = ['w/2', 'w/3', 'w/4'].map((key) => ({ type: 'put', key, value: 'v'.repeat(12_000) }));
    await ask('batch', { operations });
    const seen: object[] = [];
    const body = JSON.stringify({ prefix: 'w/', from: revision });
    for await (const message of lab.stream('watch', body, { headers: JSON_HEADER })) {
      const { events, ...rest } = JSON.parse(message.string());
      const keys = events.map(({ key }: { key: string }) => key);
      seen.push({ ...rest, keys });
      if (keys.includes('w/4')) break;
    }
    assert.equal(seen, [
      { revision: revision - 1, keys: [] },
      { revision, keys: ['w/1'] },
      { revision: revision + 1, partial: true, keys: ['w/2'] },
      { revision: revision + 1, partial: true, keys: ['w/3'] },
      { revision: revision + 1, keys: ['w/4'] },
    ]);
  });

  test.run();
}

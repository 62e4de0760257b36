/** Tests the requests that a newcomer sends with a plain NATS client: each works or says what to change. */
// needs: nats-server

import * as assert from 'uvu/assert';
import { ByteWriter } from '../../../src/wire/bytes/varint.ts';
import { readGetResponse } from '../../../src/wire/client/client_codec.ts';
import { requireBinaries } from '../../support/binaries.ts';
import { test } from '../../support/suite.ts';
import { getPayload, NatsLab } from './nats_lab.ts';

const HEADERS: readonly Record<string, string>[] = [
  {},
  { 'Content-Type': 'application/json' },
  { 'content-type': 'application/json; charset=utf-8' },
  { 'CONTENT-TYPE': 'Application/JSON' },
  { 'Content-Type': 'text/plain' },
];

const MISTAKES: readonly (readonly [call: string, body: string, advice: RegExp])[] = [
  ['get', 'greeting', /^the body is not valid JSON/],
  ['watch', "{key: 'a'}", /^the body is not valid JSON/],
  ['get', '"greeting"', /allowed: a value of type object$/],
  ['get', '{"kye":{}}', /has no option kye: use key/],
  ['get', '{"key":["a",1]}', /^key is \["a",1\], allowed: a string, a number or a boolean$/],
  ['put', '{"key":"a","value":{"name":"Ada"}}', /^value is {"name":"Ada"}, .*send its text as a string$/],
  ['put', '{"key":"a","value":null}', /^value is null, allowed: a string/],
  ['put', '{"value":"x"}', /^missing field "key"$/],
  ['delete', '', /^missing field "key"$/],
  ['lease-grant', '{}', /^missing field "ttl"$/],
  ['unlock', '{"lease":"1"}', /^missing field "name"$/],
  ['member-update', '', /^missing field "id"$/],
  ['txn', '', /^then is missing, allowed: a value of type array$/],
  ['increment', '{"key":"a","amount":2}', /no option amount, allowed: key, keyEncoding, by, /],
  ['authenticate', '{"user":"a","password":"b"}', /Authorization header/],
  ['range', '{"prefix":"a"}', /range does not accept JSON; these calls do: get, scan, put/],
  ['write', '{"key":"a"}', /write does not accept JSON; these calls do: get, scan, put/],
];

const binaries = requireBinaries(['nats-server']);

if (binaries !== undefined) {
  let lab: NatsLab;
  test.before(async () => {
    lab = await NatsLab.start(binaries['nats-server']);
  });
  test.after(() => lab?.stop());

  const errorOf = async (...request: Parameters<NatsLab['message']>): Promise<string> =>
    (await lab.message(...request)).headers?.get('Nats-Service-Error') ?? '';

  const ask = async (...request: Parameters<NatsLab['message']>): Promise<Record<string, unknown>> => {
    const response = await lab.message(...request);
    assert.is(response.headers?.get('Nats-Service-Error'), '');
    return response.json();
  };

  test('serves JSON with any Content-Type or none, after a BOM or white space', async () => {
    let count = 0;
    for (const headers of HEADERS)
      for (const start of ['', '\ufeff', '\r\n\t ']) {
        const value = `é${count++}`;
        await ask('put', `${start}{"key":"a","value":"${value}"}\n`, { headers });
        assert.is((await ask('get', `${start}{"key":"a"}`, { headers }))['value'], value);
        assert.equal((await ask('watch', `${start}{"key":"a"}`, { headers }))['events'], []);
      }
  });

  test('reads an empty body as an empty object', async () => {
    for (const headers of HEADERS)
      for (const body of ['', '{}'])
        assert.instance((await ask('members', body, { headers }))['members'], Array);
  });

  test('stores a number or a boolean as text, with every digit', async () => {
    for (const text of [
      '42',
      '-1.5',
      'true',
      '1e+21',
      '1e999',
      '9007199254740993',
      '-123456789012345678901234567',
    ]) {
      await ask('put', `{"key":"number", "value" : ${text} }`, { headers: HEADERS[1]! });
      assert.is((await ask('get', '{"key":"number"}', { headers: HEADERS[1]! }))['value'], text);
    }
  });

  for (const [call, body, advice] of MISTAKES)
    test(`says what to change when ${call} gets ${body || 'no body'}`, async () => {
      for (const headers of HEADERS) assert.match(await errorOf(call, body, { headers }), advice);
    });

  test('names the encoding and the header when JSON is read as binary', async () => {
    const advice = /read as binary.*UTF-8.*Content-Type: application\/json/;
    for (const call of ['get', 'watch'])
      for (const encoding of ['utf16le', 'latin1'] as const)
        assert.match(await errorOf(call, Buffer.from('{"key":"é"}', encoding)), advice);
    assert.match(await errorOf('move-leader', '{}'), advice);
  });

  test('keeps the meaning of binary requests that look like JSON', async () => {
    // `{` is a timeout of 123 ms, and `}` the number 125.
    await lab.put('"a"}', 'found');
    const get = Buffer.concat([Buffer.from('{'), getPayload('"a"}').subarray(1)]);
    assert.is(Buffer.from(readGetResponse(await lab.request('get', get)).record!.value).toString(), 'found');
    const address = `${'a'.repeat(29)}:7401`;
    const update = new ByteWriter().varint(123).varint(34).string(address).string(address).finish();
    for (const [call, body, code] of [
      ['status', '{', undefined],
      ['status', '\n', undefined],
      ['status', '\ufeff{', undefined],
      ['lease-keep-alive', '{"a":123}', undefined],
      ['member-remove', '{}', 'MEMBER_NOT_FOUND'],
      ['member-update', update, 'MEMBER_NOT_FOUND'],
    ] as const) {
      const { headers } = await lab.message(call, body);
      assert.not.ok(headers?.has('Content-Type'), call);
      if (headers?.get('Kvorum-Code') !== 'TIMEOUT') assert.is(headers?.get('Kvorum-Code'), code, call);
    }
  });

  test("reads a member's addresses as JSON at every length, though one length also decodes as binary", async () => {
    for (let spaces = 0; spaces < 200; spaces++) {
      const body = `{"peerAddress":"no port",${' '.repeat(spaces)}"clientAddress":"none"}`;
      assert.match(await errorOf('member-add', body), /^peerAddress is "no port"/);
    }
  });

  test.run();
}

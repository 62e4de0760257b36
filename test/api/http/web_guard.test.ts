/**
 * Tests that a node rejects requests from web pages that are not allowed. Non-browser clients are unaffected.
 */
import * as assert from 'uvu/assert';
import type { HttpHeaders, HttpRequest, HttpResponse } from '../../../src/api/http/exchange.ts';
import { type WebGuardOptions, withOriginGuard } from '../../../src/api/http/web_guard.ts';
import { test } from '../../support/suite.ts';

const NODE = '10.0.0.5';

interface RecordedResponse {
  readonly status: number;
  readonly body: string;
  readonly headers: HttpHeaders;
}

function sendRequest(
  headers: Readonly<Record<string, string>>,
  options: Partial<WebGuardOptions> = {},
  request: Partial<HttpRequest> = {},
): RecordedResponse {
  let answered: RecordedResponse | undefined;
  const answer: HttpResponse = {
    send: (status, _type, body, given = {}) => {
      answered = { status, body: body.toString(), headers: given };
    },
    begin: () => {
      throw new Error('nothing here is answered in parts');
    },
    onAborted: () => undefined,
    onDrain: () => undefined,
    onGoingAway: () => undefined,
  };
  const guard = withOriginGuard((_request, given) => given.send(200, 'text/plain', 'served'), {
    allowedOrigins: '',
    allowedHosts: '',
    addresses: () => ['kvorum-0.kvorum:7400', `${NODE}:7400`],
    ...options,
  });
  guard(
    {
      method: 'POST',
      path: '/v3/kv/put',
      query: new URLSearchParams(),
      header: (name) => headers[name],
      body: Buffer.alloc(0),
      reachedAt: NODE,
      remote: {},
      responseMemory: undefined,
      context: undefined,
      ...request,
    },
    answer,
  );
  return answered!;
}

const BROWSER = { 'user-agent': 'Mozilla/5.0 (X11)' };
const LOCAL = { reachedAt: '::ffff:127.0.0.1' };

test('serves non-browser clients regardless of the Host header', () => {
  for (const host of [`${NODE}:7400`, 'kvorum.default.svc:7400', '[::1]:7400', 'kvorum'])
    assert.is(sendRequest({ host, 'user-agent': 'curl/7.88.1' }).status, 200, host);
  assert.is(sendRequest({}).status, 200);
  assert.is(sendRequest({ host: 'name.in.etc.hosts:7400' }, {}, LOCAL).status, 200);
  for (const host of ['localhost:7400', '127.0.0.1:7400', '[::1]:7400', 'KVORUM-0.kvorum:7400'])
    assert.is(sendRequest({ host }, {}, LOCAL).status, 200, host);
});

test('rejects cross-origin requests and names the setting that allows them', () => {
  const host = '127.0.0.1:7400';
  const pages = [
    { origin: 'https://evil.example' },
    { origin: 'null' },
    { origin: 'http://127.0.0.1:3000', 'sec-fetch-site': 'same-site' },
    { 'sec-fetch-site': 'cross-site' },
  ];
  for (const headers of pages) {
    const { status, body } = sendRequest({ host, ...headers }, {}, LOCAL);
    assert.is(status, 403, JSON.stringify(headers));
    assert.match(
      JSON.parse(body).message,
      /cross-origin request.* rejected: add the origin to server\.allowedOrigins/,
    );
  }
});

test('rejects DNS rebinding requests from a browser', () => {
  const host = 'evil.example:7400';
  const own = { host, origin: `http://${host}`, 'sec-fetch-site': 'same-origin' };
  assert.match(sendRequest(own).body, /host evil\.example is not allowed: add it to server\.allowedHosts/);
  assert.is(sendRequest({ host, ...BROWSER }, {}, { method: 'GET' }).status, 403);
  assert.is(sendRequest({ host, ...BROWSER }, { allowedHosts: 'a.example, Evil.example' }).status, 200);
});

test('serves a browser that opens a URL of the node directly', () => {
  const headers = { host: '127.0.0.1:7400', 'sec-fetch-site': 'none', ...BROWSER };
  assert.is(sendRequest(headers, {}, { ...LOCAL, method: 'GET', path: '/health' }).status, 200);
  assert.is(sendRequest({ host: `${NODE}:7400`, origin: `http://${NODE}:7400`, ...BROWSER }).status, 200);
});

test('serves requests from an allowed origin with CORS headers', () => {
  const options = { allowedOrigins: 'https://admin.example/, http://localhost:3000' };
  const page = { origin: 'https://Admin.example', 'sec-fetch-site': 'cross-site', host: `${NODE}:7400` };
  const { status, headers } = sendRequest(page, options);
  assert.is(status, 200);
  assert.is(headers['access-control-allow-origin'], 'https://admin.example');
  const wanted = { ...page, 'access-control-request-headers': 'content-type' };
  const preflight = sendRequest(wanted, options, { method: 'OPTIONS' });
  assert.is(preflight.status, 204);
  assert.is(preflight.headers['access-control-allow-headers'], 'content-type');
  assert.is(sendRequest({ origin: 'https://other.example' }, options).status, 403);
  assert.is(
    sendRequest({ origin: 'https://other.example', host: 'any.example' }, { allowedOrigins: '*' }).status,
    200,
  );
});

test.run();

/**
 * Tests malformed and malicious HTTP/1.1 requests. The node sends at most one clear response and never
 * executes a smuggled request.
 */
import { killAll } from '../../../support/processes.ts';
import { test } from '../../../support/suite.ts';
import { sendRawHttp } from '../clients/http_bytes.ts';
import { checkRows, type Row } from '../rows.ts';
import { Target } from '../target.ts';

const HOST = 'Host: a\r\n';
const CLOSE = 'Connection: close\r\n';
const get = (fields: string, path = '/v1/status'): string => `GET ${path} HTTP/1.1\r\n${fields}\r\n`;
const post = (fields: string, body: string): string =>
  `POST /v1/batch HTTP/1.1\r\n${HOST}${fields}\r\n${body}`;
/** The node would respond to this if it parsed it as a separate request. */
const SMUGGLED = 'PUT /v1/kv/smuggled HTTP/1.1\r\nHost: a\r\nContent-Length: 1\r\n\r\nx';

const REQUEST_LINES: readonly Row<string>[] = [
  ['no version: the oldest HTTP there is', 'GET /\r\n\r\n', '302'],
  ['version 0.9', `GET / HTTP/0.9\r\n${HOST}\r\n`, '302'],
  ['version 9.9', `GET / HTTP/9.9\r\n${HOST}\r\n`, '400'],
  ['another protocol', `GET / SMTP/1.1\r\n${HOST}\r\n`, '400'],
  ['a method that nobody knows', `BREW / HTTP/1.1\r\n${HOST}\r\n`, '400'],
  ['a method in small letters', `get / HTTP/1.1\r\n${HOST}\r\n`, 'closed'],
  ['a method and no more', 'POST\r\n\r\n', '400'],
  ['a space within the path', `GET /v1/kv/a b HTTP/1.1\r\n${HOST}\r\n`, '400'],
  ['a zero byte in the path', `GET /v1/kv/a\0b HTTP/1.1\r\n${HOST}\r\n`, '400'],
  ['a line end in the path', `GET /v1/kv/a\rb HTTP/1.1\r\n${HOST}\r\n`, '400'],
  ['a path of 250,000 letters', get(HOST, `/${'a'.repeat(250_000)}`), '431 REQUEST_TOO_LARGE'],
  ['a request to a proxy', get(HOST + CLOSE, 'http://127.0.0.2:1/v1/status'), '404'],
  ['a tunnel to somewhere else', `CONNECT 127.0.0.2:1 HTTP/1.1\r\n${HOST}\r\n`, 'closed'],
  ['TRACE, which would show headers', `TRACE /v1/status HTTP/1.1\r\n${HOST}${CLOSE}\r\n`, '405 UNSUPPORTED'],
];

const HEADERS: readonly Row<string>[] = [
  ['no Host', get(''), '400'],
  ['a space before the colon', get('Host : a\r\n'), '400'],
  ['a field without a name', get(`${HOST}: a\r\n`), '400'],
  ['a field without a colon', get(`${HOST}nothing\r\n`), '400'],
  ['a field that goes on in the next line', get(`${HOST}X: a\r\n b\r\n`), '400'],
  ['a zero byte in a field', get(`${HOST}X: a\0b\r\n`), '400'],
  ['a lone line end in a field', get(`${HOST}X: a\rb: c\r\n`), '400'],
  ['a field of 20,000 letters', get(`${HOST}X: ${'a'.repeat(20_000)}\r\n`), '431 REQUEST_TOO_LARGE'],
  ['20,000 fields', get(HOST + 'X: a\r\n'.repeat(20_000)), '431 REQUEST_TOO_LARGE'],
  ['an expectation that nobody can meet', get(`${HOST}${CLOSE}Expect: miracles\r\n`), '417'],
];

const BODIES: readonly Row<string>[] = [
  [
    'a length and chunks',
    post('Content-Length: 5\r\nTransfer-Encoding: chunked\r\n', `0\r\n\r\n${SMUGGLED}`),
    '400',
  ],
  [
    'chunks and a length',
    post('Transfer-Encoding: chunked\r\nContent-Length: 5\r\n', `0\r\n\r\n${SMUGGLED}`),
    '400',
  ],
  ['two lengths', post('Content-Length: 0\r\nContent-Length: 90\r\n', SMUGGLED), '400'],
  ['a length that is a word', post('Content-Length: many\r\n', SMUGGLED), '400'],
  ['a length below 0', post('Content-Length: -1\r\n', SMUGGLED), '400'],
  ['a length with a sign', post('Content-Length: +5\r\n', SMUGGLED), '400'],
  ['a length of 30 digits', post(`Content-Length: ${'9'.repeat(30)}\r\n`, ''), '400'],
  ['chunks that are not last', post('Transfer-Encoding: chunked, identity\r\n', SMUGGLED), '400'],
  ['a coding that nobody knows', post('Transfer-Encoding: xchunked\r\n', SMUGGLED), '400'],
  ['a chunk whose size is no number', post('Transfer-Encoding: chunked\r\n', `zz\r\n${SMUGGLED}`), '400'],
  ['a chunk below 0', post('Transfer-Encoding: chunked\r\n', `-1\r\n${SMUGGLED}`), '400'],
  [
    'a chunk of 2^70 bytes',
    post('Transfer-Encoding: chunked\r\n', `400000000000000000\r\n${SMUGGLED}`),
    '400',
  ],
  [
    'a chunk that is longer than it says',
    post('Transfer-Encoding: chunked\r\n', `1\r\nabc\r\n${SMUGGLED}`),
    '400',
  ],
  [
    'a chunk with 20,000 letters beside its size',
    post('Transfer-Encoding: chunked\r\n', `1;${'a'.repeat(20_000)}\r\na\r\n0\r\n\r\n`),
    '413',
  ],
  ['an answer instead of the next request', `${get(HOST, '/nothing')}HTTP/1.1 200 OK\r\n\r\n`, '400'],
];

const TRUNCATED_REQUESTS: readonly Row<string>[] = [
  ['half a method', 'GE', 'closed'],
  ['half a head', `GET / HTTP/1.1\r\nHos`, '400'],
  ['a body that never comes', post('Content-Length: 1000\r\n', 'abc'), '400'],
  ['50 MiB announced', post(`Content-Length: ${50 << 20}\r\n`, 'abc'), '400'],
  ['a chunk that never ends', post('Transfer-Encoding: chunked\r\n', 'ffff\r\nabc'), '400'],
];

let target: Target;
test.before(async () => {
  target = await Target.start();
});

for (const [name, rows] of Object.entries({ REQUEST_LINES, HEADERS, BODIES }))
  test(`returns the expected status for malformed HTTP/1.1 ${name.toLowerCase().replace('_', ' ')}`, () =>
    checkRows(rows, (bytes) => sendRawHttp(target.clients, bytes)));
test('handles truncated HTTP/1.1 requests without hanging', () =>
  checkRows(TRUNCATED_REQUESTS, (bytes) => sendRawHttp(target.clients, bytes, true)));

test('keeps its data and serves other clients after malformed HTTP/1.1 requests', () =>
  target.checkUnharmed());

test.after(killAll);
test.run();

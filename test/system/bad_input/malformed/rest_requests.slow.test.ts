/**
 * Tests the REST routes and the etcd gateway with malformed or malicious paths, queries, headers and JSON.
 */
import { killAll } from '../../../support/processes.ts';
import { test } from '../../../support/suite.ts';
import { buildRequest, sendRawHttp } from '../clients/http_bytes.ts';
import { checkRows, type Row } from '../rows.ts';
import { Target } from '../target.ts';

const INVALID = '400 INVALID_ARGUMENT';
const HUGE_NUMBER = '9'.repeat(400);

const PATHS: readonly Row<string>[] = [
  ['a percent sign and nothing behind it', 'GET /v1/kv/%', '400 INVALID_ARGUMENT'],
  ['a percent sign before letters', 'GET /v1/kv/%zz', '400 INVALID_ARGUMENT'],
  ['a slash in a longer form than needed', 'GET /v1/kv/%c0%af', '400 INVALID_ARGUMENT'],
  ['half a character', 'GET /v1/kv/%ed%a0%80', '400 INVALID_ARGUMENT'],
  ['a byte that is no text', 'PUT /v1/kv/%ff', '400 INVALID_ARGUMENT'],
  ['a way out of a directory', 'GET /v1/kv/../../../etc/passwd', '404 NOT_FOUND'],
  ['the same, encoded', 'GET /v1/kv/%2e%2e%2f%2e%2e%2fetc%2fpasswd', '404 NOT_FOUND'],
  ['a route behind a key', 'DELETE /v1/kv/../members/1', '404 NOT_FOUND'],
  ['two slashes before the route', 'GET //v1/status', '404'],
  ['a route that does not exist', 'GET /v1/nothing', '404 UNSUPPORTED'],
  ['the routes of etcd 2', 'GET /v2/keys/a', '404'],
  ['a method that a route does not take', 'POST /v1/kv/a', '405 UNSUPPORTED'],
  ['all keys to be deleted', 'DELETE /v1/kv', '405 UNSUPPORTED'],
  ['a key of no bytes', 'PUT /v1/kv?key=', INVALID],
  ['a key that is no base64', 'GET /v1/kv?keyBase64=YQ**', INVALID],
  ['a key of one digit of base64', 'PUT /v1/kv?keyBase64=Y', INVALID],
  ['a member that is a word', 'DELETE /v1/members/one', INVALID],
  ['a member that is not there', 'DELETE /v1/members/77', '404 MEMBER_NOT_FOUND'],
  ['a session that is a word', 'DELETE /v1/sessions/one', INVALID],
  ['a lease that is no number', 'GET /v1/leases/lease', '400 INVALID_ARGUMENT'],
  ['a lease of 17 digits', 'DELETE /v1/leases/12345678901234567', '400 INVALID_ARGUMENT'],
  ['a lease that is not there', 'POST /v1/leases/77/keep-alive', '404 LEASE_NOT_FOUND'],
  ['the property of all objects as a route', 'GET /v1/__proto__', '404 UNSUPPORTED'],
  ['the property of all objects as a call of etcd', 'POST /v3/__proto__', '404'],
  ['a property of functions as a call of etcd', 'POST /v3/constructor', '404'],
];

const QUERIES: readonly Row<string>[] = [
  ['a prefix and a start', 'GET /v1/kv?prefix=a&start=b', INVALID],
  ['a limit that is a word', 'GET /v1/kv?limit=all', INVALID],
  ['a limit below 0', 'GET /v1/kv?limit=-1', INVALID],
  ['a limit of 400 digits', `GET /v1/kv?limit=${HUGE_NUMBER}`, INVALID],
  ['a level that does not exist', 'GET /v1/kv/a?level=strong', INVALID],
  ['a revision to come', 'GET /v1/kv/a?revision=9999', '400 FUTURE_REVISION'],
  ['a date that is none', 'GET /v1/kv/a?at=yesterday', INVALID],
  ['a date and a revision', 'GET /v1/kv/a?at=5&revision=1', INVALID],
  ['a cursor that nobody gave', 'GET /v1/kv?cursor=1.%2f', INVALID],
  ['a time without its unit', 'PUT /v1/kv/a?ttl=5parsecs', INVALID],
  ['a time below 0', 'PUT /v1/kv/a?ttl=-5s', INVALID],
  ['a lease that nobody granted', 'PUT /v1/kv/a?lease=77', '404 LEASE_NOT_FOUND'],
  ['a lease for ever', `POST /v1/leases?ttlMs=${Number.MAX_SAFE_INTEGER}`, '400 LEASE_TTL_TOO_LARGE'],
  ['a lease without its time', 'POST /v1/leases', INVALID],
  ['history up to a revision to come', 'POST /v1/compact?revision=9999', '400 FUTURE_REVISION'],
  ['leadership for nobody', 'POST /v1/leader?to=77', '404 MEMBER_NOT_FOUND'],
  ['a quota for no prefix', 'PUT /v1/quotas?maxKeys=1', INVALID],
  ['a quota of many keys', 'PUT /v1/quotas?prefix=q&maxKeys=many', INVALID],
  ['a watch from a word on', 'GET /v1/watch?from=now', INVALID],
  ['a lock that waits for a word', 'POST /v1/locks/l?wait=long', INVALID],
];

const CONDITIONS: readonly Row<readonly string[]>[] = [
  ['an entity tag of another store', ['If-Match: "abc"'], '412 PRECONDITION_FAILED'],
  ['two entity tags', ['If-Match: "99998", "99999"'], '412 PRECONDITION_FAILED'],
  ['a condition and its opposite', ['If-Match: *', 'If-None-Match: *'], '412 PRECONDITION_FAILED'],
  ['an entity tag without quotes', ['If-Match: 7'], '400 INVALID_ARGUMENT'],
  ['a condition that does not hold', ['If-Match: "99999"'], '412 PRECONDITION_FAILED'],
  ['a write key without a session', ['Idempotency-Key: order-7'], INVALID],
  ['a write key whose session has ended', ['Idempotency-Key: 77.1'], '410 SESSION_EXPIRED'],
  ['a write key that counts from 0', ['Idempotency-Key: 77.0'], INVALID],
];

type TestRequest = readonly [head: string, body: string];
const txn = (body: string): TestRequest => ['POST /v1/txn', body];
const batch = (...operations: string[]): TestRequest => [
  'POST /v1/batch',
  `{"operations": [${operations.join()}]}`,
];
const PUT = '{"type": "put", "key": "n", "value": "1"}';
const nested = (levels: number): string => `${'['.repeat(levels)}${']'.repeat(levels)}`;

const BODIES: readonly Row<TestRequest>[] = [
  ['no body', txn(''), '400 INVALID_ARGUMENT'],
  ['a body that is no JSON', txn('then: put'), '400 INVALID_ARGUMENT'],
  ['JSON that is cut off', txn('{"then": [{"type": "pu'), '400 INVALID_ARGUMENT'],
  ['a list instead of an object', txn('[]'), INVALID],
  ['null', txn('null'), INVALID],
  ['100,000 lists within each other', txn(nested(100_000)), INVALID],
  [
    '101 objects within each other',
    txn(`{"then": [], "x": ${'{"x":'.repeat(101)}1${'}'.repeat(101)}}`),
    INVALID,
  ],
  ['an operation that does not exist', txn('{"then": [{"type": "rename", "key": "a"}]}'), INVALID],
  ['a comparison with nothing', txn('{"compare": [{"key": "a"}], "then": []}'), INVALID],
  [
    'a comparison with two things',
    txn('{"compare": [{"key": "a", "version": 1, "value": "x"}], "then": []}'),
    INVALID,
  ],
  [
    'the property of all objects',
    txn('{"then": [], "__proto__": {"then": [{"type": "delete", "key": "a"}]}, "else": 7}'),
    INVALID,
  ],
  ['a put without a key', batch('{"type": "put", "value": "1"}'), INVALID],
  ['a key that is a number', batch('{"type": "put", "key": 7, "value": "1"}'), INVALID],
  ['a value that is an object', batch('{"type": "put", "key": "n", "value": {}}'), INVALID],
  [
    'a value that is no base64',
    batch('{"type": "put", "key": "n", "value": "a b*c", "valueEncoding": "base64"}'),
    INVALID,
  ],
  [
    'an encoding that does not exist',
    batch('{"type": "put", "key": "n", "value": "1", "valueEncoding": "rot13"}'),
    INVALID,
  ],
  ['a time to live below 0', batch('{"type": "put", "key": "n", "value": "1", "ttlMs": -1}'), INVALID],
  ['a time to live of 1e400', batch('{"type": "put", "key": "n", "value": "1", "ttlMs": 1e400}'), INVALID],
  ['a key that is written twice', batch(PUT, PUT), '400 DUPLICATE_KEY'],
  [
    '10,001 operations',
    batch(...Array.from({ length: 10_001 }, (_, i) => `{"type": "delete", "key": "n${i}"}`)),
    '400 TOO_MANY_OPERATIONS',
  ],
  [
    'a key of 64 KiB and a byte',
    batch(`{"type": "put", "key": "${'k'.repeat(65_537)}", "value": ""}`),
    '413 KEY_TOO_LARGE',
  ],
  ['an increment by half', ['POST /v1/increment', '{"key": "n", "by": 0.5}'], INVALID],
  ['an increment of a text', ['POST /v1/increment', '{"key": "a"}'], INVALID],
  ['an increment of no base64', ['POST /v1/increment', '{"key": "**", "keyEncoding": "base64"}'], INVALID],
  ['an increment with a field too many', ['POST /v1/increment', '{"key": "n", "amount": 5}'], INVALID],
  ['a member without addresses', ['POST /v1/members', '{}'], INVALID],
  [
    'a member at a path',
    ['POST /v1/members', '{"peerAddress": "file:///etc/passwd", "clientAddress": "a:1"}'],
    INVALID,
  ],
];

const GATEWAY: readonly Row<TestRequest>[] = [
  ['a body that is no JSON', ['POST /v3/kv/put', 'key=a'], '400'],
  ['a list', ['POST /v3/kv/put', '[{"key": "bg=="}]'], '400'],
  ['a key that is no base64', ['POST /v3/kv/put', '{"key": "n!"}'], '400'],
  ['a key of one digit of base64', ['POST /v3/kv/put', '{"key": "n"}'], '400'],
  ['a key that is a number', ['POST /v3/kv/put', '{"key": 7}'], '400'],
  ['no key', ['POST /v3/kv/put', '{}'], '400'],
  ['a lease that is a word', ['POST /v3/kv/put', '{"key": "bg==", "lease": "mine"}'], '400'],
  ['a lease of 400 digits', ['POST /v3/kv/put', `{"key": "bg==", "lease": ${HUGE_NUMBER}}`], '400'],
  ['an order that does not exist', ['POST /v3/kv/range', '{"key": "YQ==", "sort_order": "SIDEWAYS"}'], '400'],
  [
    'transactions within each other, 500 deep',
    ['POST /v3/kv/txn', `${'{"success":[{"request_txn":'.repeat(500)}{}${'}]}'.repeat(500)}`],
    '400',
  ],
  ['10,001 watches in one request', ['POST /v3/watch', '{}\n'.repeat(10_001)], '400'],
  ['a call that does not exist', ['POST /v3/kv/rename', '{}'], '404'],
  ['a call with GET', ['GET /v3/kv/range', ''], '405'],
];

const FOREIGN_ORIGIN = 'Origin: https://evil.example';
const BROWSER = 'User-Agent: Mozilla/5.0 (X11)';
const WRITE = 'PUT /v1/kv/page';
const BROWSER_REQUESTS: readonly Row<readonly [head: string, ...fields: string[]]>[] = [
  ['a page of somebody else', [WRITE, FOREIGN_ORIGIN], '403'],
  [
    'its form, which browsers send without asking',
    ['POST /v1/batch', FOREIGN_ORIGIN, 'Content-Type: text/plain'],
    '403',
  ],
  [
    'its question whether it may',
    ['OPTIONS /v1/kv/page', FOREIGN_ORIGIN, 'Access-Control-Request-Method: PUT'],
    '403',
  ],
  ['a page without an origin', [WRITE, 'Origin: null'], '403'],
  ['an image on a page of somebody else', ['GET /v1/kv/a', 'Sec-Fetch-Site: cross-site'], '403'],
  ['a page of another port of this machine', [WRITE, 'Origin: http://127.0.0.1:1'], '403'],
  [
    'a page whose name begins like this node',
    [WRITE, 'Host: 127.0.0.1:7400', 'Origin: http://127.0.0.1:7400.evil.example'],
    '403',
  ],
  [
    'a page whose name ends like this node',
    [WRITE, 'Host: 127.0.0.1:7400', 'Origin: http://evil.example/127.0.0.1:7400'],
    '403',
  ],
  ['a name that a page has pointed here', ['GET /v1/kv/a', 'Host: evil.example:7400', BROWSER], '403'],
  ['the same with an origin that fits', [WRITE, 'Host: evil.example', 'Origin: http://evil.example'], '403'],
  ['the same with a dot behind it', ['GET /v1/kv/a', 'Host: evil.example.:7400', BROWSER], '403'],
  ['a name that begins with an address', ['GET /v1/kv/a', 'Host: 127.0.0.1.evil.example', BROWSER], '403'],
  ['a name that ends like localhost', ['GET /v1/kv/a', 'Host: evillocalhost', BROWSER], '403'],
  ['a call of etcd from a page', ['POST /v3/kv/put', FOREIGN_ORIGIN], '403'],
  ['metrics for a page', ['GET /metrics', FOREIGN_ORIGIN], '403'],
];

let target: Target;
const sendRequest = (head: string, more?: Parameters<typeof buildRequest>[2]): Promise<string> =>
  sendRawHttp(target.clients, buildRequest(target.clients, head, more));

test.before(async () => {
  target = await Target.start();
});

test('returns the expected status for malformed REST paths', () =>
  checkRows(PATHS, (head) => sendRequest(head)));
test('returns the expected status for malformed REST query strings', () =>
  checkRows(QUERIES, (head) => sendRequest(head)));
test('returns the expected status for malformed conditional and Idempotency-Key headers', () =>
  checkRows(CONDITIONS, (fields) => sendRequest('PUT /v1/kv/a', { fields, body: 'x' })));
test('returns the expected status for malformed REST JSON bodies', () =>
  checkRows(BODIES, ([head, body]) => sendRequest(head, { body })));
test('returns the expected status for malformed requests to the etcd JSON gateway', () =>
  checkRows(GATEWAY, ([head, body]) => sendRequest(head, { body })));
test('rejects cross-site requests from browsers', () =>
  checkRows(BROWSER_REQUESTS, ([head, ...fields]) => sendRequest(head, { fields, body: '{}' })));

test('keeps its data and serves other clients after malformed REST requests', () => target.checkUnharmed());

test.after(killAll);
test.run();

/**
 * Tests a node with authentication enabled against invalid passwords, invalid tokens, and requests that
 * exceed the user's permissions.
 */
import { randomBytes } from 'node:crypto';
import { signToken } from '../../../../src/security/tokens.ts';
import { killAll } from '../../../support/processes.ts';
import { test } from '../../../support/suite.ts';
import { basic, logIn, sendHttp } from '../clients/http.ts';
import { buildRequest, sendRawHttp } from '../clients/http_bytes.ts';
import { checkRows, type Row } from '../rows.ts';
import { ROOT, SECRET, Target } from '../target.ts';

const ANN = { user: 'ann', password: `${SECRET}-ann` } as const;
const AUTH_FAILED = '401 AUTH_FAILED';
const NO_TOKEN = '401 UNAUTHENTICATED';
const DENIED = '403 PERMISSION_DENIED';

const PASSWORDS: readonly Row<string>[] = [
  ['nobody', '', '401 USER_EMPTY'],
  ['a way to authenticate that does not exist', 'Digest username="root"', '401 USER_EMPTY'],
  ['Basic and nothing behind it', 'Basic', '401 USER_EMPTY'],
  ['a name without a password', basic('root'), AUTH_FAILED],
  ['no base64', 'Basic ****', AUTH_FAILED],
  ['a wrong password', basic(`root:${SECRET}`), AUTH_FAILED],
  ['an empty password', basic('root:'), AUTH_FAILED],
  ['the password in capitals', basic(`root:${ROOT.password.toUpperCase()}`), AUTH_FAILED],
  ['the password and a zero byte', basic(`root:${ROOT.password}\0`), AUTH_FAILED],
  ['the password and a line end', basic(`root:${ROOT.password}\n`), AUTH_FAILED],
  ['the name in capitals', basic(`ROOT:${ROOT.password}`), AUTH_FAILED],
  ['a user that does not exist', basic(`nobody:${SECRET}`), AUTH_FAILED],
  ['the cluster itself, which has no name', basic(`:${SECRET}`), AUTH_FAILED],
  ['a user without a password', basic('robot:'), AUTH_FAILED],
  ['a password of 5,000 letters', basic(`root:${SECRET.repeat(500)}`), AUTH_FAILED],
];

interface Tokens {
  readonly ann: string;
  readonly changed: string;
  readonly deleted: string;
}

/** Replaces the token's user name but keeps its signature. The name follows 13 bytes of numeric claims. */
function withForgedUser(token: string, user: string): string {
  const bytes = Buffer.from(token, 'base64url');
  return Buffer.concat([bytes.subarray(0, 13), Buffer.from(user), bytes.subarray(-32)]).toString('base64url');
}
function withForgedExpiry(token: string): string {
  const bytes = Buffer.from(token, 'base64url');
  bytes.writeUIntBE(2 ** 47, 7, 6);
  return bytes.toString('base64url');
}
const NON_EXPIRING_CLAIMS = { user: 'root', generation: 1, expiresAtMs: 2 ** 47 };

const TOKENS: readonly Row<(tokens: Tokens) => string>[] = [
  ['a token that is a word', () => 'root', NO_TOKEN],
  ['half a token', ({ ann }) => ann.slice(0, 30), NO_TOKEN],
  ['a token with a letter too many', ({ ann }) => `${ann}A`, NO_TOKEN],
  ['a token with padding', ({ ann }) => `${ann}=`, NO_TOKEN],
  ['a token in the name of root', ({ ann }) => withForgedUser(ann, 'root'), NO_TOKEN],
  ['a token that lasts longer than it did', ({ ann }) => withForgedExpiry(ann), NO_TOKEN],
  [
    'a token that another cluster has signed',
    () => signToken(randomBytes(32), NON_EXPIRING_CLAIMS),
    NO_TOKEN,
  ],
  ['a token that was signed with nothing', () => signToken(new Uint8Array(0), NON_EXPIRING_CLAIMS), NO_TOKEN],
  ['a token that was signed with zeros', () => signToken(new Uint8Array(32), NON_EXPIRING_CLAIMS), NO_TOKEN],
  ['a token of 10,000 letters', ({ ann }) => ann.padEnd(10_000, 'A'), NO_TOKEN],
  ['a token from before another password', ({ changed }) => changed, NO_TOKEN],
  ['the token of a user who was deleted', ({ deleted }) => deleted, NO_TOKEN],
];

type TestRequest = readonly [head: string, body?: string, field?: string];
const txn = (body: string): TestRequest => ['POST /v1/txn', body];
const PERMITTED_DELETE = '{"type": "delete", "key": "app/none"}';

/** The user ann may read and write keys with the prefix `app/`. */
const PERMISSION_CASES: readonly Row<TestRequest>[] = [
  ["to read somebody else's key", ['GET /v1/kv/a'], DENIED],
  ['to learn whether it is there', ['HEAD /v1/kv/a'], '403'],
  ['to learn whether a key is not there', ['GET /v1/kv/nothing'], DENIED],
  ['to write it', ['PUT /v1/kv/a', 'x'], DENIED],
  ['to delete it', ['DELETE /v1/kv/a'], DENIED],
  ['to read all keys', ['GET /v1/kv'], DENIED],
  ['to read a prefix that is shorter than its own', ['GET /v1/kv?prefix=app'], DENIED],
  ['to read from its own keys on', ['GET /v1/kv?start=app/&end=b'], DENIED],
  ['to read the past', ['GET /v1/kv/a?revision=2'], DENIED],
  ['to go out of its prefix', ['GET /v1/kv/app/../a'], '404 NOT_FOUND'],
  ['to name a second key', ['GET /v1/kv/app/a?key=a'], '400 INVALID_ARGUMENT'],
  ['to watch it', ['GET /v1/watch?key=a'], DENIED],
  [
    'to compare it',
    txn(`{"compare": [{"key": "a", "value": "first"}], "then": [${PERMITTED_DELETE}]}`),
    DENIED,
  ],
  [
    'to compare it where nothing hangs on it',
    txn('{"compare": [{"key": "a", "exists": true}], "then": []}'),
    DENIED,
  ],
  [
    'to read it where the conditions do not hold',
    txn(
      `{"compare": [{"key": "app/none", "exists": true}], "then": [{"type": "get", "key": "a"}], "else": []}`,
    ),
    DENIED,
  ],
  [
    'to write it within a transaction within another',
    txn('{"then": [{"type": "txn", "then": [{"type": "put", "key": "a", "value": "x"}]}]}'),
    DENIED,
  ],
  [
    'to delete a range around its own',
    txn('{"then": [{"type": "deleteRange", "start": "a", "end": "b"}]}'),
    DENIED,
  ],
  [
    'to write both in one batch',
    ['POST /v1/batch', `{"operations": [${PERMITTED_DELETE}, {"type": "delete", "key": "a"}]}`],
    DENIED,
  ],
  ['to count on it', ['POST /v1/increment', '{"key": "a"}'], DENIED],
  ['to hold a lock there', ['POST /v1/locks/a?wait=0'], DENIED],
  ['to limit others', ['PUT /v1/quotas?prefix=&maxKeys=1'], DENIED],
  ['to forget history', ['POST /v1/compact?revision=2'], DENIED],
  ['to take the whole store home', ['GET /v1/snapshot'], DENIED],
  [
    'to add a member',
    ['POST /v1/members', '{"peerAddress": "127.0.0.2:1", "clientAddress": "127.0.0.2:2"}'],
    DENIED,
  ],
  ['to remove a member', ['DELETE /v1/members/1'], DENIED],
  ['to hand leadership over', ['POST /v1/leader?to=1'], DENIED],
  ['to list users', ['POST /v3/auth/user/list', '{}'], '403'],
  ['to look at root', ['POST /v3/auth/user/get', '{"name": "root"}'], '403'],
  ['to give itself a role', ['POST /v3/auth/user/grant', '{"user": "ann", "role": "root"}'], '403'],
  [
    'to change the password of root',
    ['POST /v3/auth/user/changepw', `{"name": "root", "password": "${SECRET}"}`],
    '403',
  ],
  ['to switch rights off', ['POST /v3/auth/disable', '{}'], '403'],
  [
    'to write under the session of root',
    ['PUT /v1/kv/app/x', 'x', 'Idempotency-Key: SESSION.1'],
    '410 SESSION_EXPIRED',
  ],
];

let target: Target;
let tokens: Tokens;
let session: string;

const sendRequest = (head: string, authorization: string, body?: string, field?: string): Promise<string> => {
  const fields = [
    ...(authorization === '' ? [] : [`Authorization: ${authorization}`]),
    ...(field === undefined ? [] : [field]),
  ];
  return sendRawHttp(target.clients, buildRequest(target.clients, head, { fields, body }));
};

test.before(async () => {
  target = await Target.start({ rights: true });
  await using store = await target.connect();
  const { auth } = store;
  await auth.addRole('app');
  await auth.grant('app', 'readwrite', { prefix: 'app/' });
  for (const user of [ANN.user, 'changed', 'deleted']) {
    await auth.addUser(user, ANN.password);
    await auth.grantRole(user, 'app');
  }
  await auth.addUser('robot', undefined);
  const [ann, changed, deleted] = await Promise.all(
    [ANN.user, 'changed', 'deleted'].map((user) => logIn(target.clients, { ...ANN, user })),
  );
  const asRoot = { method: 'POST', headers: { authorization: basic(`${ROOT.user}:${ROOT.password}`) } };
  session = String(JSON.parse((await sendHttp(target.clients, '/v1/sessions', asRoot)).text).session);
  tokens = { ann: ann!, changed: changed!, deleted: deleted! };
  await auth.changePassword('changed', `${SECRET}-other`);
  await auth.deleteUser('deleted');
});

test('rejects wrong or malformed password credentials', () =>
  checkRows(PASSWORDS, (authorization) => sendRequest('GET /v1/kv/a', authorization)));
test('rejects forged or malformed bearer tokens', () =>
  checkRows(TOKENS, (token) => sendRequest('GET /v1/kv/a', `Bearer ${token(tokens)}`)));
test("denies a restricted user's attempts to exceed their permissions", () =>
  checkRows(PERMISSION_CASES, ([head, body, field]) => {
    const authorization = head.includes('/v3/') ? tokens.ann : `Bearer ${tokens.ann}`;
    return sendRequest(head, authorization, body, field?.replace('SESSION', session));
  }));

test('keeps its data and serves other clients after invalid credentials', () => target.checkUnharmed());

test.after(killAll);
test.run();

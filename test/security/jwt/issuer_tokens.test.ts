/**
 * Tests tokens of an external issuer: required claims, and key fetching over HTTP during rotation, an outage
 * and recovery.
 */
import * as assert from 'uvu/assert';
import { KvError } from '../../../src/foundation/errors.ts';
import { type ConfigInput, parseConfig } from '../../../src/foundation/settings/config.ts';
import type { JwtTokens } from '../../../src/security/jwt/jwt_port.ts';
import { openJwtTokens } from '../../../src/security/jwt/jwt_tokens.ts';
import { killAll, temporaryDirectory } from '../../support/processes.ts';
import { RecordedLogger } from '../../support/recorded_logger.ts';
import { test } from '../../support/suite.ts';
import { TestTime } from '../../support/test_time.ts';
import { eventually } from '../../support/waiting.ts';
import {
  ecKeys,
  Issuer,
  type KeyPair,
  keySet,
  publicPem,
  signedJwt,
  unsignedJwt,
  writePrivateFile,
} from './jwt_lab.ts';

const ISSUER = 'https://id.example.com/';
const [first, second] = [ecKeys(), ecKeys()];
const issuer = new Issuer();
const opened: JwtTokens[] = [];

test.after(async () => {
  for (const tokens of opened) tokens.close();
  await issuer.stop();
  await killAll();
});

async function open(
  auth: ConfigInput['auth'],
  time = new TestTime(),
  logger = new RecordedLogger(),
): Promise<JwtTokens> {
  const config = parseConfig({ auth: { issuer: ISSUER, audience: 'kvorum, backups', ...auth } });
  const tokens = await openJwtTokens(config.auth, time.ports(), logger);
  opened.push(tokens);
  return tokens;
}

const tokenOf = (claims: Readonly<Record<string, unknown>>, keys: KeyPair, kid?: string): Promise<string> =>
  signedJwt(
    { iss: ISSUER, aud: 'kvorum', sub: 'ann', exp: 3_600, ...claims },
    keys,
    kid === undefined ? {} : { kid },
  );

/** Returns the token's user, or the error if the token is rejected. */
async function userOrError(tokens: JwtTokens, token: string | Promise<string>): Promise<string> {
  try {
    return (await tokens.check(await token)).user;
  } catch (error) {
    if (error instanceof KvError) return `${error.code}: ${error.message}`;
    throw error;
  }
}

test('validates the required claims of JWTs from an external issuer', async () => {
  const directory = temporaryDirectory();
  const jwks = writePrivateFile(
    directory,
    'jwks.json',
    JSON.stringify(await keySet({ a: first, b: second })),
  );
  const time = new TestTime();
  const tokens = await open({ jwks, userPrefix: 'id-', rolesClaim: 'realm.roles' }, time);
  assert.is(tokens.issues, 'simple');
  for (const [claims, answer] of [
    [{}, 'id-ann'],
    [{ aud: ['other', 'backups'] }, 'id-ann'],
    [{ aud: 'other' }, 'unexpected value in "aud" claim'],
    [{ aud: undefined }, 'missing "aud" claim'],
    [{ iss: 'https://evil.example.com/' }, 'unexpected value in "iss" claim'],
    [{ iss: undefined }, 'missing "iss" claim'],
    [{ exp: undefined }, 'missing "exp" claim'],
    [{ exp: -10 }, 'it has expired'],
    [{ nbf: 10 }, 'it is not valid yet'],
    [{ sub: undefined }, 'claim "sub" must be a non-empty string'],
  ] as const)
    assert.match(await userOrError(tokens, tokenOf(claims, first, 'a')), answer);
  assert.is(await userOrError(tokens, tokenOf({}, second)), 'id-ann', 'a token that names no key');
  assert.match(await userOrError(tokens, tokenOf({}, ecKeys(), 'a')), 'signature verification failed');
  assert.match(await userOrError(tokens, tokenOf({}, first, 'c')), 'unknown key');
  assert.match(
    await userOrError(tokens, unsignedJwt({ iss: ISSUER, aud: 'kvorum', sub: 'ann' })),
    'not allowed',
  );
  const asSecret = { privateKey: Buffer.from(publicPem(first)) };
  const forged = signedJwt({ iss: ISSUER, aud: 'kvorum', sub: 'ann', exp: 3_600 }, asSecret, {
    alg: 'HS256',
    kid: 'a',
  });
  assert.match(await userOrError(tokens, forged), 'not allowed');
  const { roles } = await tokens.check(await tokenOf({ realm: { roles: ['app', 7] } }, first, 'a'));
  assert.equal(roles, ['app']);

  const version = tokens.keysVersion;
  writePrivateFile(directory, 'jwks.json', JSON.stringify(await keySet({ c: first })));
  await eventually('the file to be read again', async () => {
    await time.advance(1_000);
    return tokens.keysVersion > version ? true : undefined;
  });
  assert.is(await userOrError(tokens, tokenOf({}, first, 'c')), 'id-ann');
});

test('finds nested JWT claims when their names contain dots', async () => {
  const jwks = writePrivateFile(
    temporaryDirectory(),
    'jwks.json',
    JSON.stringify(await keySet({ a: first })),
  );
  const userOf = async (userClaim: string, claims: Readonly<Record<string, unknown>>): Promise<string> =>
    userOrError(await open({ jwks, userClaim, userPrefix: '-' }), tokenOf(claims, first, 'a'));
  assert.is(
    await userOf('kubernetes.io.account.name', { 'kubernetes.io': { account: { name: 'web' } } }),
    'web',
  );
  assert.is(
    await userOf('access.kv.example.com.user', { access: { kv: {}, 'kv.example.com': { user: 'bob' } } }),
    'bob',
  );
  assert.is(await userOf('https://a.example/c.x.y', { 'https://a.example/c': { 'x.y': 'eve' } }), 'eve');
  assert.is(await userOf('a.b', { a: { b: 'nested' }, 'a.b': 'whole' }), 'whole');
  assert.is(
    await userOf('a.b.c', { 'a.b': { c: 'dotted' }, a: { 'b.c': 'dotted', b: { c: 'plain' } } }),
    'plain',
  );
  assert.match(await userOf('a.constructor.name', { a: {} }), 'must be a non-empty string');
});

test("refreshes the issuer's keys every ten minutes even when idle, and sooner after a failure", async () => {
  issuer.keys = await keySet({ a: first, b: second });
  await issuer.start();
  const [time, logger] = [new TestTime(), new RecordedLogger()];
  const tokens = await open({ jwks: issuer.url }, time, logger);
  const withdrawn = await tokens.check(await tokenOf({}, first, 'a'));
  const kept = await tokens.check(await tokenOf({}, second, 'b'));
  issuer.keys = { keys: 'malformed' };
  await time.advance(600_000);
  await eventually('the failure', () => logger.messagesAt('warn')[0]);
  assert.is(withdrawn.isKeyWithdrawn(), false);
  issuer.keys = { keys: [{ kty: 'unknown' }, ...(await keySet({ b: second })).keys] };
  await time.advance(10_000);
  await eventually('the withdrawal', () => withdrawn.isKeyWithdrawn() || undefined);
  assert.is(kept.isKeyWithdrawn(), false);
  await issuer.stop();
  issuer.fetchCount = 0;
});

test('recovers when a JWT issuer goes down, returns and rotates its key', async () => {
  await issuer.start();
  await issuer.stop();
  const [time, logger] = [new TestTime(), new RecordedLogger()];
  const tokens = await open({ jwks: issuer.url }, time, logger);
  const early = await tokenOf({}, first, 'a');
  const down = "UNAVAILABLE: cannot fetch the token issuer's keys: ECONNREFUSED";
  assert.is(await userOrError(tokens, early), down);
  issuer.keys = await keySet({ a: first });
  await issuer.start();
  assert.is(await userOrError(tokens, early), down, 'nobody asks again at once');
  await time.advance(2_000);
  assert.is(await userOrError(tokens, early), 'ann');
  assert.is(issuer.fetchCount, 1);

  // Concurrent checks share one fetch of the new key, which waits for the minimum interval between fetches.
  issuer.keys = await keySet({ a: first, b: second });
  const late = await tokenOf({}, second, 'b');
  const answers = Promise.all([
    userOrError(tokens, late),
    userOrError(tokens, tokenOf({}, first, 'unknown')),
  ]);
  assert.is(await userOrError(tokens, early), 'ann', 'a known key waits for nothing');
  await eventually('the answers', async () => {
    await time.advance(100);
    return issuer.fetchCount > 1 ? true : undefined;
  });
  const [user, refused] = await answers;
  assert.is(user, 'ann');
  assert.match(refused, 'unknown key');
  assert.is(issuer.fetchCount, 2);

  await issuer.stop();
  await time.advance(700_000);
  assert.is(await userOrError(tokens, tokenOf({}, first, 'a')), 'ann', 'keys stay while the issuer is down');
  await eventually('the log to say so', () => (logger.messagesAt('warn').length === 2 ? true : undefined));
  assert.equal(logger.messagesAt('info'), ["fetching the token issuer's keys succeeded again"]);
  assert.not.match(JSON.stringify(logger.lines), early.slice(0, 20), 'no token in the log');
});

test('garbage tokens cannot make a node flood the JWT issuer with requests', async () => {
  issuer.keys = await keySet({ a: first });
  await issuer.start();
  issuer.fetchCount = 0;
  const time = new TestTime();
  const tokens = await open({ jwks: issuer.url }, time);
  assert.is(await userOrError(tokens, tokenOf({}, first, 'a')), 'ann');
  const rubbish = Array.from({ length: 300 }, (_, i) => userOrError(tokens, tokenOf({}, second, `${i}`)));
  await eventually('the rubbish to be refused', async () => {
    await time.advance(100);
    return issuer.fetchCount > 1 ? true : undefined;
  });
  for (const answer of await Promise.all(rubbish)) assert.match(answer, 'unknown key');
  assert.is(issuer.fetchCount, 2);
});

test.run();

/**
 * Tests tokens of an external issuer: required claims, and key fetching over HTTP during rotation, an outage
 * and recovery.
 */
import * as assert from 'uvu/assert';
import { type ConfigInput, parseConfig } from '../../../src/config.ts';
import { KvError } from '../../../src/errors.ts';
import type { JwtTokens } from '../../../src/security/jwt/jwt_port.ts';
import { openJwtTokens } from '../../../src/security/jwt/jwt_tokens.ts';
import { endAll, temporaryDirectory } from '../../end_to_end/processes.ts';
import { RecordedLogger } from '../../recorded_logger.ts';
import { test } from '../../suite.ts';
import { TestTime } from '../../test_time.ts';
import { eventually } from '../../waiting.ts';
import { ecKeys, file, Issuer, type KeyPair, keySet, publicPem, signed, unsigned } from './jwt_lab.ts';

const ISSUER = 'https://id.example.com/';
const [first, second] = [ecKeys(), ecKeys()];
const issuer = new Issuer();
const opened: JwtTokens[] = [];

test.after(async () => {
  for (const tokens of opened) tokens.close();
  await issuer.stop();
  await endAll();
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
  signed(
    { iss: ISSUER, aud: 'kvorum', sub: 'ann', exp: 3_600, ...claims },
    keys,
    kid === undefined ? {} : { kid },
  );

/** Returns the token's user, or the error if the token is rejected. */
async function said(tokens: JwtTokens, token: string | Promise<string>): Promise<string> {
  try {
    return (await tokens.check(await token)).user;
  } catch (error) {
    if (error instanceof KvError) return `${error.code}: ${error.message}`;
    throw error;
  }
}

test('what the tokens of an issuer must say', async () => {
  const directory = temporaryDirectory();
  const jwks = file(directory, 'jwks.json', JSON.stringify(await keySet({ a: first, b: second })));
  const time = new TestTime();
  const tokens = await open({ jwks, userPrefix: 'id-', rolesClaim: 'realm.roles' }, time);
  assert.is(tokens.issues, 'simple');
  for (const [claims, answer] of [
    [{}, 'id-ann'],
    [{ aud: ['other', 'backups'] }, 'id-ann'],
    [{ aud: 'other' }, 'its claim aud is another'],
    [{ aud: undefined }, 'it has no claim aud'],
    [{ iss: 'https://evil.example.com/' }, 'its claim iss is another'],
    [{ iss: undefined }, 'it has no claim iss'],
    [{ exp: undefined }, 'it has no claim exp'],
    [{ exp: -10 }, 'it has expired'],
    [{ nbf: 10 }, 'it is not valid yet'],
    [{ sub: undefined }, 'it has no text in the claim sub'],
  ] as const)
    assert.match(await said(tokens, tokenOf(claims, first, 'a')), answer);
  assert.is(await said(tokens, tokenOf({}, second)), 'id-ann', 'a token that names no key');
  assert.match(await said(tokens, tokenOf({}, ecKeys(), 'a')), 'its signature is wrong');
  assert.match(await said(tokens, tokenOf({}, first, 'c')), 'unknown key');
  assert.match(await said(tokens, unsigned({ iss: ISSUER, aud: 'kvorum', sub: 'ann' })), 'not allowed');
  const asSecret = { privateKey: Buffer.from(publicPem(first)) };
  const forged = signed({ iss: ISSUER, aud: 'kvorum', sub: 'ann', exp: 3_600 }, asSecret, {
    alg: 'HS256',
    kid: 'a',
  });
  assert.match(await said(tokens, forged), 'not allowed');
  const { roles } = await tokens.check(await tokenOf({ realm: { roles: ['app', 7] } }, first, 'a'));
  assert.equal(roles, ['app']);

  const version = tokens.keysVersion;
  file(directory, 'jwks.json', JSON.stringify(await keySet({ c: first })));
  await eventually('the file to be read again', async () => {
    await time.pass(1_000);
    return tokens.keysVersion > version ? true : undefined;
  });
  assert.is(await said(tokens, tokenOf({}, first, 'c')), 'id-ann');
});

test('an issuer that is down, comes back, and changes its key', async () => {
  await issuer.start();
  await issuer.stop();
  const [time, logger] = [new TestTime(), new RecordedLogger()];
  const tokens = await open({ jwks: issuer.url }, time, logger);
  const early = await tokenOf({}, first, 'a');
  const down = 'UNAVAILABLE: the keys of the token issuer cannot be fetched: ECONNREFUSED';
  assert.is(await said(tokens, early), down);
  issuer.keys = await keySet({ a: first });
  await issuer.start();
  assert.is(await said(tokens, early), down, 'nobody asks again at once');
  await time.pass(2_000);
  assert.is(await said(tokens, early), 'ann');
  assert.is(issuer.fetched, 1);

  // Concurrent checks share one fetch of the new key, which waits for the minimum interval between fetches.
  issuer.keys = await keySet({ a: first, b: second });
  const late = await tokenOf({}, second, 'b');
  const answers = Promise.all([said(tokens, late), said(tokens, tokenOf({}, first, 'unknown'))]);
  assert.is(await said(tokens, early), 'ann', 'a known key waits for nothing');
  await eventually('the answers', async () => {
    await time.pass(100);
    return issuer.fetched > 1 ? true : undefined;
  });
  const [user, refused] = await answers;
  assert.is(user, 'ann');
  assert.match(refused, 'unknown key');
  assert.is(issuer.fetched, 2);

  await issuer.stop();
  await time.pass(700_000);
  assert.is(await said(tokens, tokenOf({}, first, 'a')), 'ann', 'keys stay while the issuer is down');
  await eventually('the log to say so', () => (logger.of('warn').length === 2 ? true : undefined));
  assert.equal(logger.of('info'), ['the keys of the token issuer were fetched again']);
  assert.not.match(JSON.stringify(logger.lines), early.slice(0, 20), 'no token in the log');
});

test('rubbish cannot make a node hammer the issuer', async () => {
  issuer.keys = await keySet({ a: first });
  await issuer.start();
  issuer.fetched = 0;
  const time = new TestTime();
  const tokens = await open({ jwks: issuer.url }, time);
  assert.is(await said(tokens, tokenOf({}, first, 'a')), 'ann');
  const rubbish = Array.from({ length: 300 }, (_, i) => said(tokens, tokenOf({}, second, `${i}`)));
  await eventually('the rubbish to be refused', async () => {
    await time.pass(100);
    return issuer.fetched > 1 ? true : undefined;
  });
  for (const answer of await Promise.all(rubbish)) assert.match(answer, 'unknown key');
  assert.is(issuer.fetched, 2);
});

test.run();

/** Tests JWTs in etcd's format: token validation, key validation and key rotation. */
import { generateKeyPairSync } from 'node:crypto';
import { chmodSync, rmSync } from 'node:fs';
import * as assert from 'uvu/assert';
import { KvError } from '../../../src/foundation/errors.ts';
import { parseConfig } from '../../../src/foundation/settings/config.ts';
import type { JwtTokens } from '../../../src/security/jwt/jwt_port.ts';
import { openJwtTokens } from '../../../src/security/jwt/jwt_tokens.ts';
import { killAll, temporaryDirectory } from '../../support/processes.ts';
import { RecordedLogger } from '../../support/recorded_logger.ts';
import { skipOnWindows } from '../../support/skip.ts';
import { test } from '../../support/suite.ts';
import { TestTime } from '../../support/test_time.ts';
import { eventually } from '../../support/waiting.ts';
import { ecKeys, privatePem, publicPem, signedJwt, unsignedJwt, writePrivateFile } from './jwt_lab.ts';

const directory = temporaryDirectory();
const [pair, other] = [ecKeys(), ecKeys()];
const pub = writePrivateFile(directory, 'pub.pem', publicPem(pair));
const priv = writePrivateFile(directory, 'priv.pem', privatePem(pair));
const opened: JwtTokens[] = [];

test.after(async () => {
  for (const tokens of opened) tokens.close();
  await killAll();
});

async function open(token: string, time = new TestTime(), logger = new RecordedLogger()): Promise<JwtTokens> {
  const tokens = await openJwtTokens(parseConfig({ auth: { token } }).auth, time.ports(), logger);
  opened.push(tokens);
  return tokens;
}

/** Returns the code and message of an expected error. */
async function errorText(run: Promise<unknown>): Promise<string> {
  try {
    await run;
  } catch (error) {
    if (error instanceof KvError) return `${error.code}: ${error.message}`;
    throw error;
  }
  return 'no error';
}

test("accepts JWTs issued by another node or in etcd's format", async () => {
  const time = new TestTime();
  const issuing = await open(`jwt,pub-key=${pub},priv-key=${priv},sign-method=ES256,ttl=10m`, time);
  const verifying = await open(`jwt,pub-key=${pub},sign-method=ES256`, time);
  assert.equal([issuing.issues, verifying.issues], ['jwt', 'nothing']);
  const { token, expiresAtMs } = await issuing.issue('ann', 7, 3);
  assert.is(expiresAtMs, 600_000);
  const { user, generation } = await verifying.check(token);
  assert.equal([user, generation], ['ann', 7]);
  const claims = JSON.parse(Buffer.from(token.split('.')[1]!, 'base64url').toString());
  assert.equal(claims, { username: 'ann', revision: 3, generation: 7, exp: 600 });
  const ofEtcd = await signedJwt({ username: 'ann', revision: 1, exp: 600 }, pair);
  assert.is((await verifying.check(ofEtcd)).generation, undefined, 'names only a user');
  assert.is((await verifying.check(await signedJwt({ username: 'ann', exp: 600 }, pair))).user, 'ann');
});

test('rejects invalid cluster JWTs with the reason', async () => {
  const time = new TestTime();
  time.nowMs = 1_000_000;
  const tokens = await open(`jwt,pub-key=${pub},sign-method=ES256`, time);
  const claims = { username: 'ann', exp: 1_600 };
  const publicAsSecret = { privateKey: Buffer.from(publicPem(pair)) };
  const cases: [string, string | Promise<string>][] = [
    ['it has expired', signedJwt({ ...claims, exp: 990 }, pair)],
    ['it is not valid yet', signedJwt({ ...claims, nbf: 1_010 }, pair)],
    ['signature verification failed', signedJwt(claims, other)],
    ['its signing algorithm is not allowed', unsignedJwt(claims)],
    ['its signing algorithm is not allowed', signedJwt(claims, publicAsSecret, { alg: 'HS256' })],
    ['missing "exp" claim', signedJwt({ username: 'ann' }, pair)],
    ['missing "username" claim', signedJwt({ exp: 1_600 }, pair)],
    ['it is malformed', 'rubbish.in.parts'],
    ['it is malformed', '..'],
  ];
  for (const [why, token] of cases)
    assert.is(await errorText(tokens.check(await token)), `UNAUTHENTICATED: invalid token: ${why}`);
  assert.ok(await tokens.check(await signedJwt({ ...claims, exp: 997 }, pair)), 'clocks may differ a little');
});

test('accepts JWT keys in the formats that other systems write', async () => {
  const windows = (text: string): string => `\uFEFF${text.replaceAll('\n', '\r\n')}`;
  const [pubFile, privFile] = [
    writePrivateFile(directory, 'pub_windows.pem', windows(publicPem(pair))),
    writePrivateFile(directory, 'priv_windows.pem', windows(privatePem(pair))),
  ];
  const tokens = await open(`jwt,pub-key=${pubFile},priv-key=${privFile},sign-method=ES256`);
  assert.is((await tokens.check((await tokens.issue('ann', 1, 1)).token)).user, 'ann');
  const secret = writePrivateFile(directory, 'secret', 'x'.repeat(40));
  const symmetric = await open(`jwt,priv-key=${secret},sign-method=HS256`);
  assert.is((await symmetric.check((await symmetric.issue('ann', 1, 1)).token)).user, 'ann');
  for (const [method, keys] of [
    ['EdDSA', generateKeyPairSync('ed25519')],
    ['ES384', ecKeys('P-384')],
    ['PS256', generateKeyPairSync('rsa', { modulusLength: 2_048 })],
  ] as const) {
    const key = writePrivateFile(directory, `${method}.pem`, privatePem(keys));
    const signing = await open(`jwt,priv-key=${key},sign-method=${method}`);
    assert.is((await signing.check((await signing.issue('ann', 1, 1)).token)).user, 'ann', method);
  }
});

test('refuses to start with an unsuitable JWT key, and gives the reason', async () => {
  const [short, rubbish] = [
    writePrivateFile(directory, 'short', 'secret'),
    writePrivateFile(directory, 'rubbish', 'no key'),
  ];
  const broken = writePrivateFile(directory, 'broken', publicPem(pair).replace('M', 'N'));
  const shared = writePrivateFile(directory, 'shared.pem', privatePem(pair));
  chmodSync(shared, 0o644);
  const alone = writePrivateFile(directory, 'other.pem', publicPem(other));
  for (const [options, why] of [
    [`pub-key=${directory}/none,sign-method=ES256`, 'cannot be read: ENOENT'],
    [`pub-key=${pub},sign-method=RS256`, 'a key of type prime256v1, but RS256 requires rsa'],
    [`pub-key=${pub},sign-method=ES384`, 'but ES384 requires'],
    [`pub-key=${priv},sign-method=ES256`, 'contains a private key'],
    [`priv-key=${pub},sign-method=ES256`, 'must contain exactly one PEM private key'],
    [`pub-key=${rubbish},sign-method=ES256`, 'contains 0 PEM public keys'],
    [`pub-key=${broken},sign-method=ES256`, 'it is malformed or encrypted'],
    [`priv-key=${shared},sign-method=ES256`, 'other users can read or change it'],
    [`priv-key=${short},sign-method=HS256`, 'too short for HS256, which needs 32 bytes'],
    [`priv-key=${pub},sign-method=HS256`, 'contains a public key'],
    [`pub-key=${alone},priv-key=${priv},sign-method=ES256`, 'does not match the private key in'],
  ] as const) {
    if (options.includes(shared) && skipOnWindows('file modes')) continue;
    const said = await errorText(open(`jwt,${options}`));
    assert.ok(said.startsWith('CONFIG_INVALID') && said.includes(why), said);
    assert.not.match(said, 'MIG', 'nothing of a key');
  }
});

test('rotates the JWT signing key while tokens from both keys are in use', async () => {
  const [time, logger] = [new TestTime(), new RecordedLogger()];
  const [pubFile, privFile] = [
    writePrivateFile(directory, 'pub_now.pem', publicPem(pair)),
    writePrivateFile(directory, 'priv_now.pem', privatePem(pair)),
  ];
  const tokens = await open(`jwt,pub-key=${pubFile},priv-key=${privFile},sign-method=ES256`, time, logger);
  const reread = (lines: number): Promise<true> =>
    eventually('the files to be read again', async () => {
      await time.advance(1_000);
      return logger.lines.length >= lines ? true : undefined;
    });
  const before = await tokens.issue('ann', 1, 1);
  const version = tokens.keysVersion;
  writePrivateFile(directory, 'pub_now.pem', publicPem(pair) + publicPem(other));
  await reread(1);
  assert.ok(tokens.keysVersion > version, 'what was checked before is checked again');
  writePrivateFile(directory, 'priv_now.pem', privatePem(other));
  await reread(2);
  const after = await tokens.issue('ann', 1, 1);
  for (const { token } of [before, after]) assert.is((await tokens.check(token)).user, 'ann');
  writePrivateFile(directory, 'pub_now.pem', publicPem(other));
  await reread(3);
  assert.match(await errorText(tokens.check(before.token)), 'signature verification failed');

  // A failed reload keeps the current keys and logs one warning.
  rmSync(pubFile);
  await reread(4);
  for (let i = 0; i < 5; i++) await time.advance(1_000);
  assert.equal(logger.messagesAt('warn'), ['failed to reload the token keys; the previous keys stay in use']);
  assert.is((await tokens.check(after.token)).user, 'ann');
});

test.run();

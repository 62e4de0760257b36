/**
 * Tests JSON Web Tokens that are invalid or not meant for this cluster. Covers the cluster's own tokens and
 * those of a trusted external issuer.
 */
import { exportJWK, type JWTHeaderParameters, SignJWT } from 'jose';
import {
  ecKeys,
  type KeyPair,
  keySet,
  privatePem,
  publicPem,
  unsignedJwt,
  writePrivateFile,
} from '../../../security/jwt/jwt_lab.ts';
import { killAll, temporaryDirectory } from '../../../support/processes.ts';
import { test } from '../../../support/suite.ts';
import { buildRequest, sendRawHttp } from '../clients/http_bytes.ts';
import { checkRows, type Row } from '../rows.ts';
import { Target } from '../target.ts';

const ISSUER = 'https://id.example.com/';
const REFUSED = '401 UNAUTHENTICATED';
const DENIED = '403 PERMISSION_DENIED';
const [own, theirs, stranger] = [ecKeys(), ecKeys(), ecKeys()];
const inSeconds = (seconds: number): number => Math.floor(Date.now() / 1_000) + seconds;

/** Signs a token from the trusted issuer for the user ann. The arguments override the defaults. */
function token(
  claims: Readonly<Record<string, unknown>> = {},
  header: Partial<JWTHeaderParameters> = {},
  key: KeyPair['privateKey'] | Uint8Array = theirs.privateKey,
): Promise<string> {
  const all = { iss: ISSUER, aud: 'kvorum', sub: 'ann', iat: inSeconds(0), exp: inSeconds(600), ...claims };
  return new SignJWT(all).setProtectedHeader({ alg: 'ES256', kid: 'k', ...header }).sign(key);
}
const clusterToken = (claims: Readonly<Record<string, unknown>>, key = own.privateKey): Promise<string> =>
  new SignJWT({ username: 'root', exp: inSeconds(600), ...claims })
    .setProtectedHeader({ alg: 'ES256' })
    .sign(key);
/** Returns a token with one of its dot-separated parts replaced. */
const tamperedToken = async (part: number, text: string): Promise<string> =>
  (await token()).split('.').with(part, text).join('.');
const base64 = (text: string): string => Buffer.from(text).toString('base64url');

const TOKENS: readonly Row<() => string | Promise<string>>[] = [
  ['the right token, of a user without rights', () => token(), DENIED],
  [
    'signed by nobody',
    () => unsignedJwt({ iss: ISSUER, aud: 'kvorum', sub: 'root', exp: inSeconds(600) }),
    REFUSED,
  ],
  [
    'signed by nobody, in the name of the cluster',
    () => unsignedJwt({ username: 'root', exp: inSeconds(600) }),
    REFUSED,
  ],
  ['without its signature', () => tamperedToken(2, ''), REFUSED],
  [
    'with other claims',
    () => tamperedToken(1, base64(JSON.stringify({ iss: ISSUER, aud: 'kvorum', sub: 'root' }))),
    REFUSED,
  ],
  ['claims that are no JSON', () => tamperedToken(1, base64('root')), REFUSED],
  ['a head that is no JSON', () => tamperedToken(0, base64('ES256')), REFUSED],
  [
    'the public key as a password',
    () => token({}, { alg: 'HS256' }, Buffer.from(publicPem(theirs))),
    REFUSED,
  ],
  ['the key of a stranger', () => token({}, {}, stranger.privateKey), REFUSED],
  [
    'the key of a stranger, in the token',
    async () => token({}, { jwk: await exportJWK(stranger.publicKey) }, stranger.privateKey),
    REFUSED,
  ],
  [
    'the key of a stranger, at an address in the token',
    () => token({}, { jku: 'http://127.0.0.1:1/keys' }, stranger.privateKey),
    REFUSED,
  ],
  ['a key that the issuer does not have', () => token({}, { kid: 'other' }), REFUSED],
  ['a key at a path', () => token({}, { kid: '../../../../dev/null' }, stranger.privateKey), REFUSED],
  ['of the cluster, by the key of a stranger', () => clusterToken({}, stranger.privateKey), REFUSED],
  ['of the cluster, by the key of the issuer', () => clusterToken({}, theirs.privateKey), REFUSED],
  ['of the issuer, by the key of the cluster', () => token({}, {}, own.privateKey), REFUSED],
  ['of the cluster, after its end', () => clusterToken({ exp: inSeconds(-60) }), REFUSED],
  ['after its end', () => token({ exp: inSeconds(-600) }), REFUSED],
  ['without an end', () => token({ exp: undefined }), REFUSED],
  ['before its begin', () => token({ nbf: inSeconds(600) }), REFUSED],
  ['of another issuer', () => token({ iss: 'https://evil.example/' }), REFUSED],
  ['for another service', () => token({ aud: 'mail' }), REFUSED],
  ['for nobody', () => token({ aud: undefined }), REFUSED],
  ['without a user', () => token({ sub: undefined }), REFUSED],
  ['with the role root', () => token({ sub: 'eve', roles: ['root'] }), REFUSED],
  ['of two parts', async () => (await token()).split('.').slice(0, 2).join('.'), REFUSED],
  ['of five parts', async () => `${await token()}.a.b`, REFUSED],
  ['of 12,000 letters', () => token({ sub: 'a'.repeat(9_000) }), REFUSED],
];

let target: Target;
test.before(async () => {
  const directory = temporaryDirectory();
  const pub = writePrivateFile(directory, 'public.pem', publicPem(own));
  const priv = writePrivateFile(directory, 'private.pem', privatePem(own));
  const env = {
    KVORUM_AUTH_TOKEN: `jwt,pub-key=${pub},priv-key=${priv},sign-method=ES256`,
    KVORUM_AUTH_JWKS: writePrivateFile(directory, 'keys.json', JSON.stringify(await keySet({ k: theirs }))),
    KVORUM_AUTH_ISSUER: ISSUER,
    KVORUM_AUTH_AUDIENCE: 'kvorum',
    KVORUM_AUTH_ROLES_CLAIM: 'roles',
  };
  target = await Target.start({ env, rights: true });
  await using store = await target.connect();
  await store.auth.addUser('ann', undefined);
});

test('rejects forged or malformed JWTs', () =>
  checkRows(TOKENS, async (make) => {
    const fields = [`Authorization: Bearer ${await make()}`];
    return sendRawHttp(target.clients, buildRequest(target.clients, 'GET /v1/kv/a', { fields }));
  }));

test('keeps its data and serves other clients after invalid JWTs', () => target.checkUnharmed());

test.after(killAll);
test.run();

/**
 * Issues and verifies JWTs in etcd's format, using keys from PEM files saved on any platform. A token may
 * come from this node, another node, or any other holder of the key. Errors name a key file but never reveal
 * its contents.
 *
 *     claims := username revision exp [generation]
 *
 * Tokens that etcd issued with the same keys work too. They have no `generation`, so a password change, a
 * logout and `auth rotate` do not end them. Removing their public key does, and it also ends the connections
 * and watches that were opened with them.
 *
 * Invariants:
 * - Every configured public key, including the signing key's, is accepted, so old and new keys can overlap
 *   during a rotation.
 * - The private and public keys are reloaded together.
 */

import { createPrivateKey, createPublicKey, type KeyObject } from 'node:crypto';
import { type JWTPayload, jwtVerify, SignJWT } from 'jose';
import { decodeTextFile } from '../../foundation/encoding/text_file.ts';
import { isBytes } from '../../foundation/is_object.ts';
import type { Clock } from '../../foundation/ports.ts';
import { isHmacMethod, type JwtSettings } from '../../foundation/settings/token_setting.ts';
import { type PemBlock, pemBlocks } from '../certificates/pem.ts';
import type { CheckedToken, IssuedToken } from './jwt_port.ts';
import { configError, KeyFiles, type KeyFilesOptions } from './key_files.ts';
import {
  AcceptedKeys,
  CLOCK_TOLERANCE_SECONDS,
  invalidTokenError,
  isWrongSignature,
  type Key,
  throwTokenError,
} from './verification.ts';

interface Keys {
  readonly signing: Key | undefined;
  readonly verifying: readonly Key[];
}

export class ClusterTokens {
  readonly #settings: JwtSettings;
  readonly #clock: Clock;
  readonly #onKeysChanged: () => void;
  readonly #accepted = new AcceptedKeys();
  #keys: Keys = { signing: undefined, verifying: [] };
  #files: KeyFiles | undefined;

  /** @throws KvError CONFIG_INVALID */
  static async open(
    settings: JwtSettings,
    base: Pick<KeyFilesOptions, 'ports' | 'logger'> & { readonly changed: () => void },
  ): Promise<ClusterTokens> {
    const tokens = new ClusterTokens(settings, base.ports.clock, base.changed);
    const { privateKey: privatePath, publicKey } = settings;
    const paths = [privatePath, publicKey].filter((path) => path !== undefined);
    const take = (contents: readonly Buffer[]): void => tokens.#setKeys(contents);
    tokens.#files = await KeyFiles.open({ ...base, paths, privatePath, take });
    return tokens;
  }

  private constructor(settings: JwtSettings, clock: Clock, changed: () => void) {
    this.#settings = settings;
    this.#clock = clock;
    this.#onKeysChanged = changed;
  }

  close(): void {
    this.#files?.close();
  }

  async issue(username: string, generation: number, revision: number): Promise<IssuedToken> {
    const { method, ttlMs } = this.#settings;
    const { signing } = this.#keys;
    if (signing === undefined) throw new Error('cannot issue tokens: this node has no private key');
    const exp = Math.ceil((this.#clock.wallMs() + ttlMs) / 1_000);
    const token = await new SignJWT({ username, revision, generation })
      .setProtectedHeader({ alg: method, typ: 'JWT' })
      .setExpirationTime(exp)
      .sign(signing);
    const verifying = isBytes(signing) ? signing : createPublicKey(signing);
    return { token, expiresAtMs: exp * 1_000, isKeyWithdrawn: this.#accepted.withdrawalCheck(verifying) };
  }

  /** @throws KvError UNAUTHENTICATED */
  async check(token: string, atMs = this.#clock.wallMs()): Promise<CheckedToken> {
    const { payload, key } = await this.#verify(token, atMs).catch(throwTokenError);
    const { username, generation, exp = 0 } = payload;
    if (typeof username !== 'string' || username === '') throw invalidTokenError('missing "username" claim');
    return {
      user: username,
      generation: typeof generation === 'number' ? generation : undefined,
      expiresAtMs: (exp + CLOCK_TOLERANCE_SECONDS) * 1_000,
      isKeyWithdrawn: this.#accepted.withdrawalCheck(key),
      issuedAtMs: 0,
      roles: undefined,
    };
  }

  async #verify(token: string, atMs: number): Promise<{ readonly payload: JWTPayload; readonly key: Key }> {
    const options = {
      algorithms: [this.#settings.method],
      requiredClaims: ['exp'],
      clockTolerance: CLOCK_TOLERANCE_SECONDS,
      currentDate: new Date(atMs),
    };
    let signatureError: unknown;
    for (const key of this.#keys.verifying) {
      try {
        return { ...(await jwtVerify(token, key, options)), key };
      } catch (error) {
        if (!isWrongSignature(error)) throw error;
        signatureError = error;
      }
    }
    throw signatureError;
  }

  /** @throws KvError CONFIG_INVALID */
  #setKeys(contents: readonly Buffer[]): void {
    this.#keys = parseKeys(this.#settings, contents);
    this.#accepted.replace(this.#keys.verifying);
    this.#onKeysChanged();
  }
}

function parseKeys({ method, privateKey, publicKey }: JwtSettings, contents: readonly Buffer[]): Keys {
  const [first, last] = [contents[0]!, contents.at(-1)!];
  if (privateKey === undefined)
    return { signing: undefined, verifying: parsePublicKeys(publicKey ?? '', last, method) };
  if (isHmacMethod(method)) {
    const secret = parseHmacSecret(privateKey, first, method);
    return { signing: secret, verifying: [secret] };
  }
  const signing = parsePrivateKey(privateKey, first, method);
  const ownPublicKey = createPublicKey(signing);
  if (publicKey === undefined) return { signing, verifying: [ownPublicKey] };
  const verifying = parsePublicKeys(publicKey, last, method);
  if (!verifying.some((key) => key.equals(ownPublicKey)))
    throw configError(`the public key in ${publicKey} does not match the private key in ${privateKey}`);
  return { signing, verifying };
}

const MAX_KEYS = 16;
const MIN_RSA_BITS = 2_048;
const CURVES: Readonly<Record<string, string>> = {
  ES256: 'prime256v1',
  ES384: 'secp384r1',
  ES512: 'secp521r1',
};

/**
 * Parses all public keys in a file, including those in certificates.
 * @throws KvError CONFIG_INVALID
 */
function parsePublicKeys(path: string, bytes: Buffer, method: string): KeyObject[] {
  const blocks = blocksOf(bytes);
  if (blocks.some(({ label }) => label.endsWith('PRIVATE KEY')))
    throw configError(`${path} contains a private key, expected only public keys`);
  const keys = blocks.map(({ pem }) => parseKey(path, () => createPublicKey(pem)));
  if (keys.length === 0 || keys.length > MAX_KEYS)
    throw configError(`${path} contains ${keys.length} PEM public keys, allowed: 1 to ${MAX_KEYS}`);
  for (const key of keys) checkKeyType(path, key, method);
  return keys;
}

/** @throws KvError CONFIG_INVALID */
function parsePrivateKey(path: string, bytes: Buffer, method: string): KeyObject {
  // Skip other blocks: some tools write EC PARAMETERS before the key.
  const [block, ...more] = blocksOf(bytes).filter(({ label }) => label.endsWith('PRIVATE KEY'));
  if (block === undefined || more.length > 0)
    throw configError(`${path} must contain exactly one PEM private key`);
  const key = parseKey(path, () => createPrivateKey(block.pem));
  checkKeyType(path, key, method);
  return key;
}

/**
 * Returns the HMAC secret. As in etcd, it is the entire content of the file.
 * @throws KvError CONFIG_INVALID
 */
function parseHmacSecret(path: string, bytes: Buffer, method: string): Uint8Array {
  const minBytes = Number(method.slice(2)) / 8;
  if (bytes.length < minBytes)
    throw configError(`${path} is too short for ${method}, which needs ${minBytes} bytes`);
  if (blocksOf(bytes).some(({ label }) => !label.endsWith('PRIVATE KEY')))
    throw configError(`${path} contains a public key, but ${method} requires a shared secret`);
  return new Uint8Array(bytes);
}

const blocksOf = (bytes: Buffer): PemBlock[] => pemBlocks(decodeTextFile(bytes));

function parseKey(path: string, parse: () => KeyObject): KeyObject {
  try {
    return parse();
  } catch {
    // Discard the OpenSSL error: it is unhelpful and might leak part of the key.
    throw configError(`cannot parse the key in ${path}: it is malformed or encrypted`);
  }
}

function checkKeyType(path: string, key: KeyObject, method: string): void {
  const { asymmetricKeyType: type, asymmetricKeyDetails: details } = key;
  const { modulusLength = 0, namedCurve } = details ?? {};
  const expected = method === 'EdDSA' ? 'ed25519' : (CURVES[method] ?? 'rsa');
  const actual = type === 'ec' ? namedCurve : type;
  if (isHmacMethod(method) || actual !== expected)
    throw configError(`${path} contains a key of type ${actual}, but ${method} requires ${expected}`);
  if (type === 'rsa' && modulusLength < MIN_RSA_BITS)
    throw configError(
      `${path} contains an RSA key of ${modulusLength} bits, allowed: at least ${MIN_RSA_BITS}`,
    );
}

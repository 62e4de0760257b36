/**
 * Issues and verifies JWTs in etcd's format, using keys from files. A token may come from this node, another
 * node, or any other holder of the key.
 *
 *     claims := username revision exp [generation]
 *
 * Invariants:
 * - Every configured public key, including the signing key's, is accepted, so old and new keys can overlap
 *   during a rotation.
 * - The private and public keys are reloaded together.
 */
import { createPublicKey } from 'node:crypto';
import { type JWTPayload, jwtVerify, SignJWT } from 'jose';
import type { Clock } from '../../foundation/ports.ts';
import { isHmacMethod, type JwtSettings } from '../../foundation/settings/token_setting.ts';
import { AcceptedKeys, type Key } from './accepted_keys.ts';
import type { CheckedToken, IssuedToken } from './jwt_port.ts';
import { configError, KeyFiles, type KeyFilesOptions } from './key_files.ts';
import { parseHmacSecret, parsePrivateKey, parsePublicKeys } from './pem.ts';
import {
  CLOCK_TOLERANCE_SECONDS,
  invalidTokenError,
  isWrongSignature,
  throwTokenError,
} from './token_errors.ts';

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
    if (signing === undefined) throw new Error('a node without a private key issues no tokens');
    const exp = Math.ceil((this.#clock.wallMs() + ttlMs) / 1_000);
    const token = await new SignJWT({ username, revision, generation })
      .setProtectedHeader({ alg: method, typ: 'JWT' })
      .setExpirationTime(exp)
      .sign(signing);
    const verifying = signing instanceof Uint8Array ? signing : createPublicKey(signing);
    return { token, expiresAtMs: exp * 1_000, isKeyWithdrawn: this.#accepted.withdrawalCheck(verifying) };
  }

  /** @throws KvError UNAUTHENTICATED */
  async check(token: string): Promise<CheckedToken> {
    const { payload, key } = await this.#verify(token).catch(throwTokenError);
    const { username, generation, exp = 0 } = payload;
    if (typeof username !== 'string' || username === '') throw invalidTokenError('it has no claim username');
    return {
      user: username,
      generation: typeof generation === 'number' ? generation : undefined,
      expiresAtMs: (exp + CLOCK_TOLERANCE_SECONDS) * 1_000,
      isKeyWithdrawn: this.#accepted.withdrawalCheck(key),
      issuedAtMs: 0,
      roles: undefined,
    };
  }

  async #verify(token: string): Promise<{ readonly payload: JWTPayload; readonly key: Key }> {
    const options = {
      algorithms: [this.#settings.method],
      requiredClaims: ['exp'],
      clockTolerance: CLOCK_TOLERANCE_SECONDS,
      currentDate: new Date(this.#clock.wallMs()),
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
    throw configError(`${publicKey} does not hold the public key of ${privateKey}`);
  return { signing, verifying };
}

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
import { createPublicKey, type KeyObject } from 'node:crypto';
import { jwtVerify, SignJWT } from 'jose';
import type { Clock } from '../../ports.ts';
import { isSecretMethod, type JwtWords } from '../../settings/token_words.ts';
import type { CheckedToken, IssuedToken } from './jwt_port.ts';
import { invalid, KeyFiles, type KeyFilesOptions } from './key_files.ts';
import { privateKeyIn, publicKeysIn, secretIn } from './pem.ts';
import { CLOCK_TOLERANCE_SECONDS, isWrongSignature, refuse, refused } from './refusals.ts';

type Key = KeyObject | Uint8Array;
interface Keys {
  readonly signing: Key | undefined;
  readonly verifying: readonly Key[];
}

export class OwnTokens {
  readonly #words: JwtWords;
  readonly #clock: Clock;
  readonly #changed: () => void;
  #keys: Keys = { signing: undefined, verifying: [] };
  #files: KeyFiles | undefined;

  /** @throws KvError CONFIG_INVALID */
  static async open(
    words: JwtWords,
    base: Pick<KeyFilesOptions, 'ports' | 'logger'> & { readonly changed: () => void },
  ): Promise<OwnTokens> {
    const tokens = new OwnTokens(words, base.ports.clock, base.changed);
    const { privateKey: privatePath, publicKey } = words;
    const paths = [privatePath, publicKey].filter((path) => path !== undefined);
    const take = (contents: readonly Buffer[]): void => tokens.#take(contents);
    tokens.#files = await KeyFiles.open({ ...base, paths, privatePath, take });
    return tokens;
  }

  private constructor(words: JwtWords, clock: Clock, changed: () => void) {
    this.#words = words;
    this.#clock = clock;
    this.#changed = changed;
  }

  close(): void {
    this.#files?.close();
  }

  async issue(username: string, generation: number, revision: number): Promise<IssuedToken> {
    const { method, ttlMs } = this.#words;
    const { signing } = this.#keys;
    if (signing === undefined) throw new Error('a node without a private key issues no tokens');
    const exp = Math.ceil((this.#clock.wallMs() + ttlMs) / 1_000);
    const token = await new SignJWT({ username, revision, generation })
      .setProtectedHeader({ alg: method, typ: 'JWT' })
      .setExpirationTime(exp)
      .sign(signing);
    return { token, expiresAtMs: exp * 1_000 };
  }

  /** @throws KvError UNAUTHENTICATED */
  async check(token: string): Promise<CheckedToken> {
    const { username, generation, exp = 0 } = await this.#payloadOf(token).catch(refuse);
    if (typeof username !== 'string' || username === '') throw refused('it has no claim username');
    return {
      user: username,
      generation: typeof generation === 'number' ? generation : undefined,
      expiresAtMs: (exp + CLOCK_TOLERANCE_SECONDS) * 1_000,
      issuedAtMs: 0,
      roles: undefined,
    };
  }

  async #payloadOf(token: string): Promise<Readonly<Record<string, unknown>> & { readonly exp?: number }> {
    const options = {
      algorithms: [this.#words.method],
      requiredClaims: ['exp'],
      clockTolerance: CLOCK_TOLERANCE_SECONDS,
      currentDate: new Date(this.#clock.wallMs()),
    };
    let wrong: unknown;
    for (const key of this.#keys.verifying) {
      try {
        return (await jwtVerify(token, key, options)).payload;
      } catch (error) {
        if (!isWrongSignature(error)) throw error;
        wrong = error;
      }
    }
    throw wrong;
  }

  /** @throws KvError CONFIG_INVALID */
  #take(contents: readonly Buffer[]): void {
    this.#keys = keysIn(this.#words, contents);
    this.#changed();
  }
}

function keysIn({ method, privateKey, publicKey }: JwtWords, contents: readonly Buffer[]): Keys {
  const [first, last] = [contents[0]!, contents.at(-1)!];
  if (privateKey === undefined)
    return { signing: undefined, verifying: publicKeysIn(publicKey ?? '', last, method) };
  if (isSecretMethod(method)) {
    const secret = secretIn(privateKey, first, method);
    return { signing: secret, verifying: [secret] };
  }
  const signing = privateKeyIn(privateKey, first, method);
  const own = createPublicKey(signing);
  if (publicKey === undefined) return { signing, verifying: [own] };
  const verifying = publicKeysIn(publicKey, last, method);
  if (!verifying.some((key) => key.equals(own)))
    throw invalid(`${publicKey} does not hold the public key of ${privateKey}`);
  return { signing, verifying };
}

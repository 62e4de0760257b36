/**
 * Verifies JWTs from an external issuer. A token must be signed with one of the issuer's keys, match a
 * configured audience, and name a user in a claim.
 *
 * The keys are a JSON Web Key Set, from a watched file or from a URL. The URL is fetched on demand, and
 * periodically once that has succeeded.
 *
 * Invariants:
 * - Fetches start at least `COOLDOWN_MS` apart, whatever tokens arrive.
 * - All callers that need newer keys share one fetch.
 * - Cached keys stay in use until a fetch succeeds, so an issuer outage does not affect tokens with known
 *   keys.
 * - After a failed fetch, callers receive the same error until the cooldown ends.
 */
import { createPublicKey, KeyObject, type webcrypto } from 'node:crypto';
import {
  type CryptoKey,
  createLocalJWKSet,
  decodeProtectedHeader,
  errors,
  type JWTPayload,
  type JWTVerifyOptions,
  jwtVerify,
  type LocalJWKSet,
} from 'jose';
import { decodeTextFile } from '../../foundation/encoding/text_file.ts';
import { asError, KvError } from '../../foundation/errors.ts';
import type { Logger } from '../../foundation/observability/logger.ts';
import type { Clock, Ports, TimerHandle } from '../../foundation/ports.ts';
import { type AuthSettings, isUrl, splitCommaList } from '../../foundation/settings/config_schema.ts';
import { ROOT } from '../../kv/model/auth_types.ts';
import type { CheckedToken } from './jwt_port.ts';
import { configError, KeyFiles } from './key_files.ts';
import {
  AcceptedKeys,
  CLOCK_TOLERANCE_SECONDS,
  invalidTokenError,
  isUnknownKey,
  isWrongSignature,
  throwTokenError,
} from './verification.ts';

interface Verified {
  readonly payload: JWTPayload;
  readonly key: CryptoKey;
}

export class IssuerTokens {
  readonly #settings: AuthSettings;
  readonly #clock: Clock;
  readonly #keys: IssuerKeys;
  readonly #verifyOptions: JWTVerifyOptions;

  /** @throws KvError CONFIG_INVALID */
  static async open(settings: AuthSettings, options: IssuerKeysOptions): Promise<IssuerTokens> {
    return new IssuerTokens(settings, options.ports.clock, await IssuerKeys.open(options));
  }

  private constructor(settings: AuthSettings, clock: Clock, keys: IssuerKeys) {
    this.#settings = settings;
    this.#clock = clock;
    this.#keys = keys;
    this.#verifyOptions = {
      algorithms: splitCommaList(settings.algorithms),
      issuer: settings.issuer ?? '',
      audience: splitCommaList(settings.audience ?? ''),
      requiredClaims: ['exp'],
      clockTolerance: CLOCK_TOLERANCE_SECONDS,
    };
  }

  close(): void {
    this.#keys.close();
  }

  /** @throws KvError UNAUTHENTICATED, UNAVAILABLE */
  async check(token: string, atMs = this.#clock.wallMs()): Promise<CheckedToken> {
    const { payload, key } = await this.#verifyWithRefresh(token, atMs).catch(throwTokenError);
    const { userClaim, rolesClaim } = this.#settings;
    const userPrefix = this.#settings.userPrefix === '-' ? '' : this.#settings.userPrefix;
    const user = claimOf(payload, userClaim);
    if (typeof user !== 'string' || user === '')
      throw invalidTokenError(`claim "${userClaim}" must be a non-empty string`);
    // Never map a token to root: many identity providers let users choose their own names.
    if (userPrefix + user === ROOT)
      throw invalidTokenError("an external token cannot authenticate as root; use root's password");
    return {
      user: userPrefix + user,
      generation: undefined,
      expiresAtMs: ((payload.exp ?? 0) + CLOCK_TOLERANCE_SECONDS) * 1_000,
      isKeyWithdrawn: this.#keys.accepted.withdrawalCheck(KeyObject.from(key)),
      issuedAtMs: (payload.iat ?? 0) * 1_000,
      roles: rolesClaim === undefined ? undefined : parseNameList(claimOf(payload, rolesClaim)),
    };
  }

  async #verifyWithRefresh(token: string, atMs: number): Promise<Verified> {
    const keys = await this.#keys.current();
    try {
      return await this.#verify(token, keys, atMs);
    } catch (error) {
      // A bad signature on a token without `kid` may also mean that the issuer has rotated its keys.
      const mayUseNewKey = isWrongSignature(error) && decodeProtectedHeader(token).kid === undefined;
      if (!isUnknownKey(error) && !mayUseNewKey) throw error;
      const newer = await this.#keys.newerThan(keys);
      if (newer === undefined) throw error;
      return this.#verify(token, newer, atMs);
    }
  }

  async #verify(token: string, keys: LocalJWKSet, atMs: number): Promise<Verified> {
    const verifyOptions = { ...this.#verifyOptions, currentDate: new Date(atMs) };
    try {
      const { payload, key } = await jwtVerify(token, keys, verifyOptions);
      // The cast is safe: a key set holds no secrets.
      return { payload, key: key as CryptoKey };
    } catch (error) {
      if (!(error instanceof errors.JWKSMultipleMatchingKeys)) throw error;
      for await (const key of error) {
        try {
          return { ...(await jwtVerify(token, key, verifyOptions)), key };
        } catch (keyError) {
          if (!isWrongSignature(keyError)) throw keyError;
        }
      }
      throw new errors.JWSSignatureVerificationFailed();
    }
  }
}

/** Looks up a claim by name, or by a dotted path such as `realm_access.roles`. */
function claimOf(payload: JWTPayload, name: string): unknown {
  return Object.hasOwn(payload, name) ? payload[name] : valueAt(payload, name.split('.'));
}

/** A name on the path may contain dots itself, as `kubernetes.io` does. The shortest name that fits wins. */
function valueAt(value: unknown, steps: readonly string[]): unknown {
  if (steps.length === 0) return value;
  if (typeof value !== 'object' || value === null) return undefined;
  for (let count = 1; count <= steps.length; count++) {
    const name = steps.slice(0, count).join('.');
    const found = Object.hasOwn(value, name)
      ? valueAt(Reflect.get(value, name), steps.slice(count))
      : undefined;
    if (found !== undefined) return found;
  }
  return undefined;
}

/** Parses a claim that is either an array or a space-separated string. */
function parseNameList(value: unknown): string[] {
  const names = typeof value === 'string' ? value.split(' ') : Array.isArray(value) ? value : [];
  return names.filter((name) => typeof name === 'string' && name !== '');
}

/** The cooldown plus the fetch timeout must fit within a call's timeout. */
const COOLDOWN_MS = 2_000;
const FETCH_TIMEOUT_MS = 2_500;
/** The refresh interval. It bounds how long a withdrawn key is accepted while the issuer is reachable. */
const MAX_AGE_MS = 600_000;
const RETRY_MS = 10_000;
const AGE_CHECK_MS = 1_000;
/** The maximum number of checks waiting for a refresh. Further checks fail against the cached keys. */
const MAX_WAITING = 250;
const MAX_BYTES = 1024 * 1024;

interface IssuerKeysOptions {
  /** A file or a URL. */
  readonly jwks: string;
  readonly ports: Ports;
  readonly logger: Logger;
  readonly changed: () => void;
}

class IssuerKeys {
  readonly accepted = new AcceptedKeys();
  readonly #options: IssuerKeysOptions;
  #files: KeyFiles | undefined;
  #timer: TimerHandle | undefined;
  #keys: LocalJWKSet | undefined;
  #text = '';
  #fetch: Promise<void> | undefined;
  #waiting = 0;
  #lastFetchMs = Number.NEGATIVE_INFINITY;
  /** Why the last fetch failed. */
  #failure: KvError | undefined;
  readonly #closed = new AbortController();

  /**
   * Does not fetch yet, so that a node can start while the issuer is down.
   * @throws KvError CONFIG_INVALID if the file is not a key set
   */
  static async open(options: IssuerKeysOptions): Promise<IssuerKeys> {
    const keys = new IssuerKeys(options);
    const { jwks: path } = options;
    if (!isUrl(path)) {
      const take = ([bytes]: readonly Buffer[]): void =>
        keys.#setKeys(decodeTextFile(bytes!), () => configError(`${path} is not a JSON Web Key Set`));
      keys.#files = await KeyFiles.open({ ...options, paths: [path], take });
    } else keys.#timer = options.ports.timers.every(AGE_CHECK_MS, () => keys.#refreshIfOld());
    return keys;
  }

  private constructor(options: IssuerKeysOptions) {
    this.#options = options;
  }

  close(): void {
    this.#files?.close();
    this.#timer?.cancel();
    this.#closed.abort();
  }

  /**
   * Returns the cached keys, fetching them first if there are none.
   * @throws KvError UNAVAILABLE
   */
  async current(): Promise<LocalJWKSet> {
    if (this.#keys === undefined) await this.#refresh();
    return this.#keys!;
  }

  /** Runs on a timer, because cached tokens, open connections and watches cause no verification. */
  #refreshIfOld(): void {
    const maxAgeMs = this.#failure === undefined ? MAX_AGE_MS : RETRY_MS;
    if (this.#keys === undefined || this.#nowMs - this.#lastFetchMs < maxAgeMs) return;
    // A failure is logged, and the cached keys stay in use.
    this.#refresh().catch(() => undefined);
  }

  /**
   * Refreshes the keys after `known` failed to verify a token. Returns undefined if there are no newer keys.
   * @throws KvError UNAVAILABLE
   */
  async newerThan(known: LocalJWKSet): Promise<LocalJWKSet | undefined> {
    if (this.#keys === known && this.#files === undefined && this.#waiting < MAX_WAITING)
      await this.#refresh();
    return this.#keys === known ? undefined : this.#keys;
  }

  get #nowMs(): number {
    return this.#options.ports.clock.monotonicMs();
  }

  /** The time until the next fetch may start. */
  get #cooldownLeftMs(): number {
    return this.#lastFetchMs + COOLDOWN_MS - this.#nowMs;
  }

  async #refresh(): Promise<void> {
    if (this.#fetch === undefined) {
      if (this.#failure !== undefined && this.#cooldownLeftMs > 0) throw this.#failure;
      this.#fetch = this.#fetchKeys().finally(() => {
        this.#fetch = undefined;
      });
    }
    this.#waiting++;
    try {
      await this.#fetch;
    } finally {
      this.#waiting--;
    }
  }

  async #fetchKeys(): Promise<void> {
    const { logger, jwks: url } = this.#options;
    await this.#waitForCooldown();
    this.#lastFetchMs = this.#nowMs;
    try {
      const text = await this.#load(url);
      this.#setKeys(text, () => new Error('the response is not a JSON Web Key Set'));
      if (this.#failure !== undefined)
        logger.info("fetching the token issuer's keys succeeded again", { url });
      this.#failure = undefined;
    } catch (error) {
      const why = reasonOf(error);
      if (this.#failure === undefined && !this.#closed.signal.aborted)
        logger.warn("cannot fetch the token issuer's keys", { url, why });
      this.#failure = new KvError('UNAVAILABLE', `cannot fetch the token issuer's keys: ${why}`);
      throw this.#failure;
    }
  }

  /** Waits until the cooldown ends or `close` is called. */
  async #waitForCooldown(): Promise<void> {
    const { signal } = this.#closed;
    if (this.#cooldownLeftMs <= 0 || signal.aborted) return;
    await new Promise<void>((resolve) => {
      const end = (): void => {
        timer.cancel();
        signal.removeEventListener('abort', end);
        resolve();
      };
      const timer = this.#options.ports.timers.after(this.#cooldownLeftMs, end);
      signal.addEventListener('abort', end);
    });
  }

  async #load(url: string): Promise<string> {
    const timeoutController = new AbortController();
    const timer = this.#options.ports.timers.after(FETCH_TIMEOUT_MS, () =>
      timeoutController.abort(new Error(`no response within ${FETCH_TIMEOUT_MS} ms`)),
    );
    try {
      const signal = AbortSignal.any([timeoutController.signal, this.#closed.signal]);
      const headers = { accept: 'application/json, application/jwk-set+json' };
      // Do not follow redirects: the target could be a URL that the setting's validation would reject.
      const response = await fetch(url, { signal, headers, redirect: 'error' });
      if (response.status !== 200) throw new Error(`HTTP status ${response.status}`);
      const chunks: Uint8Array[] = [];
      let sizeBytes = 0;
      for await (const chunk of response.body ?? []) {
        sizeBytes += chunk.length;
        if (sizeBytes > MAX_BYTES) throw new Error(`the response exceeds ${MAX_BYTES} bytes`);
        chunks.push(chunk);
      }
      return Buffer.concat(chunks).toString();
    } finally {
      timer.cancel();
    }
  }

  #setKeys(text: string, invalidError: () => Error): void {
    if (text === this.#text) return;
    let keys: LocalJWKSet;
    try {
      keys = createLocalJWKSet(JSON.parse(text));
    } catch {
      throw invalidError();
    }
    this.#keys = keys;
    this.#text = text;
    this.accepted.replace(keys.jwks().keys.flatMap(publicKeyOf));
    this.#options.changed();
  }
}

function publicKeyOf(key: object): KeyObject[] {
  try {
    return [createPublicKey({ key: key as webcrypto.JsonWebKey, format: 'jwk' })];
  } catch {
    // A set may hold keys of unknown types. They verify nothing.
    return [];
  }
}

/** Describes a fetch error. `fetch` puts the underlying reason in `cause`. */
function reasonOf(thrown: unknown): string {
  const error = asError(thrown);
  const { cause } = error;
  if (typeof cause !== 'object' || cause === null) return error.message;
  return 'code' in cause ? String(cause.code) : asError(cause).message;
}

/**
 * Verifies JWTs from an external issuer. A token must be signed with one of the issuer's keys, match a
 * configured audience, and name a user in a claim.
 */
import { KeyObject } from 'node:crypto';
import {
  type CryptoKey,
  decodeProtectedHeader,
  errors,
  type JWTPayload,
  type JWTVerifyOptions,
  jwtVerify,
  type LocalJWKSet,
} from 'jose';
import type { Clock } from '../../foundation/ports.ts';
import { type AuthSettings, splitCommaList } from '../../foundation/settings/config_schema.ts';
import { ROOT } from '../../kv/model/auth_types.ts';
import { IssuerKeys, type IssuerKeysOptions } from './issuer_keys.ts';
import type { CheckedToken } from './jwt_port.ts';
import {
  CLOCK_TOLERANCE_SECONDS,
  invalidTokenError,
  isUnknownKey,
  isWrongSignature,
  throwTokenError,
} from './token_errors.ts';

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
  async check(token: string): Promise<CheckedToken> {
    const { payload, key } = await this.#verifyWithRefresh(token).catch(throwTokenError);
    const { userClaim, userPrefix, rolesClaim } = this.#settings;
    const user = claimOf(payload, userClaim);
    if (typeof user !== 'string' || user === '')
      throw invalidTokenError(`it has no text in the claim ${userClaim}`);
    // Never map a token to root: many identity providers let users choose their own names.
    if (userPrefix + user === ROOT) throw invalidTokenError('only a password makes somebody the user root');
    return {
      user: userPrefix + user,
      generation: undefined,
      expiresAtMs: ((payload.exp ?? 0) + CLOCK_TOLERANCE_SECONDS) * 1_000,
      isKeyWithdrawn: this.#keys.accepted.withdrawalCheck(KeyObject.from(key)),
      issuedAtMs: (payload.iat ?? 0) * 1_000,
      roles: rolesClaim === undefined ? undefined : parseNameList(claimOf(payload, rolesClaim)),
    };
  }

  async #verifyWithRefresh(token: string): Promise<Verified> {
    const keys = await this.#keys.current();
    try {
      return await this.#verify(token, keys);
    } catch (error) {
      // A bad signature on a token without `kid` may also mean that the issuer has rotated its keys.
      const mayUseNewKey = isWrongSignature(error) && decodeProtectedHeader(token).kid === undefined;
      if (!isUnknownKey(error) && !mayUseNewKey) throw error;
      const newer = await this.#keys.newerThan(keys);
      if (newer === undefined) throw error;
      return this.#verify(token, newer);
    }
  }

  async #verify(token: string, keys: LocalJWKSet): Promise<Verified> {
    const verifyOptions = { ...this.#verifyOptions, currentDate: new Date(this.#clock.wallMs()) };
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

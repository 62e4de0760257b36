/**
 * Simple signed tokens. An authenticated client presents one instead of its password, to any node, until it
 * expires.
 *
 *     token  := base64url(claims mac)
 *     claims := version:u8(1) generation:u48be expiresAtMs:u48be user:UTF-8
 *     mac    := HMAC-SHA256(secret, claims), 32 bytes
 *
 * The service must still check that the user's generation is current.
 *
 * Invariants:
 * - A token that is expired or not signed with this secret is rejected.
 * - A token that outlasts the node's TTL is rejected, because the node would not have issued it.
 * - The MAC comparison is constant-time.
 * - A token is cached only after its signature was verified with the current secret.
 * - Only the `MAX_TOKENS` most recently used tokens are cached.
 */

import { createHmac, timingSafeEqual } from 'node:crypto';
import { LinkedMap } from '../foundation/maps/linked_map.ts';
import type { Identity } from '../service/identity.ts';

const VERSION = 1;
const NUMBER_BYTES = 6;
const HEADER_BYTES = 1 + 2 * NUMBER_BYTES;
const MAC_BYTES = 32;
/** Longer tokens are rejected without decoding. */
export const MAX_TOKEN_LENGTH = 1_024;

export function signToken(secret: Uint8Array, identity: Identity): string {
  const user = Buffer.from(identity.user);
  const claims = Buffer.alloc(HEADER_BYTES + user.length);
  claims[0] = VERSION;
  claims.writeUIntBE(identity.generation, 1, NUMBER_BYTES);
  claims.writeUIntBE(Math.floor(identity.expiresAtMs), 1 + NUMBER_BYTES, NUMBER_BYTES);
  claims.set(user, HEADER_BYTES);
  return Buffer.concat([claims, macOf(secret, claims)]).toString('base64url');
}

/** Verifies a token and returns its identity, or undefined if it is invalid or has expired at `nowMs`. */
export function readToken(secret: Uint8Array, token: string, nowMs: number): Identity | undefined {
  if (token.length > MAX_TOKEN_LENGTH) return undefined;
  const bytes = Buffer.from(token, 'base64url');
  if (bytes.length <= HEADER_BYTES + MAC_BYTES || bytes.toString('base64url') !== token) return undefined;
  const claims = bytes.subarray(0, -MAC_BYTES);
  if (!timingSafeEqual(macOf(secret, claims), bytes.subarray(-MAC_BYTES))) return undefined;
  const expiresAtMs = claims.readUIntBE(1 + NUMBER_BYTES, NUMBER_BYTES);
  if (claims[0] !== VERSION || expiresAtMs <= nowMs) return undefined;
  const generation = claims.readUIntBE(1, NUMBER_BYTES);
  return { user: claims.toString('utf8', HEADER_BYTES), generation, expiresAtMs };
}

function macOf(secret: Uint8Array, claims: Uint8Array): Buffer {
  return createHmac('sha256', secret).update(claims).digest();
}

const MAX_TOKENS = 10_000;
const FORGOTTEN_PER_TOKEN = 8;
/** A token is extended once this fraction of its TTL has elapsed, rather than on every call. */
const RENEWAL_FRACTION = 1 / 16;
/** How far the clock of the node that issued a token may be ahead. */
const MAX_CLOCK_SKEW_MS = 60_000;

/**
 * Resolves tokens to identities, with a sliding expiry. Using a token extends it on that node, so an active
 * client need not authenticate again. A node that has not seen the token uses its signed expiry time.
 */
export class SlidingTokenCache {
  readonly #ttlMs: number;
  #secret: Uint8Array = new Uint8Array(0);
  /** In approximate LRU order: a token moves to the end only when it is extended. */
  readonly #identities = new LinkedMap<string, Identity>(MAX_TOKENS);

  constructor(ttlMs: number) {
    this.#ttlMs = ttlMs;
  }

  get size(): number {
    return this.#identities.size;
  }

  /** Returns the token's identity, or undefined if the token is invalid or expired. */
  identify(secret: Uint8Array, token: string, nowMs: number): Identity | undefined {
    if (secret !== this.#secret) {
      this.#identities.clear();
      this.#secret = secret;
    }
    const cached = this.#identities.get(token);
    if (cached !== undefined && cached.expiresAtMs <= nowMs) this.#identities.delete(token);
    else if (cached !== undefined && cached.expiresAtMs - nowMs > (1 - RENEWAL_FRACTION) * this.#ttlMs)
      return cached;
    const identity = cached ?? readToken(secret, token, nowMs);
    if (identity === undefined || identity.expiresAtMs <= nowMs) return undefined;
    if (cached === undefined && this.#outlastsTtl(identity, nowMs)) return undefined;
    if (cached === undefined) this.#forgetExpired(nowMs);
    const extended = { ...identity, expiresAtMs: Math.max(identity.expiresAtMs, nowMs + this.#ttlMs) };
    this.#identities.setNewest(token, extended);
    return extended;
  }

  /** Like `identify`, but accepts an expired token, and does not extend it. The identity never expires. */
  identifyAnyAge(secret: Uint8Array, token: string, nowMs: number): Identity | undefined {
    const identity = readToken(secret, token, 0);
    if (identity === undefined || this.#outlastsTtl(identity, nowMs)) return undefined;
    return { ...identity, expiresAtMs: 0 };
  }

  /** Drops more tokens than a call adds, so the cache shrinks without a long step. */
  #forgetExpired(nowMs: number): void {
    for (let left = FORGOTTEN_PER_TOKEN; left > 0; left--) {
      const { oldest } = this.#identities;
      if (oldest === undefined || oldest.value.expiresAtMs > nowMs) return;
      this.#identities.delete(oldest.key);
    }
  }

  #outlastsTtl({ expiresAtMs }: Identity, nowMs: number): boolean {
    return expiresAtMs > nowMs + this.#ttlMs + MAX_CLOCK_SKEW_MS;
  }
}

/**
 * Resolves simple tokens to identities, with a sliding expiry. Using a token extends it on that node, so an
 * active client need not authenticate again. A node that has not seen the token uses its signed expiry time.
 *
 * Invariants:
 * - A token is cached only after its signature was verified with the current secret.
 * - Only the `MAX_TOKENS` most recently used tokens are cached.
 */
import type { Identity } from '../service/identity.ts';
import { readToken } from './tokens.ts';

const MAX_TOKENS = 10_000;
/** A token is extended once this fraction of its TTL has elapsed, rather than on every call. */
const RENEWAL_FRACTION = 1 / 16;

export class SlidingTokenCache {
  readonly #ttlMs: number;
  #secret: Uint8Array = new Uint8Array(0);
  /** In approximate LRU order: a token moves to the end only when it is extended. */
  readonly #identities = new Map<string, Identity>();

  constructor(ttlMs: number) {
    this.#ttlMs = ttlMs;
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
    const extended = { ...identity, expiresAtMs: Math.max(identity.expiresAtMs, nowMs + this.#ttlMs) };
    this.#identities.delete(token);
    this.#identities.set(token, extended);
    if (this.#identities.size > MAX_TOKENS) {
      const [oldest] = this.#identities.keys();
      this.#identities.delete(oldest!);
    }
    return extended;
  }
}

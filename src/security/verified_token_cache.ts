/**
 * Caches token verification results until the tokens expire. A verification costs ten times as much as a
 * read.
 *
 * Invariants:
 * - Concurrent requests with the same new token share one verification.
 * - Rejected tokens are not cached.
 * - The cache is bounded by token count and total length. The oldest entries are evicted first.
 */

import { KvError } from '../foundation/errors.ts';
import { LinkedMap } from '../foundation/maps/linked_map.ts';
import type { MaybePromise } from '../foundation/record.ts';

const MAX_TOKENS = 10_000;
const MAX_CHARACTERS = 32 * 1024 * 1024;
const MAX_RUNNING = 1_000;
/** Longer tokens are rejected without verification. */
const MAX_TOKEN_LENGTH = 16 * 1024;

export class VerifiedTokenCache<Found extends { readonly expiresAtMs: number }> {
  readonly #check: (token: string) => Promise<Found>;
  readonly #cache = new LinkedMap<string, Found>();
  readonly #running = new Map<string, Promise<Found>>();
  #totalLength = 0;
  #version = 0;

  constructor(check: (token: string) => Promise<Found>) {
    this.#check = check;
  }

  /**
   * Returns the cached result, or verifies the token. A change of `version` invalidates the whole cache.
   * @throws the verification error, or KvError OVERLOADED
   */
  getOrVerify(token: string, version: number, nowMs: number): MaybePromise<Found> {
    if (version !== this.#version) this.#reset(version);
    const result = this.#cache.get(token);
    if (result !== undefined && result.expiresAtMs > nowMs) return result;
    if (result !== undefined) this.#drop(token);
    const running = this.#running.get(token);
    if (running !== undefined) return running;
    if (token.length > MAX_TOKEN_LENGTH)
      throw new KvError('UNAUTHENTICATED', `invalid token: longer than ${MAX_TOKEN_LENGTH} characters`);
    if (this.#running.size >= MAX_RUNNING)
      throw new KvError(
        'OVERLOADED',
        `too many concurrent token verifications (limit ${MAX_RUNNING}); retry later`,
      );
    return this.#verify(token, version);
  }

  #verify(token: string, version: number): Promise<Found> {
    const check = this.#check(token).then(
      (result) => {
        if (this.#running.get(token) === check) this.#running.delete(token);
        if (version === this.#version) this.#insert(token, result);
        return result;
      },
      (error: unknown) => {
        if (this.#running.get(token) === check) this.#running.delete(token);
        throw error;
      },
    );
    this.#running.set(token, check);
    return check;
  }

  #insert(token: string, result: Found): void {
    this.#cache.set(token, result);
    this.#totalLength += token.length;
    while (this.#cache.size > MAX_TOKENS || (this.#cache.size > 0 && this.#totalLength > MAX_CHARACTERS))
      this.#drop(this.#cache.oldest!.key);
  }

  #drop(token: string): void {
    this.#cache.delete(token);
    this.#totalLength -= token.length;
  }

  #reset(version: number): void {
    this.#version = version;
    this.#cache.clear();
    this.#running.clear();
    this.#totalLength = 0;
  }
}

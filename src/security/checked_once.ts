/**
 * Caches token verification results until the tokens expire. A verification costs ten times as much as a
 * read.
 *
 * Invariants:
 * - Concurrent requests with the same new token share one verification.
 * - Rejected tokens are not cached.
 * - The cache is bounded by token count and total length. The oldest entries are evicted first.
 */
import { KvError } from '../errors.ts';
import type { MaybePromise } from '../record.ts';

const MAX_TOKENS = 10_000;
const MAX_CHARACTERS = 32 * 1024 * 1024;
const MAX_RUNNING = 1_000;
/** Longer tokens are rejected without verification. */
const MAX_TOKEN_LENGTH = 16 * 1024;

export class CheckedOnce<Found extends { readonly expiresAtMs: number }> {
  readonly #check: (token: string) => Promise<Found>;
  readonly #found = new Map<string, Found>();
  readonly #running = new Map<string, Promise<Found>>();
  #characters = 0;
  #version = 0;

  constructor(check: (token: string) => Promise<Found>) {
    this.#check = check;
  }

  /**
   * Returns the cached result, or verifies the token. A change of `version` invalidates the whole cache.
   * @throws the verification error, or KvError OVERLOADED
   */
  find(token: string, version: number, nowMs: number): MaybePromise<Found> {
    if (version !== this.#version) this.#forget(version);
    const found = this.#found.get(token);
    if (found !== undefined && found.expiresAtMs > nowMs) return found;
    if (found !== undefined) this.#drop(token);
    const running = this.#running.get(token);
    if (running !== undefined) return running;
    if (token.length > MAX_TOKEN_LENGTH)
      throw new KvError('UNAUTHENTICATED', 'the token is not valid here: it is too long');
    if (this.#running.size >= MAX_RUNNING)
      throw new KvError('OVERLOADED', `${MAX_RUNNING} tokens are being checked`);
    return this.#run(token, version);
  }

  #run(token: string, version: number): Promise<Found> {
    const check = this.#check(token).then(
      (found) => {
        if (this.#running.get(token) === check) this.#running.delete(token);
        if (version === this.#version) this.#keep(token, found);
        return found;
      },
      (error: unknown) => {
        if (this.#running.get(token) === check) this.#running.delete(token);
        throw error;
      },
    );
    this.#running.set(token, check);
    return check;
  }

  #keep(token: string, found: Found): void {
    this.#found.set(token, found);
    this.#characters += token.length;
    for (const oldest of this.#found.keys()) {
      if (this.#found.size <= MAX_TOKENS && this.#characters <= MAX_CHARACTERS) return;
      this.#drop(oldest);
    }
  }

  #drop(token: string): void {
    this.#found.delete(token);
    this.#characters -= token.length;
  }

  #forget(version: number): void {
    this.#version = version;
    this.#found.clear();
    this.#running.clear();
    this.#characters = 0;
  }
}

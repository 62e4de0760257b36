/**
 * Password hashing with scrypt (RFC 7914). Each hash stores its cost parameters, so that they can be raised
 * later.
 *
 *     hash := version:u8(1) logN:u8 r:u8 p:u8 salt:16 bytes key:32 bytes
 *
 * A user imported from etcd keeps etcd's bcrypt hash, as text, until the password changes.
 *
 * Invariants:
 * - Rejecting an unknown user takes as long as rejecting a wrong password, unless its hash is bcrypt.
 * - Across all callers, at most `MAX_RUNNING` hashes run and `MAX_WAITING` wait. Hashing uses much memory and
 *   shares the thread pool with disk I/O.
 * - Parameters read from a hash are range-checked before use.
 * - No message contains a password.
 */

import { scrypt, scryptSync, timingSafeEqual } from 'node:crypto';
import { KvError } from '../foundation/errors.ts';
import { lazy } from '../foundation/lazy.ts';
import { isBcryptHash, matchesBcrypt } from './bcrypt.ts';

const VERSION = 1;
const HEADER_BYTES = 4;
export const SALT_BYTES = 16;
const KEY_BYTES = 32;
const HASH_BYTES = HEADER_BYTES + SALT_BYTES + KEY_BYTES;
/** The default cost: 32 MiB of memory and about 80 ms per hash. */
const LOG_N = 15;
const R = 8;
const P = 1;
/** Limits on the cost parameters of a stored hash, so that a crafted hash cannot block a node. */
const MAX_LOG_N = 17;
const MAX_R = 16;
const MAX_P = 4;
const MAX_MEMORY_BYTES = 512 * 1024 * 1024;
const MAX_RUNNING = 2;
const MAX_WAITING = 128;
export const MAX_PASSWORD_BYTES = 1_024;

interface Cost {
  readonly logN: number;
  readonly r: number;
  readonly p: number;
}

export interface Passwords {
  /**
   * @param salt `SALT_BYTES` random bytes.
   * @param beforeHash As for `verify`.
   * @throws KvError INVALID_ARGUMENT if the password is not allowed; OVERLOADED
   */
  hash(password: string, salt: Uint8Array, beforeHash?: () => void): Promise<Uint8Array>;
  /**
   * Pass an undefined `hash` for an unknown user. The check then takes the usual time and returns false.
   * @param beforeHash Runs when the wait in the queue is over. It may throw to skip the hash.
   * @throws KvError OVERLOADED
   */
  verify(password: string, hash: Uint8Array | undefined, beforeHash?: () => void): Promise<boolean>;
}

interface ScryptOptions {
  readonly logN?: number;
  /** Hash synchronously on this thread. Simulations use this to stay deterministic. */
  readonly onThisThread?: boolean;
}

/** Made once, so that a flood of logins is cheap to refuse. */
const tooManyChecks = lazy(
  () => new KvError('OVERLOADED', `too many pending password checks (limit ${MAX_WAITING}); retry later`),
);

export class ScryptPasswords implements Passwords {
  readonly #cost: Cost;
  readonly #onThisThread: boolean;
  /** The hash checked for unknown users, so that timing does not reveal whether a user exists. */
  readonly #dummyHash: Uint8Array;
  #running = 0;
  readonly #waiting: (() => void)[] = [];

  constructor({ logN = LOG_N, onThisThread = false }: ScryptOptions = {}) {
    this.#cost = { logN, r: R, p: P };
    this.#onThisThread = onThisThread;
    this.#dummyHash = encodeHash(this.#cost, new Uint8Array(SALT_BYTES), new Uint8Array(KEY_BYTES));
  }

  async hash(password: string, salt: Uint8Array, beforeHash?: () => void): Promise<Uint8Array> {
    if (isInvalidPassword(password)) {
      const allowed = `at most ${MAX_PASSWORD_BYTES} bytes and must not end with a NUL byte`;
      throw new KvError('INVALID_ARGUMENT', `a password must be ${allowed}`);
    }
    if (salt.length !== SALT_BYTES)
      throw new RangeError(`invalid salt length: ${salt.length} bytes, expected ${SALT_BYTES}`);
    return encodeHash(this.#cost, salt, await this.#derive(password, salt, this.#cost, beforeHash));
  }

  async verify(password: string, hash: Uint8Array | undefined, beforeHash?: () => void): Promise<boolean> {
    if (hash !== undefined && isBcryptHash(hash) && !isInvalidPassword(password))
      return this.#queued(beforeHash, () => matchesBcrypt(password, hash));
    const known = hash === undefined ? undefined : parseHash(hash);
    const targetHash =
      known === undefined || isInvalidPassword(password) ? this.#dummyHash : (hash as Uint8Array);
    const { cost, salt, key } = parseHash(targetHash) as ParsedHash;
    const derived = await this.#derive(isInvalidPassword(password) ? '' : password, salt, cost, beforeHash);
    return timingSafeEqual(derived, key) && targetHash !== this.#dummyHash;
  }

  async #derive(
    password: string,
    salt: Uint8Array,
    cost: Cost,
    beforeHash?: () => void,
  ): Promise<Uint8Array> {
    const options = { N: 2 ** cost.logN, r: cost.r, p: cost.p, maxmem: MAX_MEMORY_BYTES };
    if (this.#onThisThread) return scryptSync(password, salt, KEY_BYTES, options);
    return this.#queued(
      beforeHash,
      () =>
        new Promise((resolve, reject) => {
          scrypt(password, salt, KEY_BYTES, options, (error, key) => (error ? reject(error) : resolve(key)));
        }),
    );
  }

  async #queued<T>(beforeHash: (() => void) | undefined, hash: () => Promise<T>): Promise<T> {
    await this.#acquireSlot();
    try {
      beforeHash?.();
      return await hash();
    } finally {
      this.#running--;
      this.#waiting.shift()?.();
    }
  }

  async #acquireSlot(): Promise<void> {
    if (this.#running >= MAX_RUNNING) {
      if (this.#waiting.length >= MAX_WAITING) throw tooManyChecks();
      await new Promise<void>((resolve) => this.#waiting.push(resolve));
    }
    this.#running++;
  }
}

interface ParsedHash {
  readonly cost: Cost;
  readonly salt: Uint8Array;
  readonly key: Uint8Array;
}

/** Returns undefined if the hash is malformed or its parameters are out of range. */
function parseHash(hash: Uint8Array): ParsedHash | undefined {
  const [version, logN = 0, r = 0, p = 0] = hash;
  if (hash.length !== HASH_BYTES || version !== VERSION) return undefined;
  if (logN < 1 || logN > MAX_LOG_N || r < 1 || r > MAX_R || p < 1 || p > MAX_P) return undefined;
  const salt = hash.subarray(HEADER_BYTES, HEADER_BYTES + SALT_BYTES);
  return { cost: { logN, r, p }, salt, key: hash.subarray(HEADER_BYTES + SALT_BYTES) };
}

function encodeHash({ logN, r, p }: Cost, salt: Uint8Array, key: Uint8Array): Uint8Array {
  const hash = new Uint8Array(HASH_BYTES);
  hash.set([VERSION, logN, r, p]);
  hash.set(salt, HEADER_BYTES);
  hash.set(key, HEADER_BYTES + SALT_BYTES);
  return hash;
}

/**
 * A password may not end in NUL: scrypt pads short passwords with zeros, so it would match the same password
 * without the NUL.
 */
function isInvalidPassword(password: string): boolean {
  return password.endsWith('\0') || Buffer.byteLength(password) > MAX_PASSWORD_BYTES;
}

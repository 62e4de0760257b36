/**
 * The public keys of an external token issuer: a JSON Web Key Set, from a watched file or from a URL. The
 * URL is fetched on demand, and periodically once that has succeeded.
 *
 * Invariants:
 * - Fetches start at least `COOLDOWN_MS` apart, whatever tokens arrive.
 * - All callers that need newer keys share one fetch.
 * - Cached keys stay in use until a fetch succeeds, so an issuer outage does not affect tokens with known
 *   keys.
 * - After a failed fetch, callers receive the same error until the cooldown ends.
 */
import { createPublicKey, type JsonWebKey, type KeyObject } from 'node:crypto';
import { createLocalJWKSet, type LocalJWKSet } from 'jose';
import { asError, KvError } from '../../foundation/errors.ts';
import type { Logger } from '../../foundation/observability/logger.ts';
import type { Ports, TimerHandle } from '../../foundation/ports.ts';
import { isUrl } from '../../foundation/settings/config_schema.ts';
import { decodeTextFile } from '../../foundation/text_file.ts';
import { AcceptedKeys } from './accepted_keys.ts';
import { configError, KeyFiles } from './key_files.ts';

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

export interface IssuerKeysOptions {
  /** A file or a URL. */
  readonly jwks: string;
  readonly ports: Ports;
  readonly logger: Logger;
  readonly changed: () => void;
}

export class IssuerKeys {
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
        keys.#setKeys(decodeTextFile(bytes!), () => configError(`${path} is no JSON Web Key Set`));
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
      this.#setKeys(text, () => new Error('the answer is no JSON Web Key Set'));
      if (this.#failure !== undefined)
        logger.info('the keys of the token issuer were fetched again', { url });
      this.#failure = undefined;
    } catch (error) {
      const why = reasonOf(error);
      if (this.#failure === undefined && !this.#closed.signal.aborted)
        logger.warn('the keys of the token issuer cannot be fetched', { url, why });
      this.#failure = new KvError('UNAVAILABLE', `the keys of the token issuer cannot be fetched: ${why}`);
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
      timeoutController.abort(new Error(`no answer within ${FETCH_TIMEOUT_MS} ms`)),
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
        if (sizeBytes > MAX_BYTES) throw new Error(`the answer is longer than ${MAX_BYTES} bytes`);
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
    return [createPublicKey({ key: key as JsonWebKey, format: 'jwk' })];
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

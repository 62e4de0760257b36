/**
 * The public keys of an outside issuer: a JSON Web Key Set in a file, which is watched, or behind a URL, which is fetched at need.
 *
 * Invariants: two fetches begin at least COOLDOWN_MS apart, whatever tokens come; all who need newer keys wait for the same fetch; keys stay in use until others were fetched, so that an issuer that
 * cannot be reached stops nobody whose key is known; after a fetch that failed everybody hears so until the next may begin.
 */
import { createLocalJWKSet, type LocalJWKSet } from 'jose';
import { asError, KvError } from '../../errors.ts';
import { savedText } from '../../foundation/text_file.ts';
import type { Logger } from '../../observability/logger.ts';
import type { Ports } from '../../ports.ts';
import { isUrl } from '../../settings/auth_settings.ts';
import { invalid, KeyFiles } from './key_files.ts';

/** With the time-out no longer than a call takes. */
const COOLDOWN_MS = 2_000;
const FETCH_TIMEOUT_MS = 2_500;
/** Keys that the issuer has withdrawn count for so long at most, while it can be reached and tokens are checked. */
const MAX_AGE_MS = 600_000;
/** Checks that wait for newer keys; more are refused with the keys that are there. */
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
  readonly #options: IssuerKeysOptions;
  #files: KeyFiles | undefined;
  #keys: LocalJWKSet | undefined;
  #text = '';
  #fetch: Promise<void> | undefined;
  #waiting = 0;
  #lastFetchMs = Number.NEGATIVE_INFINITY;
  /** Why the last fetch failed. */
  #failure: KvError | undefined;
  readonly #closed = new AbortController();

  /** Fetches nothing yet: a node starts without its issuer. @throws KvError CONFIG_INVALID for a file that holds no keys */
  static async open(options: IssuerKeysOptions): Promise<IssuerKeys> {
    const keys = new IssuerKeys(options);
    const { jwks: path } = options;
    if (!isUrl(path)) {
      const take = ([bytes]: readonly Buffer[]): void =>
        keys.#take(savedText(bytes!), () => invalid(`${path} is no JSON Web Key Set`));
      keys.#files = await KeyFiles.open({ ...options, paths: [path], take });
    }
    return keys;
  }

  private constructor(options: IssuerKeysOptions) {
    this.#options = options;
  }

  close(): void {
    this.#files?.close();
    this.#closed.abort();
  }

  /** The keys that are there. @throws KvError UNAVAILABLE */
  async current(): Promise<LocalJWKSet> {
    if (this.#keys === undefined) await this.#fetched();
    else if (this.#files === undefined && this.#nowMs - this.#lastFetchMs > MAX_AGE_MS)
      // Nobody waits for it: the keys that are there will do, and the log says that it failed.
      this.#fetched().catch(() => undefined);
    return this.#keys!;
  }

  /** Keys that are newer than `known`, which did not do; undefined: there are none. @throws KvError UNAVAILABLE */
  async newerThan(known: LocalJWKSet): Promise<LocalJWKSet | undefined> {
    if (this.#keys === known && this.#files === undefined && this.#waiting < MAX_WAITING)
      await this.#fetched();
    return this.#keys === known ? undefined : this.#keys;
  }

  get #nowMs(): number {
    return this.#options.ports.clock.monotonicMs();
  }

  /** Until the next fetch may begin. */
  get #pauseMs(): number {
    return this.#lastFetchMs + COOLDOWN_MS - this.#nowMs;
  }

  async #fetched(): Promise<void> {
    if (this.#fetch === undefined) {
      if (this.#failure !== undefined && this.#pauseMs > 0) throw this.#failure;
      this.#fetch = this.#run().finally(() => {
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

  async #run(): Promise<void> {
    const { logger, jwks: url } = this.#options;
    await this.#pause();
    this.#lastFetchMs = this.#nowMs;
    try {
      const text = await this.#load(url);
      this.#take(text, () => new Error('the answer is no JSON Web Key Set'));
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

  /** Until the next fetch may begin, or all is over. */
  async #pause(): Promise<void> {
    const { signal } = this.#closed;
    if (this.#pauseMs <= 0 || signal.aborted) return;
    await new Promise<void>((resolve) => {
      const timer = this.#options.ports.timers.after(this.#pauseMs, resolve);
      signal.addEventListener('abort', () => {
        timer.cancel();
        resolve();
      });
    });
  }

  async #load(url: string): Promise<string> {
    const late = new AbortController();
    const timer = this.#options.ports.timers.after(FETCH_TIMEOUT_MS, () =>
      late.abort(new Error(`no answer within ${FETCH_TIMEOUT_MS} ms`)),
    );
    try {
      const signal = AbortSignal.any([late.signal, this.#closed.signal]);
      const headers = { accept: 'application/json, application/jwk-set+json' };
      // Another address could be one that the setting would refuse.
      const answer = await fetch(url, { signal, headers, redirect: 'error' });
      if (answer.status !== 200) throw new Error(`HTTP status ${answer.status}`);
      const chunks: Uint8Array[] = [];
      let sizeBytes = 0;
      for await (const chunk of answer.body ?? []) {
        sizeBytes += chunk.length;
        if (sizeBytes > MAX_BYTES) throw new Error(`the answer is longer than ${MAX_BYTES} bytes`);
        chunks.push(chunk);
      }
      return Buffer.concat(chunks).toString();
    } finally {
      timer.cancel();
    }
  }

  #take(text: string, wrong: () => Error): void {
    if (text === this.#text) return;
    let keys: LocalJWKSet;
    try {
      keys = createLocalJWKSet(JSON.parse(text));
    } catch {
      throw wrong();
    }
    this.#keys = keys;
    this.#text = text;
    this.#options.changed();
  }
}

/** fetch hides the reason one level down. */
function reasonOf(thrown: unknown): string {
  const error = asError(thrown);
  const { cause } = error;
  if (typeof cause !== 'object' || cause === null) return error.message;
  return 'code' in cause ? String(cause.code) : asError(cause).message;
}

/**
 * `kvorum/express-rate-limit`: a store for express-rate-limit, with a fixed window for each client.
 *
 * Invariants:
 * - A counter is at ['express-rate-limit', name, client], and expires with the window of its first hit.
 * - Each change is one write, so parallel requests never see the same count.
 */
import { stringCodec } from '../../client/codecs.ts';
import { internalsOf } from '../../client/internals.ts';
import { keyText } from '../../client/requests/key_range.ts';
import type { KeyEntry, Tuple } from '../../client/types/store_types.ts';
import { invalidArgument } from '../../foundation/errors.ts';
import { AdapterView, type StoreOrPromise } from './adapter_view.ts';
import { deleteKeys } from './delete_keys.ts';

export type { StoreOrPromise } from './adapter_view.ts';

/** A client's hits in its current window, and the end of that window. */
export interface ClientHits {
  totalHits: number;
  resetTime: Date | undefined;
}

let promised = 0;

/**
 * Counts the hits of one limiter. Limiters with the same name share their counts, in all processes. It
 * supports express-rate-limit 8.
 */
export class KvorumRateLimitStore {
  readonly localKeys = false;
  /** Lets express-rate-limit tell two limiters from one that counts a request twice. */
  readonly prefix: string;
  readonly #view: AdapterView<string>;
  #windowMs = 0;

  /** @throws KvError INVALID_ARGUMENT */
  constructor(store: StoreOrPromise, name: string) {
    if (typeof name !== 'string' || name === '')
      throw invalidArgument("KvorumRateLimitStore takes a store and the limiter's name, such as 'login'");
    this.#view = new AdapterView(store, ['express-rate-limit', name], stringCodec);
    const { opened } = this.#view;
    this.prefix = opened
      ? keyText(internalsOf(opened).limits.below!.start)
      : `${name} of promised store ${++promised}`;
  }

  init({ windowMs }: { readonly windowMs: number }): void {
    this.#windowMs = windowMs;
  }

  async get(client: string): Promise<ClientHits | undefined> {
    const entry = await this.#view.use((view) => view.getEntry([client]));
    return entry && hitsOf(entry);
  }

  async increment(client: string): Promise<ClientHits> {
    // Checked here, because express-rate-limit only logs an error of `init`. A TTL of 0 would block for ever.
    if (!(this.#windowMs > 0))
      throw invalidArgument(
        `windowMs is ${this.#windowMs}, allowed: milliseconds above 0, given to rateLimit`,
      );
    const key = [client];
    const { results } = await this.#view.use((view) =>
      view.txn({
        then: [
          { type: 'increment', key, ttlMs: Math.ceil(this.#windowMs), keepTtl: true },
          { type: 'get', key },
        ],
      }),
    );
    const hits = hitsOf(results.find((result) => result.type === 'get')!.entry!);
    // See `decrement`, which can leave -1 for a millisecond.
    return { ...hits, totalHits: Math.max(1, hits.totalHits) };
  }

  async decrement(client: string): Promise<void> {
    const key = [client];
    // A missing key fails the comparison. One that has just expired may pass it and then starts anew, so it
    // needs a TTL: later hits would keep its lack of one, and block the client for ever.
    await this.#view.use((view) =>
      view.txn({
        compare: [{ key, op: '!=', value: '0' }],
        then: [{ type: 'increment', key, by: -1, ttlMs: 1, keepTtl: true }],
      }),
    );
  }

  async resetKey(client: string): Promise<void> {
    await this.#view.use((view) => view.delete([client]));
  }

  resetAll(): Promise<void> {
    return this.#view.use(deleteKeys);
  }
}

function hitsOf({ value, expiresAtMs }: KeyEntry<string, Tuple>): ClientHits {
  return {
    totalHits: Number(value),
    resetTime: expiresAtMs === undefined ? undefined : new Date(expiresAtMs),
  };
}

/**
 * `kvorum/session`: a session store for express-session and @fastify/session.
 *
 * Invariants:
 * - A session is the JSON at ['session', id], and always has a TTL.
 * - `touch` writes no data and never shortens the TTL, so a slow request cannot undo a newer one.
 */
import expressSession from 'express-session';
import { jsonCodec } from '../client/codecs.ts';
import { type AnyStore, internalsOf } from '../client/internals.ts';
import { KnownOptions } from '../client/requests/known_options.ts';
import { wholeFrom } from '../client/requests/option_names.ts';
import type { Store, Tuple } from '../client/types/store_types.ts';
import { asError } from '../foundation/errors.ts';
import type { Clock } from '../foundation/ports.ts';
import { adapterView } from './adapter_view.ts';
import { deleteKeys } from './delete_keys.ts';

export interface SessionStoreOptions {
  /** The lifetime of a session whose cookie has no expiry. Defaults to one day. */
  readonly ttlMs?: number | undefined;
}
/** What the store needs to know of a session of either framework. */
export interface StoredSession {
  readonly cookie?: {
    expires?: Date | string | null | undefined;
    readonly originalMaxAge?: number | null | undefined;
  };
}
type Callback<T = void> = (error: Error | null, result?: T) => void;

const OPTIONS = new KnownOptions<SessionStoreOptions>('KvorumSessionStore', { ttlMs: wholeFrom(1) });
const DAY_MS = 86_400_000;

/** Keeps sessions below `['session']`. */
export class KvorumSessionStore extends expressSession.Store {
  readonly #view: Store<StoredSession, StoredSession, Tuple>;
  readonly #clock: Clock;
  readonly #ttlMs: number;

  /** @throws KvError INVALID_ARGUMENT */
  constructor(store: AnyStore, options: SessionStoreOptions = {}) {
    super();
    const { core, limits } = internalsOf(store);
    this.#ttlMs = OPTIONS.check(options, limits.strict).ttlMs ?? DAY_MS;
    this.#clock = core.ports.clock;
    this.#view = adapterView(store, ['session'], jsonCodec());
  }

  /** Each framework has its own type of session, which `never` satisfies. */
  get(id: string, callback: Callback<never>): void {
    answer(callback as Callback<StoredSession | null>, async () => {
      const entry = await this.#view.getEntry([id]);
      const cookie = entry?.value.cookie;
      // A touch leaves the stored cookie behind. Saved again with that expiry, the session would end early.
      if (cookie?.originalMaxAge && entry?.expiresAtMs !== undefined)
        cookie.expires = new Date(entry.expiresAtMs).toISOString();
      return entry?.value ?? null;
    });
  }

  set(id: string, session: StoredSession, callback?: Callback): void {
    answer(callback, async () => {
      const ttlMs = this.#ttlMsOf(session);
      await (ttlMs <= 0 ? this.#view.delete([id]) : this.#view.put([id], session, { ttlMs }));
    });
  }

  /** For Fastify: replaces a session unless it was destroyed or regenerated, which fails with ENOENT. */
  compareAndSet(id: string, generation: string, session: StoredSession, callback?: Callback): void {
    answer(callback, () =>
      this.#view.transaction(async (tx) => {
        const stored = await tx.get([id]);
        if (
          stored === undefined ||
          (Object(stored).__fastifySessionMetadata?.generation ?? id) !== generation
        )
          throw Object.assign(new Error('the session was destroyed or regenerated'), { code: 'ENOENT' });
        const ttlMs = this.#ttlMsOf(session);
        if (ttlMs <= 0) tx.delete([id]);
        else tx.put([id], session, { ttlMs });
      }),
    );
  }

  override touch(id: string, session: StoredSession, callback?: Callback): void {
    answer(callback, async () => {
      const key = [id];
      const entry = await this.#view.getEntry(key);
      const ttlMs = this.#ttlMsOf(session);
      if (entry === undefined || ttlMs <= 0 || this.#clock.wallMs() + ttlMs <= (entry.expiresAtMs ?? 0))
        return;
      // If the comparison fails, a newer request has set the expiry or ended the session.
      await this.#view.txn({
        compare: [{ key, modRevision: entry.modRevision }],
        then: [{ type: 'touch', key, ttlMs }],
      });
    });
  }

  destroy(id: string, callback?: Callback): void {
    answer(callback, async () => {
      await this.#view.delete([id]);
    });
  }

  override length(callback: Callback<number>): void {
    answer(callback, () => this.#view.count());
  }

  override clear(callback?: Callback): void {
    answer(callback, () => deleteKeys(this.#view));
  }

  #ttlMsOf({ cookie }: StoredSession): number {
    return cookie?.expires
      ? Math.ceil(new Date(cookie.expires).getTime() - this.#clock.wallMs())
      : this.#ttlMs;
  }
}

/** Calls back once, even if the callback throws. Without a callback, an error becomes a process warning. */
function answer<T>(callback: Callback<T> | undefined, work: () => Promise<T>): void {
  const report: Callback<T> = callback ?? ((error) => error && process.emitWarning(error));
  work().then(
    (result) => report(null, result),
    (error: unknown) => report(asError(error)),
  );
}

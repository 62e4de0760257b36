/**
 * Notices on the leader that a store has caches, and only then loads the code that evicts (cache_evictor.ts).
 * A cache shows by its alarm, and from then on by its quota.
 */
import type { QuotaState } from '../../kv/quotas.ts';
import { BOUND_ALARM, cacheBefore, ENTRIES } from '../../wire/cache/cache_keys.ts';
import type { CacheEvictor, EvictorHost } from './cache_evictor.ts';

const cacheOf = (key: Uint8Array, ending: string): string | undefined =>
  key.at(-1) === 0 ? cacheBefore(Buffer.prototype.latin1Slice.call(key, 0, key.length), ending) : undefined;

export class CacheDuty {
  readonly #host: EvictorHost;
  readonly #Evictor: typeof CacheEvictor | undefined;
  /** The prefixes of the caches whose alarms are due. */
  readonly #alarmed = new Set<string>();
  #evictor: CacheEvictor | undefined;
  #running: Promise<void> | undefined;
  #quotas: readonly QuotaState[] = [];
  #counted = new Map<string, QuotaState>();

  /** @param Evictor Given by the simulator, whose time cannot wait for an import. */
  constructor(host: EvictorHost, Evictor: typeof CacheEvictor | undefined) {
    this.#host = host;
    this.#Evictor = Evictor;
  }

  /** The entries that this node has evicted since its start. */
  get evictions(): number {
    return this.#evictor?.evictions ?? 0;
  }

  /** Whether a due key is a cache's alarm, which the evictor deletes once the cache has its quota. */
  readonly takesOver = (key: Uint8Array): boolean => {
    const cache = cacheOf(key, BOUND_ALARM);
    if (cache === undefined) return false;
    // Until it has its quota, a cache has no ceiling, so this does not wait for the next look.
    if (!this.#alarmed.has(cache)) void Promise.resolve(this.#running).then(() => this.run());
    this.#alarmed.add(cache);
    return true;
  };

  /** Returns the quotas on the entries of caches, by the cache's prefix. */
  readonly #caches = (): ReadonlyMap<string, QuotaState> => {
    const { list } = this.#host.stateMachine.quotas;
    if (list === this.#quotas) return this.#counted;
    [this.#quotas, this.#counted] = [list, new Map()];
    for (const quota of list) {
      const cache = cacheOf(quota.prefix, ENTRIES);
      if (cache !== undefined) this.#counted.set(cache, quota);
    }
    return this.#counted;
  };

  /** Called several times a second on the leader. Never rejects. */
  run(): Promise<void> | undefined {
    if (this.#alarmed.size + this.#caches().size === 0) return undefined;
    this.#running ??= this.#evict()
      .catch((error: unknown) => this.#host.logger.warn('failed to load the eviction of caches', { error }))
      .finally(() => (this.#running = undefined));
    return this.#running;
  }

  async #evict(): Promise<void> {
    this.#evictor ??= new (this.#Evictor ?? (await import('./cache_evictor.ts')).CacheEvictor)(
      this.#host,
      this.#alarmed,
      this.#caches,
    );
    await this.#evictor.run();
  }
}

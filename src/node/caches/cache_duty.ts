/**
 * Notices on the leader that a store has caches, and only then loads the code that evicts (cache_evictor.ts).
 * A cache shows by its alarm, and from then on by its quota.
 */
import type { QuotaState } from '../../kv/quotas.ts';
import { BOUND_ALARM, ENTRIES } from '../../layer_rules/cache_keys.ts';
import { cacheOf } from '../calls/cache_admission.ts';
import type { CacheEvictor, EvictorHost } from './cache_evictor.ts';

/** @param Given Passed by the simulator, whose time cannot wait for an import. */
export function cacheDuty(host: EvictorHost, Given: typeof CacheEvictor | undefined) {
  const alarmed = new Set<string>();
  let evictor: CacheEvictor | undefined;
  let running: Promise<void> | undefined;
  const caches = (): Map<string, QuotaState | undefined> => {
    const found = new Map<string, QuotaState | undefined>([...alarmed].map((cache) => [cache, undefined]));
    for (const quota of host.stateMachine.quotas.list) {
      const cache = cacheOf(quota.prefix, ENTRIES);
      if (cache !== undefined) found.set(cache, quota);
    }
    return found;
  };
  const evict = async (): Promise<void> => {
    evictor ??= new (Given ?? (await import('./cache_evictor.ts')).CacheEvictor)(host, alarmed);
    await evictor.run(caches);
  };
  /** Called several times a second on the leader. Never rejects. */
  const run = (): Promise<void> | undefined => {
    if (running !== undefined || caches().size === 0) return running;
    running = evict()
      .catch((error: unknown) => host.logger.warn('failed to load the eviction of caches', { error }))
      .finally(() => (running = undefined));
    return running;
  };
  /** Whether a due key is a cache's alarm, which the evictor ends once the cache has its quota. */
  const takesOver = (key: Uint8Array): boolean => {
    const cache = cacheOf(key, BOUND_ALARM);
    if (cache === undefined) return false;
    // Until it has its quota, a cache has no ceiling, so this does not wait for the next look.
    if (!alarmed.has(cache)) void Promise.resolve(running).then(run);
    alarmed.add(cache);
    return true;
  };
  return { run, takesOver, evictions: (): number => evictor?.evictions ?? 0 };
}

/**
 * How long an embedded store holds up its host: `open` after many keys have expired, and the longest stall of
 * the event loop in calls that cross much data. The figures are in the latency column.
 */
import { join } from 'node:path';
import { setTimeout as sleep } from 'node:timers/promises';
import { KvError, open } from 'kvorum';
import type { Store } from '../../../src/client/types/store_types.ts';
import { median } from '../../harness/latency.ts';
import { removeDirectory } from '../../harness/processes.ts';
import type { BenchOptions, Emit } from '../../harness/result.ts';
import { kvorumConfig } from '../../peers/engines/kvorum.ts';

const BATCH = 1_000;
const MAX_DELETE_KEYS = 100_000;
/** The TTL of the keys that expire: this much for each, so that none does while they are written. */
const TTL_MS_PER_KEY = 0.04;

const keyOf = (n: number): string => `key/${String(n).padStart(10, '0')}`;
const openAt = (path: string): Promise<Store> => open({ path, config: kvorumConfig('os') });

async function fill(store: Store, keys: number, ttlMs?: number): Promise<void> {
  for (let from = 0; from < keys; from += BATCH) {
    const length = Math.min(BATCH, keys - from);
    await store.batch(
      Array.from({ length }, (_, i) => ({ type: 'put', key: keyOf(from + i), value: 'v', ttlMs })),
    );
  }
}

/** Returns the longest turn of the event loop while `work` runs. */
async function longestStallMs(work: () => Promise<unknown>): Promise<number> {
  let longestMs = 0;
  let lastMs = performance.now();
  const tick = (): void => {
    longestMs = Math.max(longestMs, performance.now() - lastMs);
    lastMs = performance.now();
  };
  const timer = setInterval(tick, 1);
  await work().finally(() => clearInterval(timer));
  tick();
  return longestMs;
}

async function refusedDelete(store: Store): Promise<void> {
  const outcome = await store.deleteRange({ prefix: 'key/' }).catch((error: unknown) => error);
  if (!(outcome instanceof KvError && outcome.code === 'REQUEST_TOO_LARGE'))
    throw new Error(`the delete was not refused as too large: ${String(outcome)}`);
}

export async function measurePauses(emit: Emit, options: BenchOptions): Promise<void> {
  const report = (name: string, ms: number): void => emit({ peer: 'kvorum', case: name, p50Us: ms * 1_000 });
  const path = join(options.directory, 'pauses');
  const keys = Math.max(options.largeKeys, MAX_DELETE_KEYS + 1);
  // Each round opens the store anew, so that it remembers nothing of the round before.
  const measure = async (name: string, work: (store: Store) => Promise<unknown>): Promise<void> => {
    const stalls: number[] = [];
    for (let round = 0; round < options.rounds; round++) {
      await using store = await openAt(path);
      stalls.push(await longestStallMs(() => work(store)));
    }
    report(`stall: ${name}`, median(stalls));
  };
  const change = async (work: (store: Store) => Promise<unknown>): Promise<void> => {
    await using store = await openAt(path);
    await work(store);
  };
  await change((store) => fill(store, keys));
  await measure(`refused delete of ${keys} keys`, refusedDelete);
  await change(async (store) => {
    for (let end = MAX_DELETE_KEYS; end < keys + MAX_DELETE_KEYS; end += MAX_DELETE_KEYS)
      await store.deleteRange({ start: keyOf(end - MAX_DELETE_KEYS), end: keyOf(Math.min(end, keys - 1)) });
    for (let n = 0; n < options.largeKeys / 10; n++) await store.put(`hot/${n % 2}`, 'v');
    for (let n = 0; n < options.largeKeys; n++) await store.put('hot/0', 'v');
  });
  await measure('range behind deleted keys', (store) => store.range({ prefix: 'key/', limit: 1 }));
  await measure(`range over ${options.largeKeys} versions`, (store) => store.range({ prefix: 'hot/' }));
  for (const expired of [options.largeKeys / 20, options.largeKeys / 2].map(Math.ceil)) {
    removeDirectory(path);
    const ttlMs = Math.ceil(1_000 + expired * TTL_MS_PER_KEY);
    await change((store) => fill(store, expired, ttlMs));
    await sleep(ttlMs);
    const startedMs = performance.now();
    await using store = await openAt(path);
    report(`open with ${expired} expired keys`, performance.now() - startedMs);
    if ((await store.count()) !== 0) throw new Error('expired keys are left');
    report(`until ${expired} expired keys are gone`, performance.now() - startedMs);
  }
}

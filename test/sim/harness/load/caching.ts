/**
 * Of the part `tenants`: a small cache among keys that resemble its entries, as the load for cache_check.ts.
 * Its writers store different bounds, and a wider quota may drop their sets.
 *
 * Invariant: nothing else writes a key under `PREFIX`.
 */
import { jsonCodec } from '../../../../src/client/codecs.ts';
import type { Store } from '../../../../src/client/types/store_types.ts';
import { KvError } from '../../../../src/foundation/errors.ts';
import { cache } from '../../../../src/layers/cache.ts';
import type { SeededRandom } from '../../../../src/sim/core/seeded_random.ts';
import type { ClientOptions, SimClient, World } from '../../../../src/sim/world.ts';
import { APPLICATION_PREFIX, type Violation } from '../events/observations.ts';
import { CacheReplay, PAGES } from '../guarantees/cache_check.ts';
import { CommitHistory } from './commit_history.ts';
import { withFixedStacks } from './fixed_stacks.ts';

const PREFIX = `${APPLICATION_PREFIX}caching/`;
const MIN_HORIZON_MS = 3_000;
/** About how many calls each client makes in a run. */
const CALLS = 40;
const KEYS = 12;
const DRAIN_TIMEOUT_MS = 120_000;
const POLL_MS = 200;
const WRONG_CODES: readonly string[] = ['INVALID_ARGUMENT', 'UNSUPPORTED', 'QUOTA_EXCEEDED'];
const NEIGHBOURS = [
  ['cache', PAGES, 'drafts'],
  ['cache', PAGES, 'notes'],
  ['cache', 'plain', 'evictable', 'own', 'k'],
  ['orders'],
];
/** The cache's quota counts these too, so with them the leader never knows all entries without a scan. */
const COUNTED_NEIGHBOURS = [
  ['cache', PAGES, 'evictable'],
  ['cache', PAGES, 'evictable\0', 'own', 'k'],
];

export class Caching {
  readonly #world: World;
  readonly #random: SeededRandom;
  readonly #login: ClientOptions | undefined;
  readonly #horizonMs: number;
  readonly #clients: SimClient[] = [];
  readonly #replay = new CacheReplay();
  #history!: CommitHistory;
  #isLoading = true;
  #isStuck = false;
  #unexpected: unknown;

  /** @param horizonMs For how long faults occur. */
  constructor(world: World, random: SeededRandom, login: ClientOptions | undefined, horizonMs: number) {
    this.#world = world;
    this.#random = random;
    this.#login = login;
    this.#horizonMs = Math.max(MIN_HORIZON_MS, horizonMs);
  }

  async run(): Promise<void> {
    this.#history = new CommitHistory(this.#world, PREFIX);
    const loops = [this.#use('cache-user-a'), this.#use('cache-user-b'), this.#writeNeighbours()];
    await this.#world.sleep(this.#horizonMs);
    this.#isLoading = false;
    await Promise.all(loops);
  }

  /** REQUIRES: `run` has resolved, and all faults are healed. */
  async settle(): Promise<void> {
    const [world, replay] = [this.#world, this.#replay];
    const deadlineMs = world.nowMs + DRAIN_TIMEOUT_MS;
    const isOver = (): boolean => replay.entries.size > replay.maxKeys;
    for (const real of this.#clients) real.crash();
    do {
      await world.sleep(POLL_MS);
      this.#replayNew();
    } while (isOver() && !this.#history.isCut && world.nowMs < deadlineMs);
    const isOverdue = isOver() && world.nowMs >= deadlineMs;
    this.#isStuck = (await this.#history.finish()) && isOverdue;
    if (this.#unexpected !== undefined) throw this.#unexpected;
  }

  /** @param hasAlarms The leader evicts nothing while the store may be corrupt. */
  violations(hasAlarms: boolean): readonly Violation[] {
    const { found, entries, maxKeys } = this.#replay;
    this.#replayNew();
    if (this.#isStuck && !hasAlarms)
      found.add(`a cache of ${maxKeys} keys has ${entries.size} in a healed cluster`);
    return found.list;
  }

  counts(): Record<string, number> {
    return this.#replay.counts;
  }

  #replayNew(): void {
    for (const commit of this.#history.commits.splice(0)) this.#replay.apply(commit);
  }

  #view(name: string): Store<unknown, unknown, readonly unknown[]> {
    const real = this.#world.client(name, { ...this.#login, overhear: withFixedStacks });
    this.#clients.push(real);
    return real.store.withPrefix(PREFIX).withCodec(jsonCodec<unknown>()).withTupleKeys();
  }

  async #repeat(random: SeededRandom, calls: number, call: () => Promise<unknown>): Promise<void> {
    while (this.#isLoading) {
      await call().catch((error: unknown) => {
        if (!(error instanceof KvError) || WRONG_CODES.includes(error.code)) this.#unexpected ??= error;
      });
      await this.#world.sleep((2 * this.#horizonMs * random.next()) / calls);
    }
  }

  #use(name: string): Promise<void> {
    const [view, random] = [this.#view(name), this.#random.fork(name)];
    const open = () => cache<number>(view, PAGES, { maxKeys: random.int(3, 8) });
    /** By key: the last change that has succeeded. */
    const floors = new Map<string, number>();
    /** The keys with a change that has failed, and may still be applied. */
    const doubtful = new Set<string>();
    let [pages, changes] = [open(), 0];
    return this.#repeat(random, CALLS, async () => {
      if (random.chance(0.1)) pages = open();
      const [key, change] = [`${name}-${random.int(1, KEYS)}`, ++changes];
      const atLeast = doubtful.has(key) ? 0 : (floors.get(key) ?? 0);
      this.#replay.checkRead({ key, value: await pages.get(key), atLeast });
      try {
        await (random.chance(0.1) ? pages.delete(key) : pages.set(key, change));
        floors.set(key, change);
      } catch (error) {
        doubtful.add(key);
        throw error;
      }
    });
  }

  #writeNeighbours(): Promise<void> {
    const [view, random] = [this.#view('cache-neighbour'), this.#random.fork('neighbour')];
    const keys = random.chance(0.5) ? NEIGHBOURS : [...NEIGHBOURS, ...COUNTED_NEIGHBOURS];
    return this.#repeat(random, CALLS / 4, () =>
      view.put(random.pick(keys), 0).catch((error: unknown) => {
        // Unlike a set, a put fails at a quota.
        if (!(error instanceof KvError && error.code === 'QUOTA_EXCEEDED')) throw error;
      }),
    );
  }
}

/**
 * Accounts for the memory of the stores in this process. memory_budget.ts says what each part may hold.
 *
 * Invariants:
 * - Stores without `storage.memoryBytes` share one budget: what one holds, the others cannot cache.
 * - A store with that setting and `storage.blockCacheBytes` depends on neither the machine nor another store,
 *   as the simulator requires.
 */
import { freemem, totalmem } from 'node:os';
import { getHeapStatistics } from 'node:v8';
import { isMemtableSizeSet, type StorageConfig } from '../foundation/settings/config.ts';
import {
  BASE_CACHE_BYTES,
  CACHE_STEP_BYTES,
  defaultBudgetBytes,
  HEAP_SHARES,
  MAX_CACHE_BYTES,
  type MemoryPlan,
  planMemory,
  SPARE_MEMTABLES,
  VERSION_CACHE_SHARE,
} from '../foundation/settings/memory_budget.ts';
import type { MemtablePool } from './memtable/memtable.ts';
import type { Tree } from './tree.ts';

interface ProcessMemory {
  /** The machine's memory, or the control group's limit if that is lower. */
  readonly limitBytes: number;
  availableBytes(): number;
}

export function processMemory(): ProcessMemory {
  return {
    // Without a limit, Node reports 0, undefined or a huge number.
    limitBytes: Math.min(totalmem(), process.constrainedMemory() || Number.POSITIVE_INFINITY),
    // Not process.availableMemory(): in a control group it counts the page cache as used.
    // Uses the peak RSS, because reading the current one fails when no file descriptor is free.
    availableBytes() {
      // On macOS and the BSDs, `freemem` omits memory that the system can reclaim, so it is always small.
      const freeBytes = ['linux', 'win32'].includes(process.platform) ? freemem() : Number.POSITIVE_INFINITY;
      return Math.min(freeBytes, this.limitBytes - process.resourceUsage().maxRSS * 1024);
    },
  };
}

export const heapLimitBytes = (): number => getHeapStatistics().heap_size_limit;

export const heapShareBytes = (share: keyof typeof HEAP_SHARES): number =>
  Math.floor(heapLimitBytes() * HEAP_SHARES[share]);

/** The heap that running calls have reserved, in all stores. */
export const callHeap = { limitBytes: heapShareBytes('calls'), heldBytes: 0 };

/** The heap that watches and connections have reserved, in all stores. */
export const clientHeap = { limitBytes: heapShareBytes('clients'), heldBytes: 0 };

export const memoryPlanOf = (config: StorageConfig, memory = processMemory()): MemoryPlan =>
  planMemory(config.memoryBytes ?? defaultBudgetBytes(memory.limitBytes));

/**
 * The size to which memtables may grow with the store. One that was configured or fitted to a small disk
 * keeps its size.
 */
export function largestMemtableBytes(config: StorageConfig): number {
  const { memtableSizeBytes, tableSizeBytes, segmentSizeBytes } = config;
  const plan = memoryPlanOf(config);
  if (isMemtableSizeSet(config) || memtableSizeBytes !== plan.memtableSizeBytes) return memtableSizeBytes;
  return Math.min(plan.largestMemtableBytes, Math.max(memtableSizeBytes, tableSizeBytes, segmentSizeBytes));
}

type Part =
  | 'memtables'
  | 'block_cache'
  | 'version_cache'
  | 'log_cache'
  | 'prefetch'
  | 'backlog'
  | 'pending_writes'
  | 'uncommitted_writes'
  | 'requests'
  | 'responses'
  | 'snapshots'
  | 'heap_sessions'
  | 'heap_calls'
  | 'heap_clients';

export interface PartUsage {
  readonly part: Part;
  readonly heldBytes: number;
  readonly limitBytes: number;
}

const storesOfProcess = new Set<StoreMemory>();

/** One store's account. */
export class StoreMemory {
  readonly plan: MemoryPlan;
  readonly #config: StorageConfig;
  readonly #process: ProcessMemory;
  readonly #sharers: Set<StoreMemory>;
  readonly #parts = new Map<Part, { readonly limitBytes: number; held(): number }>();
  /** WebAssembly keeps the memory of evicted blocks, so another store cannot have it. */
  #peakCacheBytes = 0;
  #memtableBytes: number;

  /** Joins the stores that share the default budget, until `close`. */
  static open(config: StorageConfig): StoreMemory {
    return new StoreMemory(config, processMemory(), storesOfProcess);
  }

  constructor(config: StorageConfig, memory = processMemory(), sharers = new Set<StoreMemory>()) {
    this.plan = memoryPlanOf(config, memory);
    this.#config = config;
    this.#memtableBytes = config.memtableSizeBytes;
    this.#process = memory;
    this.#sharers = config.memoryBytes === undefined ? sharers : new Set();
    this.#sharers.add(this);
  }

  /** `held` is called only for a status or before a cache grows, so accounting costs a call nothing. */
  track(part: Part, limitBytes: number, held: () => number): void {
    this.#parts.set(part, { limitBytes, held });
  }

  /** Also lets the memtables grow for a large tree or for reads, into a free quarter of the cache. */
  trackMemtables(pool: Pick<MemtablePool, 'heldBytes' | 'nextSize'>, tree: Pick<Tree, 'flushBytes'>): void {
    const track = (): void =>
      this.track('memtables', this.#memtableCount * this.#memtableBytes, () => pool.heldBytes);
    track();
    const largestBytes = largestMemtableBytes(this.#config);
    pool.nextSize = (isRead) => {
      this.#memtableBytes = this.#affordableMemtableBytes(isRead ? largestBytes : (tree.flushBytes ?? 0));
      track();
      return this.#memtableBytes;
    };
  }

  /** Doubles the configured size towards `wantedBytes`. */
  #affordableMemtableBytes(wantedBytes: number): number {
    const { cacheBytes } = this.plan;
    const freeBytes = cacheBytes - Math.max(this.#cacheBytes(), this.#peakCacheBytes) - this.#othersBytes();
    let bytes = this.#config.memtableSizeBytes;
    while (bytes < wantedBytes) {
      const nextBytes = Math.min(2 * bytes, wantedBytes);
      if (this.#growthBytes(nextBytes) > Math.min(freeBytes, cacheBytes / 4)) break;
      bytes = nextBytes;
    }
    return bytes;
  }

  get #memtableCount(): number {
    return 1 + Math.max(SPARE_MEMTABLES, this.#config.maxFrozenMemtables + 1);
  }

  /** What memtables of this size take beyond their own part of the budget. */
  #growthBytes(memtableBytes = this.#memtableBytes): number {
    return this.#memtableCount * (memtableBytes - this.#config.memtableSizeBytes);
  }

  get versionCacheBytes(): number {
    return Math.floor((this.#config.blockCacheBytes ?? this.plan.blockCacheBytes) * VERSION_CACHE_SHARE);
  }

  usage(): PartUsage[] {
    return [...this.#parts].map(([part, { limitBytes, held }]) => ({ part, heldBytes: held(), limitBytes }));
  }

  /** Whether the block cache may hold this much more than it does. */
  cacheMayGrow(moreBytes = CACHE_STEP_BYTES): boolean {
    const wantedBytes = this.#cacheBytes() + moreBytes;
    if (wantedBytes + this.#growthBytes() + this.#othersBytes() > this.plan.cacheBytes) return false;
    return wantedBytes <= BASE_CACHE_BYTES || !this.#isMemoryShort();
  }

  /** Whether this many flushed memtables may stay for reads. */
  mayRetain(memtables: number): boolean {
    const { blockCacheBytes, memtableSizeBytes } = this.#config;
    if (blockCacheBytes !== undefined) return false;
    const { plan } = this;
    // Memtables that are configured larger than planned may take a quarter as much as the cache.
    const maxBytes = Math.max(SPARE_MEMTABLES * plan.memtableSizeBytes, plan.blockCacheBytes / 4);
    if (memtables * memtableSizeBytes > maxBytes || this.#isMemoryShort()) return false;
    return this.#sharers.size === 1 || this.#cacheBytes() + this.#othersBytes() <= plan.cacheBytes;
  }

  async close(): Promise<void> {
    this.#sharers.delete(this);
  }

  #held(part: Part): number {
    return this.#parts.get(part)?.held() ?? 0;
  }

  #cacheBytes(): number {
    const bytes = this.#held('block_cache');
    this.#peakCacheBytes = Math.max(this.#peakCacheBytes, bytes);
    return bytes;
  }

  /** What the other stores hold between calls. */
  #othersBytes(): number {
    let bytes = 0;
    for (const other of this.#sharers) {
      if (other === this) continue;
      bytes += Math.max(other.#cacheBytes(), other.#peakCacheBytes);
      bytes += other.#held('memtables') + other.#held('log_cache') + other.#held('version_cache');
    }
    return bytes;
  }

  /** The application and other processes take memory that no budget knows of. */
  #isMemoryShort(): boolean {
    const spareBytes = Math.min(this.#process.limitBytes / 4, this.plan.cacheBytes, MAX_CACHE_BYTES);
    return this.#process.availableBytes() <= spareBytes;
  }
}

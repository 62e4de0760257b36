/** Sizes the caches from the available memory when no size is configured. */
import { freemem, totalmem } from 'node:os';
import { getHeapStatistics } from 'node:v8';
import type { StorageConfig } from '../foundation/settings/config.ts';
import { defaultBudgetBytes, type MemoryPlan, planMemory } from '../foundation/settings/memory_budget.ts';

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

export const memoryPlanOf = (config: StorageConfig, memory = processMemory()): MemoryPlan =>
  planMemory(config.memoryBytes ?? defaultBudgetBytes(memory.limitBytes));

/**
 * The size from which the levels and the disk reserve derive. It is that of a memtable that was configured or
 * fitted to a small disk. The budget's memtables are small only to save memory, which must not add levels.
 */
export function diskUnitBytes(config: StorageConfig): number {
  const { memtableSizeBytes, tableSizeBytes, segmentSizeBytes } = config;
  const plan = memoryPlanOf(config);
  if (memtableSizeBytes !== plan.memtableSizeBytes) return memtableSizeBytes;
  return Math.min(plan.diskUnitBytes, Math.max(memtableSizeBytes, tableSizeBytes, segmentSizeBytes));
}

export function automaticCache(
  memory: ProcessMemory,
  budgetBytes = defaultBudgetBytes(memory.limitBytes),
): {
  blockCacheBytes: number;
  cacheMayGrow: () => boolean;
} {
  const { blockCacheBytes } = planMemory(budgetBytes);
  return { blockCacheBytes, cacheMayGrow: () => memory.availableBytes() > blockCacheBytes };
}

/** Flushed memtables may take a quarter as much as the automatic block cache, while memory is not short. */
export function mayRetainMemtables(memory: ProcessMemory, sizeBytes: number): boolean {
  const { blockCacheBytes, cacheMayGrow } = automaticCache(memory);
  return sizeBytes <= blockCacheBytes / 4 && cacheMayGrow();
}

/** The version cache may take an eighth as much as the block cache. */
export function versionCacheBytes(memory: ProcessMemory, blockCacheBytes: number | undefined): number {
  return Math.floor((blockCacheBytes ?? automaticCache(memory).blockCacheBytes) / 8);
}

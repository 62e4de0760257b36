/** Sizes the caches from the available memory when no size is configured. */
import { freemem, totalmem } from 'node:os';
import { getHeapStatistics } from 'node:v8';

const MIB = 1024 * 1024;
/** Leaves a quarter of the 2 GiB of table memory to filters and indexes. */
const MAX_CACHE_BYTES = 1536 * MIB;
const MIN_CACHE_BYTES = 8 * MIB;
/** What a node with the smallest buffers takes under load, without its caches. */
const BASE_BYTES = 320 * MIB;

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

export function automaticCache(memory: ProcessMemory): {
  blockCacheBytes: number;
  cacheMayGrow: () => boolean;
} {
  const quarter = Math.floor(memory.limitBytes / 4);
  const spareBytes = Math.max(MIN_CACHE_BYTES, Math.floor((memory.limitBytes - BASE_BYTES) / 2));
  const blockCacheBytes = Math.min(quarter, spareBytes, MAX_CACHE_BYTES);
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

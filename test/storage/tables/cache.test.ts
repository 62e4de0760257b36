/**
 * Tests the block cache: size limit, admission policy, scan resistance and frames still in use by readers in
 * other threads.
 */

import { syncBuiltinESMExports } from 'node:module';
import os from 'node:os';
import * as assert from 'uvu/assert';
import { parseConfig } from '../../../src/foundation/settings/config.ts';
import { memoryPlanOf, processMemory, StoreMemory } from '../../../src/storage/process_memory.ts';
import { BlockCache, ENTRY_BYTES, frameBytes } from '../../../src/storage/tables/lookup/block_cache.ts';
import { ReadBudget } from '../../../src/storage/tables/lookup/block_source.ts';
import { TableMemory, UNIT_BYTES } from '../../../src/storage/tables/lookup/table_memory.ts';
import { seeded } from '../../support/seeded.ts';
import { test } from '../../support/suite.ts';
import { SteppedPorts } from '../stepped_ports.ts';

const MIB = 1024 * 1024;
const BLOCK_BYTES = 4096;
const FRAME_OFFSET = 32;
const RECENCY_OFFSET = 36;

/** In-memory block entries that belong to no table. */
class BlockEntries {
  readonly memory: TableMemory;
  readonly cache: BlockCache;
  readonly base: number;

  constructor(
    count: number,
    limitBytes: number,
    rawLength: (i: number) => number,
    more: { mayGrow?: (moreBytes: number) => boolean; maximumBytes?: number } = {},
  ) {
    this.memory = new TableMemory('debug', more.maximumBytes);
    this.cache = new BlockCache(this.memory, limitBytes, more.mayGrow);
    this.base = this.memory.mustAllocate(count * ENTRY_BYTES);
    this.memory.u8.fill(0, this.base, this.base + count * ENTRY_BYTES);
    for (let i = 0; i < count; i++) this.memory.u32[(this.at(i) + 28) >>> 2] = rawLength(i);
  }

  at(i: number): number {
    return this.base + i * ENTRY_BYTES;
  }

  word(i: number, field: number): number {
    return this.memory.u32[(this.at(i) + field) >>> 2]!;
  }

  /** Simulates a block read. Returns true on a cache hit. */
  touch(i: number): boolean {
    if (this.word(i, FRAME_OFFSET) !== 0) {
      const word = (this.at(i) + RECENCY_OFFSET) >>> 2;
      this.memory.u32[word] = Math.min(3, this.memory.u32[word]! + 1);
      return true;
    }
    this.cache.growIfFull();
    const frame = this.cache.admit(this.at(i));
    if (frame !== 0) {
      this.memory.u32[frame >>> 2] = i;
      this.cache.publish(this.at(i), frame);
    }
    return false;
  }
}

test('keeps the block cache within its limit and never overlaps cached blocks', () => {
  const random = seeded(1);
  const sizes = [100, 4096, 5000, 16_384, 70_000, 256 * 1024, 256 * 1024 + 1];
  const count = 300;
  const entries = new BlockEntries(count, 1024 * 1024, (i) => sizes[i % sizes.length]!);
  for (let step = 0; step < 20_000; step++) {
    const i = Math.floor(random() ** 2 * count);
    entries.touch(i);
    const frame = entries.word(i, FRAME_OFFSET);
    if (frame !== 0) assert.is(entries.memory.u32[frame >>> 2], i);
    assert.ok(entries.cache.usedBytes <= entries.cache.limitBytes);
    if (step % 500 !== 0) continue;
    const owner = new Map<number, number>();
    let used = 0;
    let frames = 0;
    for (let other = 0; other < count; other++) {
      const at = entries.word(other, FRAME_OFFSET);
      if (at === 0) continue;
      frames++;
      const units = frameBytes(entries.word(other, 28)) / UNIT_BYTES;
      assert.ok(units * UNIT_BYTES >= entries.word(other, 28));
      used += units * UNIT_BYTES;
      for (let unit = 0; unit < units; unit++) {
        assert.not.ok(owner.has(at + unit * UNIT_BYTES), 'two frames overlap');
        owner.set(at + unit * UNIT_BYTES, other);
      }
    }
    assert.is(entries.cache.usedBytes, used);
    assert.is(entries.cache.frames, frames);
  }
  for (let i = 6; i < count; i += 7) assert.is(entries.word(i, FRAME_OFFSET), 0, 'too large to be cached');
  assert.ok(entries.cache.evictions > 100);
  assert.ok(entries.memory.arenaBytes < 10 * 1024 * 1024);
  entries.cache.drop(entries.base, count);
  assert.is(entries.cache.usedBytes, 0);
  assert.is(entries.cache.frames, 0);
  entries.memory.free(entries.base, count * ENTRY_BYTES);
});

test('caches no block when the block cache has no capacity', () => {
  const entries = new BlockEntries(10, 4095, () => 4096);
  for (let round = 0; round < 5; round++) for (let i = 0; i < 10; i++) assert.is(entries.touch(i), false);
  assert.is(entries.cache.admissions, 0);
});

test('keeps hot blocks cached when a large scan reads many blocks once', () => {
  const frames = 200;
  const count = 20_000;
  const entries = new BlockEntries(count, frames * BLOCK_BYTES, () => 4000);
  const random = seeded(3);
  const hot = 150;
  const readHot = (times: number): number => {
    let hits = 0;
    for (let i = 0; i < times; i++) if (entries.touch(Math.floor(random() * hot))) hits++;
    return hits / times;
  };
  readHot(3000);
  assert.ok(readHot(1000) > 0.99);
  let scanned = hot;
  for (let round = 0; round < 100; round++) {
    for (let i = 0; i < 150; i++) entries.touch(scanned++);
    assert.ok(readHot(50) > 0.8, `round ${round}`);
  }
  // A new working set still replaces the old one.
  for (let i = 0; i < 5000; i++) entries.touch(scanned + Math.floor(random() * 150));
  let hits = 0;
  for (let i = 0; i < 1000; i++) if (entries.touch(scanned + Math.floor(random() * 150))) hits++;
  assert.ok(hits > 900, `${hits} of 1000`);
});

test('serves most reads from the block cache when the workload is skewed', () => {
  const count = 10_000;
  const entries = new BlockEntries(count, (count / 10) * BLOCK_BYTES, () => 4096);
  const random = seeded(4);
  let hits = 0;
  for (let i = 0; i < 60_000; i++) {
    // The hottest 10% of the blocks get about two thirds of the reads.
    if (entries.touch(Math.floor(random() ** 6 * count)) && i >= 30_000) hits++;
  }
  assert.ok(hits / 30_000 > 0.55, `${hits / 30_000}`);
});

test('does not reuse evicted cache memory while readers may see it, and bounds that memory', () => {
  const frames = 64;
  const entries = new BlockEntries(1000, frames * BLOCK_BYTES, () => 4096);
  const { memory } = entries;
  const { reader } = memory.addReader();
  for (let i = 0; i < frames; i++) entries.touch(i);
  memory.epochOf(reader).enter();
  const seen = entries.word(0, FRAME_OFFSET);
  const before = memory.u32[seen >>> 2];
  for (let round = 0; round < 20; round++) for (let i = frames; i < frames + 30; i++) entries.touch(i);
  assert.is(memory.u32[seen >>> 2], before, 'what the reader found is still there');
  assert.ok(memory.retiredBytes > 0);
  assert.ok(memory.retiredBytes <= (frames * BLOCK_BYTES) / 8 + BLOCK_BYTES);
  memory.epochOf(reader).leave();
  memory.freeRetired();
  assert.is(memory.retiredBytes, 0);
  for (let round = 0; round < 20; round++) for (let i = frames; i < frames + 30; i++) entries.touch(i);
  assert.ok(entries.word(frames + 29, FRAME_OFFSET) !== 0, 'and admission goes on');
});

test('frees a block cache reservation when it is cancelled before use', () => {
  const entries = new BlockEntries(3, 10 * BLOCK_BYTES, () => 4096);
  const frame = entries.cache.admit(entries.at(1));
  assert.ok(frame > 0);
  assert.is(entries.word(1, FRAME_OFFSET), 0);
  entries.cache.cancel(entries.at(1), frame);
  assert.is(entries.cache.usedBytes, 0);
  assert.is(entries.cache.frames, 0);
});

test('moves table reads to the thread pool after many slow reads, but not after one', () => {
  const ports = new SteppedPorts();
  const budget = new ReadBudget(ports.clock);
  const read = (ms: number, bytes = 4096): void => {
    const start = budget.startMs();
    ports.nowMs += ms;
    budget.recordRead(start, bytes);
  };
  for (let i = 0; i < 1_000; i++) read(i % 7 === 0 ? 5 : 0.002);
  assert.ok(budget.warm, 'now and then the system puts a thread aside');
  for (let i = 0; i < 100; i++) read(2, 4 * 1024 * 1024);
  assert.ok(budget.warm, 'a large block takes longer to copy');
  for (let i = 0; i < 3; i++) read(4);
  assert.not.ok(budget.warm);
  ports.nowMs += 119;
  assert.not.ok(budget.warm);
  ports.nowMs += 2;
  assert.ok(budget.warm, 'a probe');
  read(0.002);
  assert.ok(budget.warm, 'a quick probe: warm again');
  for (let i = 0; i < 10; i++) read(0.002);
  read(4);
  assert.ok(budget.warm, 'and forgiven');
});

test('keeps reading on the thread while a fast disk serves only a part of the blocks', () => {
  const pooledShare = (diskShare: number, diskMs: number): number => {
    const [ports, random] = [new SteppedPorts(), seeded(1)];
    const budget = new ReadBudget(ports.clock);
    let pooled = 0;
    for (let i = 0; i < 50_000; i++) {
      const [start, isWarm] = [budget.startMs(), budget.warm];
      ports.nowMs += (random() < diskShare ? diskMs : 0.005) + (isWarm ? 0 : 0.06);
      if (isWarm) budget.recordRead(start, 4096);
      else pooled++;
    }
    return pooled / 50_000;
  };
  assert.ok(pooledShare(0.25, 0.12) < 0.05, `${pooledShare(0.25, 0.12)}`);
  assert.ok(pooledShare(0.9, 0.12) > 0.9);
  assert.ok(pooledShare(0.25, 2) > 0.7);
});

test('blocks the thread for only a few percent of the time when table files are cold', () => {
  const ports = new SteppedPorts();
  const budget = new ReadBudget(ports.clock);
  let slowMs = 0;
  while (ports.nowMs < 100_000) {
    if (!budget.warm) {
      ports.nowMs += 1;
      continue;
    }
    const start = budget.startMs();
    ports.nowMs += 2;
    slowMs += 2;
    budget.recordRead(start, 4096);
  }
  assert.ok(slowMs / 100_000 < 0.04, `${slowMs / 1000} %`);
  assert.ok(slowMs / 100_000 > 0.01, `${slowMs / 1000} %`);
});

test('sizes the block cache from the budget and stops growing when memory is low', () => {
  let availableBytes = 50 * MIB;
  const { storage } = parseConfig({});
  const memory = new StoreMemory(storage, {
    limitBytes: 804 * MIB,
    availableBytes: () => availableBytes,
  });
  const entries = new BlockEntries(20_000, memory.plan.blockCacheBytes, () => 65_536, {
    mayGrow: () => memory.cacheMayGrow(),
  });
  memory.track('block_cache', memory.plan.cacheBytes, () => entries.cache.usedBytes);
  for (let i = 0; i < 20_000; i++) entries.touch(i);
  assert.is(entries.cache.usedBytes, 64 * MIB);
  availableBytes = 300 * MIB;
  for (let i = 0; i < 20_000; i++) entries.touch(i);
  assert.is(entries.cache.usedBytes, 120 * MIB);
  const real = processMemory();
  assert.ok(real.availableBytes() > 0 && real.availableBytes() < real.limitBytes);
  assert.is(memoryPlanOf(storage, { ...real, limitBytes: 384 * MIB }).blockCacheBytes, 8 * MIB);
  assert.is(memoryPlanOf(storage, { ...real, limitBytes: 2 ** 40 }).blockCacheBytes, 1536 * MIB);
});

test('charges filters, indexes and other stores to an auto-sized block cache', () => {
  const machine = { limitBytes: 512 * MIB, availableBytes: () => 512 * MIB };
  const sharers = new Set<StoreMemory>();
  let metaBytes = 10 * MIB;
  const filledCache = (): BlockCache => {
    const memory = new StoreMemory(parseConfig({}).storage, machine, sharers);
    const entries = new BlockEntries(2_000, memory.plan.blockCacheBytes, () => 65_536, {
      mayGrow: (moreBytes) => memory.cacheMayGrow(moreBytes),
    });
    memory.track('block_cache', memory.plan.cacheBytes, () => entries.cache.usedBytes + metaBytes);
    entries.cache.reserveForMetadata(metaBytes);
    for (let i = 0; i < 2_000; i++) entries.touch(i);
    return entries.cache;
  };
  const first = filledCache();
  assert.is(first.usedBytes, 32 * MIB);
  metaBytes = 30 * MIB;
  first.reserveForMetadata(metaBytes);
  assert.is(first.usedBytes, 12 * MIB);
  assert.is(filledCache().usedBytes, 8 * MIB);
});

test('lets the auto-sized block cache grow on macOS when the system reports little free memory', () => {
  const { platform } = process;
  const { freemem } = os;
  try {
    os.freemem = () => 30 * MIB;
    syncBuiltinESMExports();
    const mayGrow = ['linux', 'darwin'].map((value) => {
      Object.defineProperty(process, 'platform', { value });
      const memory = new StoreMemory(parseConfig({}).storage);
      memory.track('block_cache', memory.plan.cacheBytes, () => 64 * MIB);
      return memory.cacheMayGrow();
    });
    assert.equal(mayGrow, [false, true]);
  } finally {
    Object.defineProperty(process, 'platform', { value: platform });
    os.freemem = freemem;
    syncBuiltinESMExports();
  }
});

test('evicts cached data blocks to fit Bloom filters and indexes', () => {
  const entries = new BlockEntries(5_000, 16 * MIB, () => 4096, { maximumBytes: 16 * MIB });
  for (let i = 0; i < 5_000; i++) entries.touch(i);
  assert.is(entries.memory.allocate(2 * MIB), 0);
  assert.ok(entries.memory.mustAllocate(2 * MIB) > 0);
  entries.cache.reserveForMetadata(6 * MIB);
  assert.is(entries.cache.usedBytes, 4 * MIB);
  assert.throws(() => entries.memory.mustAllocate(20 * MIB), /cannot allocate/);
});

test('keeps the memory overhead of the block cache low for any block size after many evictions', () => {
  const sizeOf = (i: number): number => 2_100 + ((i * 7_919) % 1_996);
  const count = 30_000;
  const entries = new BlockEntries(count, 40 * MIB, sizeOf);
  const random = seeded(5);
  for (let step = 0; step < 300_000; step++) entries.touch(Math.floor(random() * count));
  let payloadBytes = 0;
  for (let i = 0; i < count; i++) if (entries.word(i, FRAME_OFFSET) !== 0) payloadBytes += sizeOf(i);
  assert.ok(entries.cache.evictions > count);
  assert.ok(payloadBytes > 38 * MIB, `${payloadBytes / MIB} MiB are cached`);
  const lastFrame = Math.max(...Array.from({ length: count }, (_, i) => entries.word(i, FRAME_OFFSET)));
  assert.ok(lastFrame <= 44 * MIB, `in ${lastFrame / MIB} MiB`);
});

test('has the pages ahead of its frames mapped once it has grown, each of them once', () => {
  const blocks = new BlockEntries(8_000, 64 * MIB, () => BLOCK_BYTES);
  const asked: { fromByte: number; toByte?: number }[] = [];
  blocks.cache.prefault = (tail) => void asked.push(tail);
  for (let i = 0; i < 2_000; i++) blocks.touch(i);
  assert.equal(asked, [], 'a small cache starts no thread');
  for (let i = 2_000; i < 8_000; i++) blocks.touch(i);
  const lastFrame = blocks.word(7_999, FRAME_OFFSET);
  assert.ok(asked.length > 2 && asked.length < 20, `${asked.length} requests`);
  for (const [at, { fromByte }] of asked.slice(1).entries()) assert.ok(fromByte >= asked[at]!.toByte!);
  assert.ok(asked.at(-1)!.toByte! > lastFrame && asked.at(-1)!.toByte! <= lastFrame + 8 * MIB);
});

test.run();

/**
 * The life of an aged store: it is loaded in random key order, overwritten, read, and opened again.
 *
 * Invariants:
 * - Each phase does a fixed amount of seeded work, so every system and machine reaches the same data.
 * - The files are read into the page cache before each phase, because some machines drop idle pages.
 * - Nothing else waits for flushes and merges: a phase pays for those that are still running.
 */
import { z } from 'zod';
import { seeded } from '../../../test/support/seeded.ts';
import {
  CAN_DROP_PAGE_CACHE,
  diskReadBytes,
  dropPageCache,
  warmPageCache,
} from '../../harness/page_cache.ts';
import { anonymousMb, directoryBytes } from '../../harness/processes.ts';
import type { BenchResult } from '../../harness/result.ts';
import type { Section } from '../engine/section.ts';
import { scaleRate, timeOperations, toResult } from '../engine/timed_run.ts';
import { randomValues } from '../steady/random_puts.ts';
import { type AgedStore, KEY_PREFIX, openKvorum, openLmdb, type Put } from './stores.ts';

/** A smaller store gets fewer reads in proportion. */
export const USUAL_KEYS = 1_500_000;
const BATCH_KEYS = 100;
const HOT_KEYS = 10_000;
const LIST_KEYS = 40_000;
const POSITIONS = 2 ** 32;

export const taskSchema = z.object({
  peer: z.string(),
  /** The entry point of a version of Kvorum. Without one, the engine is LMDB. */
  library: z.string().optional(),
  directory: z.string(),
  keys: z.int().min(1),
  valueBytes: z.int().min(1),
});
export type Task = z.infer<typeof taskSchema>;

interface Phase {
  /** The store is opened again before the phase is timed. */
  readonly reopens?: boolean;
  /** The files are not read into the page cache first. With `reopens`, they are evicted from it. */
  readonly isCold?: boolean;
  readonly calls: number;
  /** If given, the rate and the processor time are those of a key. */
  readonly keysPerCall?: number;
  readonly run: (n: number) => Promise<unknown>;
}

/** Scatters the record numbers over the key space, without collisions. */
const positionOf = (n: number): number => Math.imul(n, 0x9e3779b1) >>> 0;
const keyAt = (position: number): string => KEY_PREFIX + (1e10 + position);
const keyOf = (n: number): string => keyAt(positionOf(n));

function check(holds: boolean): void {
  if (!holds) throw new Error('a read gave a wrong result');
}

function phasesOf({ keys, valueBytes }: Task, store: () => AgedStore): Record<string, Phase> {
  const random = seeded(1);
  const below = (count: number): number => Math.floor(random() * count);
  const nextValue = randomValues(valueBytes, random);
  const scaled = (calls: number): number => Math.ceil(calls * Math.min(1, keys / USUAL_KEYS));
  const batches = (share: number, firstOf: (n: number) => number): Phase => ({
    calls: Math.ceil((share * keys) / BATCH_KEYS),
    keysPerCall: Math.min(BATCH_KEYS, keys),
    async run(n) {
      const first = firstOf(n);
      const putOf = (_: unknown, i: number): Put => ({
        type: 'put',
        key: keyOf((first + i) % keys),
        value: nextValue(),
      });
      await store().batch(Array.from({ length: Math.min(BATCH_KEYS, keys) }, putOf));
    },
  });
  const get = async (among: number) => check((await store().get(keyOf(below(among))))?.length === valueBytes);
  const put = async () => void (await store().put(keyOf(below(keys)), nextValue()));
  const gets = (calls: number, among = keys): Phase => ({ calls: scaled(calls), run: () => get(among) });
  const ranges = (calls: number, limit: number): Phase => ({
    calls: scaled(calls),
    run: async () => check((await store().range(keyOf(below(keys)), limit))[0]?.value.length === valueBytes),
  });
  const scan = (call: 'scan' | 'scanKeys'): Phase => ({
    calls: 1,
    keysPerCall: keys,
    async run() {
      let found = 0;
      for await (const _ of store()[call]()) found++;
      check(found === keys);
    },
  });
  /** A store remembers its counts, so each is the first call after opening it. */
  const count = (share: number): Phase => {
    const end = Math.ceil(Math.min(1, share) * POSITIONS);
    let expected = 0;
    for (let n = 0; n < keys; n++) if (positionOf(n) < end) expected++;
    const run = async () => check((await store().countBefore(keyAt(end))) === expected);
    return { reopens: true, calls: 1, keysPerCall: expected, run };
  };
  return {
    insert: batches(1, (n) => n * BATCH_KEYS),
    overwrite: batches(1 / 3, () => below(keys)),
    'first gets': gets(300_000),
    'later gets': gets(300_000),
    'hot gets': gets(500_000, Math.min(HOT_KEYS, keys)),
    seek: ranges(50_000, 1),
    'range of 10': ranges(20_000, 10),
    'range of 100': ranges(3_000, 100),
    scan: scan('scan'),
    'gets and puts': { calls: scaled(500_000), run: (n) => (n % 5 === 0 ? put() : get(keys)) },
    ...(CAN_DROP_PAGE_CACHE && {
      'gets from disk': { ...gets(2_000), reopens: true, isCold: true },
      'ranges from disk': { ...ranges(100, 100), isCold: true },
    }),
    'gets after opening': { ...gets(100_000), reopens: true },
    count: count(1),
    'count of a list': count(LIST_KEYS / keys),
    'keys only': scan('scanKeys'),
    // A store may rearrange itself for the ranges that it sees.
    'adapting ranges': ranges(800_000, 10),
    'adapted range of 10': ranges(50_000, 10),
    'adapted range of 100': ranges(10_000, 100),
  };
}

export async function openPhases(task: Task): Promise<Section> {
  const { peer, library, directory, keys, valueBytes } = task;
  const open = () => (library === undefined ? openLmdb(directory) : openKvorum(library, directory));
  let store = await open();
  const phases = phasesOf(task, () => store);
  const results: BenchResult[] = [];
  return {
    plan: Object.keys(phases),
    async step(name) {
      const { reopens, isCold, calls, keysPerCall = 1, run } = phases[name]!;
      if (reopens) {
        await store.close();
        if (isCold) await dropPageCache(directory);
        store = await open();
      }
      if (!isCold) await warmPageCache(directory);
      const readBefore = diskReadBytes();
      const before = process.cpuUsage();
      const limit = { operations: calls, seconds: Number.POSITIVE_INFINITY };
      const timedRun = scaleRate(await timeOperations({ kind: 'promise', run }, 0, limit), keysPerCall);
      const { user, system } = process.cpuUsage(before);
      const readMb = ((diskReadBytes() - readBefore) / 1024 ** 2).toFixed(1);
      const diskMb = Math.round(directoryBytes(directory) / 1024 ** 2);
      const note = `${keys.toLocaleString('en-US')} keys in ${diskMb} MiB of disk; ${readMb} MiB read from disk`;
      results.push({
        ...toResult(peer, `aged ${name}, ${valueBytes} B`, [timedRun], { note, rssMb: anonymousMb() }),
        cpuMs: (user + system) / 1_000 / (calls * keysPerCall),
      });
    },
    results: () => results,
    close: () => store.close(),
  };
}

/**
 * Reads of a large store that was loaded in random key order, in the process of one version of Kvorum.
 *
 * The files are in the page cache, so a cold get is one that misses the store's own caches.
 */
import { setTimeout as sleep } from 'node:timers/promises';
import { KEY_BYTES, KeySet, keyText, makeEngineValues } from '../engine/data.ts';
import { LOAD_BATCH } from '../engine/peer.ts';
import { CaseRecorder, repeated, type Section } from '../engine/section.ts';
import { type Operation, type TimedRun, timeOperations, toTimedRun } from '../engine/timed_run.ts';
import { warmPageCache } from '../page_cache.ts';
import { warmUp } from '../warm_up.ts';
import type { ReadsTask } from './tasks.ts';
import { openVersion } from './versions.ts';

const HOT_KEYS = 10_000;
/** A prime, so that keys are read in another order than they were written. */
const STRIDE = 1_000_003;
/** Follows every key. */
const END = 'kez';
const WARM_UP = 'warm up ';
const LIST_KEYS = 40_000;
/** A store counts as idle when it takes less than this much processor time in a pause. */
const IDLE = { pauseMs: 500, cpuMs: 25, maxPauses: 600 };

/** Waits for flushes and merges, which would slow down whichever version is measured next. */
async function untilIdle(): Promise<void> {
  for (let pause = 0; pause < IDLE.maxPauses; pause++) {
    const before = process.cpuUsage();
    await sleep(IDLE.pauseMs);
    const { user, system } = process.cpuUsage(before);
    if ((user + system) / 1_000 < IDLE.cpuMs) return;
  }
  throw new Error('the store does not become idle');
}

function check(holds: boolean): void {
  if (!holds) throw new Error('a read gave a wrong result');
}

function dataOf({ keys: count, valueBytes }: ReadsTask) {
  const keys = new KeySet(count, 'shuffled');
  const values = makeEngineValues().map((value) => value.subarray(0, valueBytes));
  return { keys, valueAt: (n: number): Buffer => values[keys.id(n) % values.length]! };
}

export async function openLoad(task: ReadsTask): Promise<Section> {
  const store = await openVersion(task.library, task.directory, 'os');
  const { keys, valueAt } = dataOf(task);
  return {
    plan: ['load'],
    async step() {
      for (let first = 0; first < keys.count; first += LOAD_BATCH) {
        const length = Math.min(LOAD_BATCH, keys.count - first);
        await store.batch(
          Array.from({ length }, (_, i) => ({
            type: 'put',
            key: keys.at(first + i),
            value: valueAt(first + i),
          })),
        );
      }
      await untilIdle();
    },
    results: () => [],
    close: () => store.close(),
  };
}

export async function openReads(task: ReadsTask): Promise<Section> {
  const { library, directory, valueBytes, seconds, rounds } = task;
  let store = await openVersion(library, directory, 'os');
  const { keys, valueAt } = dataOf(task);
  const recorder = new CaseRecorder(task.peer);
  const isValueAt = (n: number, value: Uint8Array | undefined): boolean =>
    value?.length === valueBytes && value[0] === valueAt(n)[0] && value[1] === valueAt(n)[1];
  const uniform = (n: number): number => ((n % keys.count) * STRIDE) % keys.count;
  const get = (positionOf: (n: number) => number): Operation => ({
    kind: 'read',
    run: (n) => store.get(keys.at(positionOf(n))),
    check: (n, value) => check(isValueAt(positionOf(n), value)),
  });
  const range = (limit: number): Operation => ({
    kind: 'promise',
    async run(n) {
      const at = uniform(n);
      const { entries } = await store.range({ start: keys.at(at), end: END, limit });
      check(entries.length === Math.min(limit, keys.count - keys.id(at)) && isValueAt(at, entries[0]?.value));
    },
  });
  /** Each round goes on where the last one ended, so that it does not find its keys in a cache. */
  let calls = 0;
  const timed = (operation: Operation) => async (): Promise<TimedRun> => {
    const timedRun = await timeOperations(operation, calls, {
      operations: Number.POSITIVE_INFINITY,
      seconds,
    });
    calls += timedRun.operations;
    return timedRun;
  };
  /** Times one pass over `expected` keys. Its rate is in keys. */
  const pass =
    (countKeys: () => Promise<number>, expected = keys.count) =>
    async (): Promise<TimedRun> => {
      const startedMs = performance.now();
      check((await countKeys()) === expected);
      return toTimedRun(expected, startedMs, performance.now());
    };
  /** A store remembers its counts, so each round opens it anew. */
  const firstCount = (length: number) => async (): Promise<TimedRun> => {
    await store.close();
    store = await openVersion(library, directory, 'os');
    await untilIdle();
    return pass(() => store.count({ start: keyText(0, 'sorted'), end: keyText(length, 'sorted') }), length)();
  };
  const cases: Readonly<Record<string, () => Promise<TimedRun>>> = {
    count: firstCount(keys.count),
    'count of a list': firstCount(Math.min(LIST_KEYS, keys.count)),
    'keys only': pass(async () => {
      let bytes = 0;
      for await (const { key } of store.scan({ keysOnly: true })) bytes += key.length;
      return bytes / KEY_BYTES;
    }),
    'hot get': timed(get((n) => uniform(n % HOT_KEYS))),
    'cold get': timed(get(uniform)),
    'range of 10': timed(range(10)),
    'range of 100': timed(range(100)),
    scan: pass(async () => {
      let bytes = 0;
      for await (const { value } of store.scan()) bytes += value.length;
      return bytes / valueBytes;
    }),
  };
  const note = `${keys.count.toLocaleString('en-US')} keys`;
  return {
    plan: Object.keys(cases).flatMap((name) => [WARM_UP + name, ...repeated(rounds, [name])]),
    async step(step) {
      const name = step.replace(WARM_UP, '');
      const round = cases[name]!;
      await warmPageCache(directory);
      if (step.startsWith(WARM_UP)) await warmUp('embedded', round);
      else await recorder.add(`reads ${name}, ${valueBytes} B`, await round(), note);
    },
    results: () => recorder.results(),
    async close() {
      recorder.close();
      await store.close();
    },
  };
}

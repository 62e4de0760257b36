/**
 * Prints the source files in which a default embedded put runs code, one per line.
 *
 * It is a program of its own, because taking V8's precise coverage resets the counters that a coverage run of
 * the test's process needs.
 */
import { Session } from 'node:inspector/promises';

const CALLS = 9;
/** A background task may end during any single call. */
const MIN_CALLS = 8;
const WARM_UP_CALLS = 20;

// Taking coverage is so slow that the node's periodic timers would fire during every put.
let isMeasuring = false;
const realSetInterval = setInterval;
Reflect.set(globalThis, 'setInterval', (run: () => void, intervalMs: number) =>
  realSetInterval(() => isMeasuring || run(), intervalMs),
);

const session = new Session();
session.connect();
await session.post('Profiler.enable');
await session.post('Profiler.startPreciseCoverage', { callCount: true, detailed: false });
// Loaded only now: V8 does not count the calls of functions that it has compiled before.
const { open } = await import('../../src/embedded/open.ts');
const store = await open({ path: process.argv[2]! });
for (let i = 0; i < WARM_UP_CALLS; i++) await store.put(`warm${i}`, 'value');

const root = new URL('../../', import.meta.url).href;
const callsByFile = new Map<string, number>();
isMeasuring = true;
for (let i = 0; i < CALLS; i++) {
  await session.post('Profiler.takePreciseCoverage');
  await store.put(`key${i}`, 'value');
  const { result } = await session.post('Profiler.takePreciseCoverage');
  for (const { url, functions } of result) {
    const hasRun = functions.some(({ ranges }) => ranges[0]!.count > 0);
    if (hasRun && url.startsWith(root) && !url.startsWith(`${root}test/`))
      callsByFile.set(url, (callsByFile.get(url) ?? 0) + 1);
  }
}
isMeasuring = false;
await store.close();
for (const [url, calls] of callsByFile)
  if (calls >= MIN_CALLS) process.stdout.write(`${url.slice(root.length)}\n`);

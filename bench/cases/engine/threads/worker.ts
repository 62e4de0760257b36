/**
 * A worker of the threads section. It opens the peer's store, and on each `go` message reads and writes
 * random keys for a fixed time.
 *
 * Protocol: workerData matches `taskSchema`. The worker posts {ready}, and responds to each {go: read
 * fraction} with {operations, elapsedMs, counts}. On {stop} it closes the store and exits.
 */

import { parentPort, workerData } from 'node:worker_threads';
import { z } from 'zod';
import { LatencyHistogram } from '../../../harness/latency.ts';
import { PEER_NAMES } from '../../../peers/engines/peer.ts';
import { Dataset, KeySet } from '../data.ts';
import type { WorkerStore } from './threaded_peer.ts';
import { THREADED_PEERS } from './threaded_peers.ts';

const taskSchema = z.object({
  peer: z.enum(PEER_NAMES),
  message: z.unknown(),
  keys: z.int().min(1),
  seconds: z.number().positive(),
  /** PRNG seed, different for each thread. */
  seed: z.int(),
});
const requestSchema = z.union([z.object({ go: z.number() }), z.object({ stop: z.literal(true) })]);

const task = taskSchema.parse(workerData);
const data = new Dataset(new KeySet(task.keys, 'shuffled'));
let state = task.seed;

/** Returns a number in [0, 1) from a linear congruential generator. */
function random(): number {
  state = (Math.imul(state, 1_664_525) + 1_013_904_223) >>> 0;
  return state / 2 ** 32;
}

async function measure(store: WorkerStore, readShare: number) {
  const latency = new LatencyHistogram();
  const startedMs = performance.now();
  const endMs = startedMs + task.seconds * 1_000;
  let before = startedMs;
  let operations = 0;
  while (before < endMs) {
    const n = Math.floor(random() * task.keys);
    if (random() < readShare) {
      const value = store.get(data.keys.at(n));
      data.check(n, value instanceof Promise ? await value : value);
    } else {
      const done = store.put(data.keys.at(n), data.valueOf(n));
      if (done instanceof Promise) await done;
    }
    operations++;
    const now = performance.now();
    latency.recordMs(now - before);
    before = now;
  }
  await store.drain?.();
  return { operations, elapsedMs: performance.now() - startedMs, counts: latency.toCounts() };
}

const open = THREADED_PEERS[task.peer];
if (open === undefined) throw new Error(`${task.peer} cannot be used from several threads`);
const store = await (await open()).openInWorker(task.message);
// An exception here reaches the parent as the worker's `error` event.
parentPort?.on('message', async (message) => {
  const request = requestSchema.parse(message);
  if ('go' in request) parentPort?.postMessage(await measure(store, request.go));
  else {
    await store.close();
    parentPort?.close();
  }
});
parentPort?.postMessage({ ready: true });

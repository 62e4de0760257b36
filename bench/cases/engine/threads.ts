/**
 * The benchmark section with worker threads, on the small data set: gets from one and two threads, and an
 * 80/20 read/write mix from eight. Only `THREADED_PEERS` take part. Throughput is summed over the threads;
 * latency is per operation.
 *
 * The workers are reused across rounds. Each thread compiles its own code, so new workers would measure the
 * compiler.
 */

import { once } from 'node:events';
import { rm } from 'node:fs/promises';
import { join } from 'node:path';
import { fileURLToPath } from 'node:url';
import { Worker } from 'node:worker_threads';
import { z } from 'zod';
import { LatencyHistogram } from '../../harness/latency.ts';
import type { BenchResult } from '../../harness/result.ts';
import { warmUp } from '../../harness/warm_up.ts';
import { Dataset, KeySet } from './data.ts';
import type { Task } from './protocol.ts';
import { CaseRecorder, repeated, type Section } from './section.ts';
import { MAX_THREADS, type ThreadOwner } from './threads/threaded_peer.ts';
import { THREADED_PEERS } from './threads/threaded_peers.ts';
import { type TimedRun, toTimedRun } from './timed_run.ts';

const PROGRAM = fileURLToPath(new URL('./threads/worker.js', import.meta.url));
const CASES: Readonly<Record<string, { readonly threads: number; readonly readShare: number }>> = {
  'embedded get 1 thread': { threads: 1, readShare: 1 },
  'embedded get 2 threads': { threads: 2, readShare: 1 },
  'embedded mixed 8 threads': { threads: 8, readShare: 0.8 },
};

const responseSchema = z.object({
  operations: z.number(),
  elapsedMs: z.number(),
  counts: z.instanceof(Float64Array),
});

/** Resolves to a worker's next message. Rejects if the worker fails or exits. */
async function nextMessage(worker: Worker): Promise<unknown> {
  const settled = new AbortController();
  const { signal } = settled;
  const ended = once(worker, 'exit', { signal }).then(([code]) =>
    Promise.reject(new Error(`a worker ended with ${code}`)),
  );
  try {
    return (await Promise.race([once(worker, 'message', { signal }), ended]))[0];
  } finally {
    settled.abort();
  }
}

export class ThreadsSection implements Section {
  readonly plan: readonly string[];
  readonly #task: Task;
  readonly #cases: CaseRecorder;
  #owner: ThreadOwner | undefined;
  readonly #workers: Worker[] = [];
  readonly #warmedCases = new Set<string>();

  constructor(task: Task) {
    const supported = Object.hasOwn(THREADED_PEERS, task.peer);
    this.plan = supported ? ['load', ...repeated(task.rounds + 1, task.cases ?? Object.keys(CASES))] : [];
    this.#task = task;
    this.#cases = new CaseRecorder(task.peer);
  }

  async step(name: string): Promise<void> {
    const { peer, directory, keys } = this.#task;
    if (name === 'load') {
      const threaded = await THREADED_PEERS[peer]!();
      this.#owner = await threaded.openOwner(
        join(directory, 'store'),
        new Dataset(new KeySet(keys, 'shuffled')),
      );
      for (let n = 0; n < keys; n++) await this.#owner.put(n);
      for (let i = 0; i < MAX_THREADS; i++) await this.#startWorker(this.#owner, i);
      return;
    }
    const { threads, readShare } = CASES[name]!;
    const round = (): Promise<TimedRun> => this.#run(threads, readShare);
    if (this.#warmedCases.has(name)) await this.#cases.add(name, await round(), this.#owner!.note);
    // Each thread compiles its own code, which takes as long as in a server.
    else await warmUp('server', round);
    this.#warmedCases.add(name);
  }

  async #startWorker(owner: ThreadOwner, index: number): Promise<void> {
    const { peer, keys, seconds } = this.#task;
    const { message, transfer = [] } = await owner.handle(index);
    const workerData = { peer, message, keys, seconds: seconds / 2, seed: index * 7_919 + 1 };
    const worker = new Worker(PROGRAM, { workerData, transferList: [...transfer] });
    this.#workers.push(worker);
    await nextMessage(worker);
  }

  async #run(threads: number, readShare: number): Promise<TimedRun> {
    const workers = this.#workers.slice(0, threads);
    const startedMs = performance.now();
    const responses = workers.map(nextMessage);
    for (const worker of workers) worker.postMessage({ go: readShare });
    const measured = (await Promise.all(responses)).map((answer) => responseSchema.parse(answer));
    const latency = new LatencyHistogram();
    for (const { counts } of measured) latency.add(LatencyHistogram.fromCounts(counts));
    const operations = measured.reduce((sum, answer) => sum + answer.operations, 0);
    const opsPerSecond = measured.reduce(
      (sum, answer) => sum + (answer.operations * 1_000) / answer.elapsedMs,
      0,
    );
    return { ...toTimedRun(operations, startedMs, performance.now(), latency), opsPerSecond };
  }

  results(): readonly BenchResult[] {
    return this.#cases.results();
  }

  async close(): Promise<void> {
    this.#cases.close();
    await Promise.all(this.#workers.map(stopWorker));
    await this.#owner?.close();
    await rm(this.#task.directory, { recursive: true, force: true });
  }
}

/** Stops a worker gracefully. Terminating a thread inside native code can crash the process. */
function stopWorker(worker: Worker): Promise<void> {
  return new Promise((resolve) => {
    if (worker.threadId < 0) resolve();
    worker.once('exit', () => resolve());
    worker.postMessage({ stop: true });
  });
}

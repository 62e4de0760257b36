/** Runs a batch of the operator's seeds in a worker thread, and posts each run (main.ts). */
import { parentPort, workerData } from 'node:worker_threads';
import { type OperatorOptions, runOperator } from './run.ts';

const { seeds, options } = workerData as { seeds: readonly number[]; options: OperatorOptions };
for (const seed of seeds) parentPort!.postMessage({ seed, run: await runOperator(seed, options) });

/**
 * `npm run harness -- operator` plays the careless operator (run.ts) over a range of seeds. The last line is
 * `N passed, N failed`. The exit code is 1 if a seed fails, or if many seeds leave out a fault or a success.
 */
import { once } from 'node:events';
import { parseArgs } from 'node:util';
import { Worker } from 'node:worker_threads';
import { messageOf } from '../../../src/foundation/errors.ts';
import type { OperatorRun } from './run.ts';
import { describeFailure, Tally } from './tally.ts';

const USAGE = `usage: npm run harness -- operator [OPTIONS]

  --seed N       the first seed (1)
  --seeds N      how many seeds (50)
  --favourite S  take this step half of the time: wipe, rollBack, wrongClock, ...
  --verbose      print every step, with the logs of nodes and archivers

Example: npm run harness -- operator --seeds 500`;

/** So many seeds do everything that the operator can do. */
const SEEDS_FOR_ALL = 50;
/** Crashed nodes keep their WebAssembly memories, so each batch gets a thread whose end frees them. */
const SEEDS_PER_BATCH = 25;

function wholeNumber(name: string, text: string): number {
  if (!/^[1-9]\d*$/.test(text)) throw new Error(`--${name} is ${text}, allowed: a whole number from 1`);
  return Number(text);
}

async function main(): Promise<number> {
  const { values } = parseArgs({
    options: {
      seed: { type: 'string', default: '1' },
      seeds: { type: 'string', default: `${SEEDS_FOR_ALL}` },
      favourite: { type: 'string' },
      verbose: { type: 'boolean', default: false },
    },
  });
  const [first, seeds] = [wholeNumber('seed', values.seed), wholeNumber('seeds', values.seeds)];
  const tally = new Tally();
  let [done, failed] = [0, 0];
  const onRun = ({ seed, run }: { seed: number; run: OperatorRun }): void => {
    done++;
    tally.add(run);
    if (values.verbose) console.log(run.log.join('\n'));
    if (run.failure === undefined) return;
    failed++;
    console.log(`${describeFailure(seed, values, values.verbose ? { ...run, steps: [] } : run)}\n`);
  };
  while (done < seeds) {
    const batch = Array.from({ length: Math.min(SEEDS_PER_BATCH, seeds - done) }, (_, i) => first + done + i);
    const expected = done + batch.length;
    const workerData = { seeds: batch, options: { ...values } };
    const worker = new Worker(new URL('./seed_worker.js', import.meta.url), { workerData });
    await once(worker.on('message', onRun), 'exit');
    if (done < expected) throw new Error(`seed ${first + done} ended without a result`);
    console.log(`${done} of ${seeds} seeds, ${failed} failed`);
  }
  for (const [what, count] of [...tally.counts].sort()) console.log(`${String(count).padStart(7)}  ${what}`);
  const missing = seeds < SEEDS_FOR_ALL ? [] : tally.missing;
  if (missing.length > 0) console.log(`never happened: ${missing.join('; ')}`);
  const { user, system } = process.cpuUsage();
  console.log(`${((user + system) / 1e6).toFixed(0)} s of processor time`);
  console.log(`${seeds - failed} passed, ${failed} failed`);
  return failed === 0 && missing.length === 0 ? 0 : 1;
}

if (process.argv.includes('--help')) console.log(USAGE);
else
  try {
    process.exitCode = await main();
  } catch (error) {
    console.error(`operator: ${messageOf(error)}\n--help shows the options`);
    process.exitCode = 2;
  }

/** `kvorum bench`: measures put and get throughput and latency on a running cluster. */
import { randomBytes } from 'node:crypto';
import type { Command } from 'commander';
import { deletePrefix } from '../../layers/delete_prefix.ts';
import { type GlobalOptions, positiveInteger, withStore } from '../endpoints.ts';
import { note, print, printJson, table } from '../terminal/output.ts';
import { onSignals, signalExitStatus } from '../terminal/signals.ts';

const PREFIX = 'kvorum-bench/';

interface Row {
  readonly case: string;
  readonly opsPerSecond: number;
  readonly p50Us: number;
  readonly p95Us: number;
  readonly p99Us: number;
}

export function addBench(program: Command): void {
  program
    .command('bench')
    .description(
      `benchmark puts and gets on a running cluster under the prefix ${PREFIX}, then delete the keys`,
    )
    .option('--operations <n>', 'number of operations of each kind', '20000')
    .option('--concurrency <n>', 'number of concurrent requests', '64')
    .option('--value-size <bytes>', 'value size in bytes', '1024')
    .addHelpText('after', '\nExample:\n  kvorum bench --operations 50000 --concurrency 256')
    .action((flags: { operations: string; concurrency: string; valueSize: string }) => {
      const globals = program.opts<GlobalOptions>();
      const operations = positiveInteger('--operations', flags.operations);
      const concurrency = positiveInteger('--concurrency', flags.concurrency);
      const value = randomBytes(positiveInteger('--value-size', flags.valueSize));
      return withStore(globals, async (store) => {
        const keyOf = (i: number): string => PREFIX + String(i).padStart(10, '0');
        const cases: [string, (i: number) => Promise<unknown>][] = [
          ['put', (i) => store.put(keyOf(i), value)],
          ['get linearizable', (i) => store.get(keyOf(i))],
          ['get eventual', (i) => store.get(keyOf(i), { level: 'eventual' })],
        ];
        const rows = await runInterruptible(async (signal) => {
          const measured: Row[] = [];
          for (const [name, run] of cases)
            measured.push(await measure(name, operations, concurrency, run, signal));
          return measured;
        }).finally(() => {
          note('deleting the benchmark keys');
          return deletePrefix(store, PREFIX);
        });
        if (rows === undefined) return;
        if (globals.json) for (const row of rows) printJson(row);
        else print(table([['case', 'per second', 'p50 us', 'p95 us', 'p99 us'], ...rows.map(formatRow)]));
      });
    });
}

function formatRow(row: Row): string[] {
  return [
    row.case,
    ...[row.opsPerSecond, row.p50Us, row.p95Us, row.p99Us].map((value) => String(Math.round(value))),
  ];
}

async function measure(
  name: string,
  operations: number,
  concurrency: number,
  run: (i: number) => Promise<unknown>,
  signal: AbortSignal,
): Promise<Row> {
  const { SingleBar } = (await import('cli-progress')).default;
  const bar = new SingleBar({
    format: `${name} {bar} {value}/{total}`,
    stream: process.stderr,
    noTTYOutput: false,
  });
  bar.start(operations, 0);
  const latenciesMs = new Float64Array(operations);
  let next = 0;
  const startedMs = performance.now();
  const worker = async (): Promise<void> => {
    while (next < operations && !signal.aborted) {
      const i = next++;
      const sentMs = performance.now();
      await run(i);
      latenciesMs[i] = performance.now() - sentMs;
      if (i % 256 === 0) bar.update(i);
    }
  };
  try {
    await Promise.all(Array.from({ length: concurrency }, worker));
  } finally {
    bar.update(next);
    bar.stop();
  }
  signal.throwIfAborted();
  const seconds = (performance.now() - startedMs) / 1000;
  latenciesMs.sort();
  const percentileUs = (fraction: number): number =>
    latenciesMs[Math.min(operations - 1, Math.floor(operations * fraction))]! * 1000;
  return {
    case: name,
    opsPerSecond: operations / seconds,
    p50Us: percentileUs(0.5),
    p95Us: percentileUs(0.95),
    p99Us: percentileUs(0.99),
  };
}

/**
 * Calls `run` and aborts it on a termination signal. In that case, sets the exit status for the signal and
 * returns undefined.
 */
async function runInterruptible<T>(run: (signal: AbortSignal) => Promise<T>): Promise<T | undefined> {
  const stop = new AbortController();
  const removeHandlers = onSignals((signal) => {
    process.exitCode = signalExitStatus(signal);
    stop.abort();
  });
  try {
    return await run(stop.signal);
  } catch (error) {
    if (stop.signal.aborted) return undefined;
    throw error;
  } finally {
    removeHandlers();
  }
}

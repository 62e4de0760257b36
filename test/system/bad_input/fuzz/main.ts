/** `npm run harness -- fuzz`: see fuzz.ts. */
import { parseArgs } from 'node:util';
import { findBinary } from '../../../support/binaries.ts';
import { firstSeed } from '../../../support/budget.ts';
import { killAll } from '../../../support/processes.ts';
import { fuzz, MAX_STALL_MS } from './fuzz.ts';

const text = (byDefault: number) => ({ type: 'string', default: String(byDefault) }) as const;
const { values } = parseArgs({
  options: {
    seconds: text(600),
    seed: text(firstSeed()),
    first: text(0),
    count: text(Number.MAX_SAFE_INTEGER),
    help: { type: 'boolean' },
  },
});
if (values.help) {
  console.log('usage: npm run harness -- fuzz [--seconds 600] [--seed N] [--first N] [--count N]');
  process.exit(0);
}
const [seconds, seed, first, count] = (['seconds', 'seed', 'first', 'count'] as const).map((name) => {
  if (!/^\d+$/.test(values[name])) throw new Error(`--${name} is ${values[name]}, allowed: a whole number`);
  return Number(values[name]);
}) as [number, number, number, number];
const natsBinary = findBinary('nats-server');
if (natsBinary === undefined) throw new Error('fuzzing needs nats-server: apt-get install nats-server');
const endMs = performance.now() + seconds * 1_000;
try {
  const goesOn = (number: number): boolean => number - first < count && performance.now() < endMs;
  const report = await fuzz({ natsBinary, seed, first, goesOn });
  console.log(report);
  const passed = report.slowestMs < MAX_STALL_MS && report.succeeded > 0;
  console.log(passed ? '1 passed, 0 failed' : '0 passed, 1 failed');
  process.exitCode = passed ? 0 : 1;
} finally {
  killAll();
}

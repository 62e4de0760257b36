/** `npm run harness -- fuzz`: see fuzz.ts. */
import { parseArgs } from 'node:util';
import { firstSeed } from '../../../support/budget.ts';
import { finish, optionsOf, requireNats, textOr } from '../programs.ts';
import { fuzz, MAX_STALL_MS } from './fuzz.ts';

const { values } = parseArgs({
  options: {
    seconds: textOr(600),
    seed: textOr(firstSeed()),
    first: textOr(0),
    count: textOr(Number.MAX_SAFE_INTEGER),
    help: { type: 'boolean' },
  },
});
const { numberOf } = optionsOf(values, 'fuzz [--seconds 600] [--seed N] [--first N] [--count N]');
const [seed, first, count] = [numberOf('seed'), numberOf('first'), numberOf('count')];
const endMs = performance.now() + numberOf('seconds') * 1_000;
const goesOn = (number: number): boolean => number - first < count && performance.now() < endMs;
const report = await fuzz({ natsBinary: requireNats(), seed, first, goesOn });
console.log(report);
finish(report.slowestMs < MAX_STALL_MS && report.succeeded > 0 ? 0 : 1);

/**
 * `npm run harness -- months` lets two months pass in each scenario, and prints the levels after a week and
 * at the end. The exit code is 1 if a level has risen or a scenario has failed.
 */
import { parseArgs } from 'node:util';
import { messageOf } from '../../../src/foundation/errors.ts';
import { FULL_BEAT_MS, LEVELS, nameOf, SHORT_BEAT_MS, scenarios } from './levels.ts';
import { runMonths } from './run.ts';

const USAGE = `usage: npm run harness -- months [OPTIONS]

  --only WORD    scenarios whose name contains it: servers, embedded, idle, trickle, daily
  --short        a beat of ${SHORT_BEAT_MS / 1_000} s in place of ${FULL_BEAT_MS / 1_000} s, except for daily`;

async function main(): Promise<number> {
  const { values } = parseArgs({
    options: { only: { type: 'string', default: '' }, short: { type: 'boolean', default: false } },
  });
  const all = scenarios(values.short ? SHORT_BEAT_MS : FULL_BEAT_MS);
  const chosen = all.filter((scenario) => nameOf(scenario).includes(values.only));
  if (chosen.length === 0) throw new Error(`no scenario has "${values.only}" in its name`);
  const print = (cells: readonly string[]): void => console.log(`| ${cells.join(' | ')} |`);
  print(['a week / two months', ...LEVELS]);
  print(['-', ...LEVELS.map(() => '-')]);
  const failures: string[] = [];
  for (const scenario of chosen) {
    try {
      const { week, months, failure } = await runMonths(scenario);
      print([nameOf(scenario), ...LEVELS.map((level) => `${week[level]} / ${months[level]}`)]);
      if (failure !== undefined) failures.push(`${nameOf(scenario)}: ${failure.message}`);
    } catch (error) {
      failures.push(`${nameOf(scenario)}: ${messageOf(error)}`);
    }
  }
  for (const failure of failures) console.log(`FAIL ${failure}`);
  console.log(`${chosen.length - failures.length} passed, ${failures.length} failed`);
  return failures.length === 0 ? 0 : 1;
}

if (process.argv.includes('--help')) console.log(USAGE);
else
  try {
    process.exitCode = await main();
  } catch (error) {
    console.error(`months: ${messageOf(error)}\n--help shows the options`);
    process.exitCode = 2;
  }

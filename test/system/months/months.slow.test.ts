/** The short form of the two months: a slow beat, and two scenarios that take about a minute together. */
import * as assert from 'uvu/assert';
import { test } from '../../support/suite.ts';
import { nameOf, SHORT_BEAT_MS, scenarios } from './levels.ts';
import { runMonths } from './run.ts';

const CHOSEN = ['servers idle', 'embedded trickle'];

for (const name of CHOSEN)
  test(`stays level for two months: ${name}`, async () => {
    const scenario = scenarios(SHORT_BEAT_MS).find((one) => nameOf(one) === name)!;
    assert.is((await runMonths(scenario)).failure?.message, undefined);
  });

test.run();

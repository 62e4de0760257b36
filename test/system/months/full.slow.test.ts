/**
 * The full form of the two months. `npm run harness -- months` runs the same scenarios and prints their
 * levels.
 */
import * as assert from 'uvu/assert';
import { test } from '../../support/suite.ts';
import { FULL_BEAT_MS, nameOf, scenarios } from './levels.ts';
import { runMonths } from './run.ts';

for (const scenario of scenarios(FULL_BEAT_MS))
  test(`stays level for two months: ${nameOf(scenario)}`, async () => {
    assert.is((await runMonths(scenario)).failure?.message, undefined);
  });

test.run();

/**
 * A longer metamorphic_short.slow.test.ts, with large flushes, multi-megabyte values and many option sets.
 *
 * KVORUM_TREE_MS sets the time budget per tree. KVORUM_TREE_SEED sets the first seed.
 */
// needs: level-rocksdb
import { firstSeed, timeBudgetMs } from '../../support/budget.ts';
import { test } from '../../support/suite.ts';
import { runSeed } from './metamorphic_run.ts';
import { availableSubjects } from './subjects_here.ts';

const BUDGET_MS = timeBudgetMs(20_000, 'KVORUM_TREE_MS');
const FIRST_SEED = Number(process.env['KVORUM_TREE_SEED'] ?? firstSeed());

for (const subject of await availableSubjects()) {
  test(`${subject.name}: matches a model under long random operation sequences`, async () => {
    const until = performance.now() + BUDGET_MS;
    let seeds = 0;
    for (; performance.now() < until; seeds++) {
      const size = {
        operations: 20 + ((seeds * 13) % 60),
        writes: seeds % 4 === 0 ? 3_000 : 400,
        huge: true,
      };
      await runSeed([subject], FIRST_SEED + seeds, size, 3);
    }
    console.log(`${subject.name}: seeds ${FIRST_SEED} to ${FIRST_SEED + seeds - 1}`);
  });
}

test.run();

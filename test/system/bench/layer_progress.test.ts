/** Tests the checks that the layers benchmark makes on every job. */
import { rejects } from 'node:assert/strict';
import { Progress } from '../../../bench/cases/layers/beside_redis/progress.ts';
import { test } from '../../support/suite.ts';

function runJobs(progress: Progress, numbers: readonly number[], group?: string): Promise<void> {
  return progress.run(numbers.length, () => Promise.all(numbers.map((n) => progress.handle({ n }, group))));
}

test('fails a round when a job runs twice, also one of an earlier round', async () => {
  await rejects(runJobs(new Progress(), [0, 0]), /job 0 ran twice/);
  const progress = new Progress();
  await runJobs(progress, [1, 0]);
  await rejects(runJobs(progress, [2, 1]), /job 1 ran twice/);
});

test('fails a round when a group runs out of order', async () => {
  await runJobs(new Progress(), [0, 1], 'a');
  await rejects(runJobs(new Progress(), [1, 0], 'a'), /job 0 ran out of order/);
});

test.run();

/** Tests the claim of a lone job in the log entry that adds it. */
import * as assert from 'uvu/assert';
import type { Store } from '../../../src/client/types/store_types.ts';
import { queue } from '../../../src/layers/queue.ts';
import { withLab } from '../../node/cluster_lab.ts';
import { test } from '../../support/suite.ts';
import { useVirtualTime } from '../../support/virtual_time.ts';
import { sleep, until } from '../../support/waiting.ts';
import { EMPTY } from './queue_lab.ts';

useVirtualTime();

function withWaitingWorker(
  title: string,
  run: (store: Store, ran: unknown[], lastIndex: () => number) => Promise<void>,
) {
  test(title, () =>
    withLab(3, async (lab) => {
      const { node, store } = await lab.leader();
      const ran: unknown[] = [];
      const worker = queue(store, 'jobs').work(({ payload }) => sleep(50).then(() => ran.push(payload)));
      await queue(store, 'jobs').enqueue('first');
      await sleep(200);
      ran.length = 0;
      await run(store, ran, () => node.parts.storage.log.lastIndex()).finally(() => worker.close());
    }),
  );
}

withWaitingWorker('adds and claims a job in one log entry', async (store, ran, lastIndex) => {
  const jobs = queue(store, 'jobs');
  const before = lastIndex();
  await jobs.enqueue('lone');
  await sleep(20);
  assert.equal([await jobs.length(), lastIndex() - before], [{ ...EMPTY, active: 1 }, 1]);
  await sleep(200);
  assert.equal([ran, await store.count()], [['lone'], 0]);
});

withWaitingWorker('runs no job that the store has refused, and still the next one', async (store, ran) => {
  const jobs = queue(store, 'jobs');
  await store.maintenance.setQuota(['queue', 'jobs'], { maxBytes: 2_000 });
  await until(async () => (await store.maintenance.quotas())[0]!.counted);
  const refusal = await jobs.enqueue('x'.repeat(3_000)).catch((error) => error.code);
  await sleep(200);
  await jobs.enqueue('small');
  await sleep(200);
  assert.equal([refusal, ran, await store.count()], ['QUOTA_EXCEEDED', ['small'], 0]);
});

withWaitingWorker('leaves the job alone behind a pause that nobody has awaited', async (store, ran) => {
  const jobs = queue(store, 'jobs');
  await Promise.all([jobs.pause(), jobs.enqueue('early')]);
  await jobs.enqueue('late');
  await sleep(200);
  assert.equal([ran, await jobs.length()], [[], { ...EMPTY, ready: 2 }]);
});

test.run();
